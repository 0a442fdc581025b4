//! What a node does by itself when time has passed, or records have arrived.

use std::time::Duration;

use super::{Machine, collect::COLLECT_DELAY};
use crate::membership::{
    editable::Editable,
    liveness::Alive,
    record::{
        Kind, NetworkRecord, PolicyRecord, PublishedRecord, RevocationRecord, RouteRecord, ServiceRecord,
    },
    replicate,
};

impl Machine {
    /// Advances time, updates this node's replicas, and releases blocks that it has lost to later claims.
    pub fn tick(&mut self, now: Duration) {
        self.liveness.tick(now);
        self.release_idle_blocks();
        if self.liveness.now() >= self.scanned + COLLECT_DELAY {
            self.scan();
        }
        let is_same = self.liveness.is_steady() || !self.refresh_liveness();
        self.announce_clock(!is_same);
        if self.seen == self.version {
            return;
        }
        self.announce_founding();
        self.keep_networks_in_use();
        self.replay_lost_edits();
        self.identify_new_backends();
        self.record_backends();
        if !is_same || self.replicated_version != self.known.index().replicated_version() {
            self.review::<NetworkRecord>();
            self.review::<ServiceRecord>();
            self.review::<RouteRecord>();
            self.review::<PublishedRecord>();
            self.review::<PolicyRecord>();
            self.review::<RevocationRecord>();
            self.withdraw_reports();
            self.restore_network_settings();
            self.delete_orphaned_routes();
            self.rename_displaced_policies();
            self.delete_orphaned_policies();
            self.release_started();
            self.delete_orphaned_host_endpoints();
            let up = self.states.iter().filter(|(_, alive)| *alive == Alive::Up);
            let up: Vec<&str> = up.map(|(node, _)| node.as_str()).collect();
            for change in replicate::changes(&self.known, &self.name, &up) {
                self.publish(change.key, change.record);
            }
            self.replicated_version = self.known.index().replicated_version();
        }
        self.release_lost_blocks();
        self.seen = self.version;
    }

    /// Records the liveness of every node and returns whether any changed.
    fn refresh_liveness(&mut self) -> bool {
        self.liveness.settle();
        let states = || self.known.record_sets().map(|(node, set)| (node, self.alive_by(node, set)));
        if states().eq(self.states.iter().map(|(node, alive)| (node.as_str(), *alive))) {
            return false;
        }
        self.states = states().map(|(node, alive)| (node.to_owned(), alive)).collect();
        self.version += 1;
        true
    }

    fn scan(&mut self) {
        self.scanned = self.liveness.now();
        self.forget_expired();
        self.withdraw_reports();
        self.collect_tombstones::<NetworkRecord>(Kind::Network);
        self.collect_tombstones::<ServiceRecord>(Kind::Service);
        self.collect_tombstones::<RouteRecord>(Kind::Route);
        self.collect_tombstones::<PublishedRecord>(Kind::Published);
        self.collect_tombstones::<PolicyRecord>(Kind::Policy);
    }

    /// Handles the replicas that are not in effect, before their nodes withdraw them.
    fn review<R: Editable>(&mut self) {
        self.report_lost_replicas::<R>();
        self.delete_collected::<R>();
    }
}
