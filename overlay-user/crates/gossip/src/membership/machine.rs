//! The state machine of one node. Its inputs are requests and peers' records; its outputs are its own records and the
//! view.
//!
//! It has no I/O and no clock, so the simulator can drive it as the agent does.

mod backends;
mod claim;
pub(crate) mod clock;
pub(crate) mod collect;
mod default_routing;
mod drained;
mod earlier;
mod endpoint;
pub(crate) mod freed;
mod gone;
mod hold;
mod in_use;
mod ipam;
mod lease;
pub(crate) mod lost;
mod network;
mod policy;
mod published;
pub(crate) mod replay;
mod revoke;
mod route;
mod service;
mod starting;
mod tick;
mod update;

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    net::IpAddr,
    time::Duration,
};

use ipnet::IpNet;
use overlay_model::cluster::{Network, error::MembershipError, policy::Selector};

pub(crate) use self::{freed::Freed, replay::Edits};
pub use super::record::Change;
use super::{
    incremental::{TrackedView, ViewUpdate},
    known::{Known, Learned, RecordSet},
    limits::Limits,
    liveness::{Alive, Liveness},
    record::{History, Key, Kind, MAX_COUNT, Mode, NodeRecord, Record, Stamp},
    resolve::{self, View, Visible},
};
#[doc(hidden)]
pub use crate::deprecated::machine::*;

/// Maximum number of endpoints per node.
pub const MAX_NODE_ENDPOINTS: usize = 4096;

/// The state machine of one node.
#[derive(Clone, Debug)]
pub struct Machine {
    name: String,
    generation: u64,
    /// The latest generation of this node that peers have reported.
    remote_generation: Option<u64>,
    /// The `clock`: at least the highest count of any known claim.
    count: u64,
    time: clock::Time,
    known: Known,
    limits: Limits,
    pub(crate) liveness: Liveness,
    /// Claim times of blocks that may still be settling.
    unsettled: BTreeMap<(String, IpNet), Duration>,
    /// Addresses allocated to an external IPAM client that have no endpoint yet, with the time of allocation.
    pending_ips: BTreeMap<(String, IpAddr), Duration>,
    /// The names of the containers for which an external IPAM client has leased addresses.
    lessees: BTreeMap<(String, IpAddr), String>,
    /// The time of the last scan for unused blocks, and the blocks that it found.
    idle: (Duration, BTreeSet<(String, IpNet)>),
    changes: Vec<Change>,
    /// The liveness of every node at the last check.
    states: Vec<(String, Alive)>,
    /// Incremented by anything that may change the view.
    version: u64,
    /// The version that `tick` last processed.
    seen: u64,
    /// The index version at which replicas were last assigned.
    replicated_version: u64,
    /// Cache of the effective networks, with its index version.
    networks: (u64, BTreeMap<String, Network>),
    /// Cache of the selectors of the policies, with its index version.
    named: (u64, HashSet<Selector>),
    edits: Edits,
    pub(crate) freed: Freed,
    in_use: in_use::InUse,
    /// The edits that the next checkpoint of each kind covers.
    prepared: BTreeMap<Kind, History>,
    /// The time of the last scan for tombstones and expired nodes.
    scanned: Duration,
    /// When this node last reported a lost edit.
    reported: Duration,
    evicted_removals: Vec<String>,
    /// Fault injection: lets a deleted network reappear.
    #[cfg(feature = "broken")]
    is_broken: bool,
}

impl Machine {
    /// Creates the state machine of a starting node from its saved records.
    ///
    /// `generation` must exceed all earlier ones. All records are republished, the node record last.
    pub fn new(name: &str, generation: u64, node: NodeRecord, saved: Vec<(Key, Record)>) -> Self {
        let mut machine = Self {
            name: name.to_owned(),
            generation,
            remote_generation: None,
            count: 0,
            known: Known::default(),
            limits: Limits::default(),
            liveness: Liveness::default(),
            unsettled: BTreeMap::new(),
            pending_ips: BTreeMap::new(),
            lessees: BTreeMap::new(),
            idle: (Duration::ZERO, BTreeSet::new()),
            changes: Vec::new(),
            states: Vec::new(),
            version: 1,
            seen: 0,
            replicated_version: 0,
            networks: (0, BTreeMap::new()),
            named: (0, HashSet::new()),
            edits: Edits::new(),
            freed: Freed::new(),
            time: clock::Time::default(),
            in_use: in_use::InUse::default(),
            prepared: BTreeMap::new(),
            scanned: Duration::ZERO,
            reported: Duration::ZERO,
            evicted_removals: Vec::new(),
            #[cfg(feature = "broken")]
            is_broken: false,
        };
        for (key, record) in saved.into_iter().filter(|(key, _)| *key != Key::Node) {
            machine.publish(key, Some(record));
        }
        machine.publish(Key::Node, Some(Record::Node(node.shrunk_to_fit())));
        machine
    }

    /// Injects a fault that the simulator must detect.
    #[cfg(feature = "broken")]
    pub fn break_rule(&mut self) {
        self.is_broken = true;
    }

    /// Sets the size limits, which must be equal on all nodes so that their views agree.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
        self.networks.0 = u64::MAX;
        self.known.touch_all();
        self.version += 1;
    }

    /// The node name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Takes the pending changes. The caller must save them first, then publish them as one batch.
    ///
    /// The node record comes last, so a peer that has it has the whole batch.
    pub fn take_changes(&mut self) -> Vec<Change> {
        if self.changes.is_empty() {
            return Vec::new();
        }
        self.changes.retain(|change| change.key != Key::Node);
        if let Some(node) = self.known.node(&self.name) {
            let node = NodeRecord { seq: node.seq + 1, ..node.clone() };
            self.publish(Key::Node, Some(Record::Node(node)));
        }
        std::mem::take(&mut self.changes)
    }

    /// Restores a peer's records from the saved state. This counts as a heartbeat.
    pub fn restore(&mut self, node: &str, generation: u64, records: BTreeMap<Key, Record>) {
        if node != self.name {
            self.liveness.record_heartbeat(node);
            self.replace_records(node, generation, records);
        }
    }

    /// Replaces a peer's records with a copy that does not come from that peer.
    pub(crate) fn replace_records(&mut self, node: &str, generation: u64, records: BTreeMap<Key, Record>) {
        self.count = records.values().map(Record::count).fold(self.count, u64::max);
        self.known.restore(node, generation, records);
        self.liveness.introduce(node);
        self.liveness.unsettle();
        self.version += 1;
        self.forget_gone();
    }

    /// This node's records.
    pub fn own(&self) -> impl Iterator<Item = (&Key, &Record)> {
        self.known.record_set(&self.name).into_iter().flat_map(RecordSet::records)
    }

    /// Whether this node publishes `key`.
    pub fn publishes(&self, key: &Key) -> bool {
        self.known.record_set(&self.name).is_some_and(|set| set.records().contains_key(key))
    }

    /// The records of all nodes.
    pub fn known(&self) -> &Known {
        &self.known
    }

    /// Applies a peer's record.
    pub fn learn(&mut self, node: &str, generation: u64, key: &str, value: Option<&str>) -> Learned {
        // A record under this node's name comes from an earlier generation, or from a node with the same name.
        if node == self.name {
            self.remote_generation = self.remote_generation.max(Some(generation));
            return Learned::Stale;
        }
        if self.known.is_gone(node, generation) {
            return Learned::Stale;
        }
        let mode = |known: &Known| known.node(node).map(|record| record.mode);
        let before = mode(&self.known);
        let learned = self.known.learn(node, generation, key, value);
        if let Learned::Changed { count } = learned {
            self.count = self.count.max(count);
            self.version += 1;
        }
        if mode(&self.known) != before {
            self.liveness.unsettle();
        }
        // The node record ends a batch.
        if key == "node" {
            self.forget_gone();
        }
        learned
    }

    /// The latest known generation of a node. For this node, the latest that peers know.
    ///
    /// If that exceeds the current generation, this node has lost its disk and peers ignore its records. It must
    /// `restart` with a higher generation.
    pub fn known_generation(&self, node: &str) -> Option<u64> {
        if node == self.name {
            return self.remote_generation;
        }
        self.known.record_set(node).map(|set| set.generation)
    }

    /// Handles a live peer whose generation is lower than the saved one: it lost its disk while this node was down.
    ///
    /// If this returns true, replay all of the peer's records. Call it only for an advancing heartbeat, because peers
    /// also relay the state of dead generations.
    pub fn lower_generation(&mut self, node: &str, generation: u64) -> bool {
        node != self.name && self.known.lower_generation(node, generation)
    }

    /// Sets the failure detection timeout, which must cover the propagation time of heartbeats.
    pub fn set_silence(&mut self, silence: Duration) {
        self.liveness.set_silence(silence);
    }

    /// Records a heartbeat from a peer.
    pub fn record_heartbeat(&mut self, node: &str) {
        self.liveness.record_heartbeat(node);
    }

    /// Records a probe reply from a silent peer's host.
    pub fn record_reply(&mut self, node: &str) {
        self.liveness.record_reply(node);
    }

    /// The peers whose hosts should be probed.
    pub fn silent(&self) -> Vec<&str> {
        self.liveness.silent()
    }

    /// Forgets a peer and its records.
    pub fn forget(&mut self, node: &str) {
        self.known.forget(node);
        self.liveness.forget(node);
        self.version += 1;
    }

    /// The liveness of a node.
    pub fn alive(&self, node: &str) -> Alive {
        if node == self.name {
            return Alive::Up;
        }
        self.known.record_set(node).map_or(Alive::Gone, |set| self.alive_by(node, set))
    }

    fn alive_by(&self, node: &str, set: &RecordSet) -> Alive {
        if node == self.name {
            return Alive::Up;
        }
        match set.node() {
            Some(record) => {
                // The programs reply throughout a restart of the agent, so a host that does not has shut down.
                let is_off = record.mode == Mode::Upgrading
                    && self.known.member(node).is_some()
                    && self.liveness.state(node, Mode::Up) == Alive::Dead;
                if is_off { Alive::Dead } else { self.liveness.state(node, record.mode) }
            }
            // Its record set is still incomplete.
            None => Alive::Gone,
        }
    }

    /// The nodes whose endpoints receive traffic.
    fn visible(&self) -> Visible<'_> {
        self.known.record_sets().filter(|(node, set)| self.alive_by(node, set).is_visible()).collect()
    }

    /// The effective networks.
    fn networks(&mut self) -> &BTreeMap<String, Network> {
        let version = self.known.index().version();
        if self.networks.0 != version {
            self.networks = (version, resolve::networks(&self.known, self.limits).0);
        }
        &self.networks.1
    }

    /// The cluster as this node sees it.
    pub fn view(&self) -> View {
        resolve::view(&self.known, &self.visible(), self.limits)
    }

    /// Updates a view, which only this machine may ever have updated.
    pub fn update_view(&mut self, tracked: &mut TrackedView) -> ViewUpdate {
        let touched = self.known.take_touched();
        tracked.update(&self.known, &self.visible(), self.limits, touched)
    }

    /// A counter that changes whenever the view may have changed.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Republishes all records under a higher generation.
    pub fn restart(&mut self, generation: u64) {
        let own: Vec<(Key, Record)> = self.own().map(|(key, record)| (key.clone(), record.clone())).collect();
        self.generation = generation;
        self.changes.clear();
        let (node, others): (Vec<_>, Vec<_>) = own.into_iter().partition(|(key, _)| *key == Key::Node);
        for (key, record) in others.into_iter().chain(node) {
            self.publish(key, Some(record));
        }
    }

    /// Sets this node's mode.
    pub fn set_mode(&mut self, mode: Mode) {
        self.set_node(|node| NodeRecord { mode, ..node });
    }

    /// Updates this node's own record.
    pub fn set_node(&mut self, change: impl FnOnce(NodeRecord) -> NodeRecord) {
        if let Some(node) = self.known.node(&self.name).cloned() {
            let changed = change(node.clone()).shrunk_to_fit();
            if changed != node {
                self.publish(Key::Node, Some(Record::Node(changed)));
            }
        }
    }

    /// Returns a stamp for a new claim, later than all known ones.
    fn stamp(&mut self) -> Result<Stamp, MembershipError> {
        if self.count >= MAX_COUNT {
            return Err(MembershipError::ClockExhausted);
        }
        self.count += 1;
        Ok(Stamp { count: self.count, node: self.name.clone() })
    }

    fn publish(&mut self, key: Key, record: Option<Record>) {
        self.count = self.count.max(record.as_ref().map_or(0, Record::count));
        self.known.put(&self.name, self.generation, key.clone(), record.clone());
        self.version += 1;
        self.changes.push(Change { key, record });
    }
}
