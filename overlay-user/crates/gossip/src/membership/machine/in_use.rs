//! Restores a network that was deleted or renumbered by a node which did not know this node's containers in it.
//!
//! The network's policies, services, ports and routes return with it, before this node's view changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use overlay_model::cluster::{EndpointId, Network};

use super::Machine;
use crate::membership::{
    editable::Editable,
    liveness::Alive,
    record::{
        Cause, EndpointRecord, Key, NetworkRecord, PolicyRecord, PublishedRecord, Record, RouteRecord,
        ServiceRecord,
    },
    replicas::Replicated,
};

/// The last records of some objects before any deletion.
type Kept<R> = BTreeMap<<R as Replicated>::Id, R>;

/// The networks in which this node has containers, and their objects.
#[derive(Clone, Debug, Default)]
pub(super) struct InUse {
    /// The names and VNIs of the networks.
    used: BTreeSet<(String, u32)>,
    /// The index version of the records.
    version: u64,
    /// The counts of the saved endpoints whose containers ended while no agent ran.
    ended: BTreeSet<u64>,
    networks: Kept<NetworkRecord>,
    policies: Kept<PolicyRecord>,
    services: Kept<ServiceRecord>,
    ports: Kept<PublishedRecord>,
    routes: Kept<RouteRecord>,
}

impl InUse {
    pub(super) fn has(&self, network: &str) -> bool {
        self.networks.contains_key(network)
    }
}

impl Machine {
    /// Notes which of the saved endpoints still have a container. Call it before any peer's record arrives.
    pub(crate) fn find_containers(&mut self, has_device: impl Fn(&EndpointId) -> bool) {
        let ended = self.own().filter(|(key, _)| key.endpoint().is_some_and(|id| !has_device(id)));
        self.in_use.ended = ended.map(|(_, record)| record.count()).collect();
        self.keep_networks_in_use();
    }

    pub(super) fn keep_networks_in_use(&mut self) {
        let containers = self.own().filter_map(|entry| match entry {
            (Key::Endpoint(id), Record::Endpoint(record))
                if !record.host && !self.in_use.ended.contains(&record.count) =>
            {
                Some((id.network(), record.vni))
            }
            _ => None,
        });
        let used: BTreeSet<_> = containers.collect();
        let used = used.into_iter().map(|(name, vni)| (name.to_owned(), vni)).collect();
        let version = self.known.index().replicated_version();
        if (&used, version) == (&self.in_use.used, self.in_use.version) {
            return;
        }
        let mut in_use = InUse { used, version, ..mem::take(&mut self.in_use) };
        let first = self.changes.len();
        for (name, kept) in &in_use.networks {
            self.undo_renumbering(name, kept, &in_use.ended);
        }
        let networks = &self.known.index().definitions;
        let deleted = in_use.networks.iter().filter(|(name, _)| networks.is_deleted(name));
        let deleted: Kept<NetworkRecord> = deleted
            .map(|(name, kept)| (name.clone(), networks.latest(name).unwrap_or(kept).clone()))
            .collect();
        self.keep(&mut in_use.networks, &in_use.used, &deleted);
        self.keep(&mut in_use.policies, &in_use.used, &deleted);
        self.keep(&mut in_use.services, &in_use.used, &deleted);
        self.keep(&mut in_use.ports, &in_use.used, &deleted);
        self.keep(&mut in_use.routes, &in_use.used, &deleted);
        self.amend_lineages(first, |lineage| lineage.is_undo = true);
        for (name, NetworkRecord { stamp, .. }) in deleted {
            let Some(restored) = in_use.networks.get(&name) else { continue };
            if let Some(command) =
                restored.deleted(stamp.clone()).command(&name, restored.value(), &self.known)
            {
                self.report(Key::Network(name), stamp, Cause::InUse(self.name.clone()), command);
            }
        }
        self.in_use = in_use;
    }

    /// Restores a network whose latest definition cuts off a local container, unless that would cut off another.
    fn undo_renumbering(&mut self, name: &String, kept: &NetworkRecord, ended: &BTreeSet<u64>) {
        let index = self.known.index();
        let Some(latest) =
            index.definitions.latest(name).filter(|latest| latest.stamp != kept.stamp).cloned()
        else {
            return;
        };
        let [Some(before), Some(after)] = [kept, &latest].map(|record| record.value()?.named(name)) else {
            return;
        };
        let fits = |network: &Network, record: &EndpointRecord| {
            network.vni.get() == record.vni && record.ips.iter().all(|ip| network.check_address(*ip).is_ok())
        };
        let (mut is_needed, ids) = (false, index.network(name).into_iter().flat_map(|network| &network.ids));
        for (id, node) in ids.flat_map(|(id, nodes)| nodes.iter().map(move |node| (id, &**node))) {
            let Some(record) = self.endpoint_record(node, id).filter(|record| !record.host) else { continue };
            match (fits(&before, record), fits(&after, record)) {
                (true, false) => is_needed |= node == self.name && !ended.contains(&record.count),
                (false, true) if self.alive(node) < Alive::Gone => return,
                _ => {}
            }
        }
        // With the latest history, its author does not repeat the update.
        let restored =
            |stamp| NetworkRecord { stamp, network: kept.network.clone(), history: latest.history.clone() };
        if is_needed
            && self.claim(name, restored).is_ok()
            && let Some(command) = latest.command(name, kept.value(), &self.known)
        {
            self.report(Key::Network(name.clone()), latest.stamp, Cause::InUse(self.name.clone()), command);
        }
    }

    /// Restores the objects that were deleted with a network in use, and then updates `kept`.
    fn keep<R: Editable>(
        &mut self,
        kept: &mut Kept<R>,
        used: &BTreeSet<(String, u32)>,
        deleted: &Kept<NetworkRecord>,
    ) {
        let is_used = |(name, vni): &(&str, u32)| used.contains(&((*name).to_owned(), *vni));
        for (id, record) in &*kept {
            let table = R::table(self.known.index());
            if !table.is_deleted(id) {
                continue;
            }
            let lineage = table.latest(id).and_then(|tombstone| table.lineage(id, tombstone));
            let has_deleted_it =
                |network: &str| match lineage.and_then(|lineage| lineage.deleted_with.as_deref()) {
                    Some(name) => name == network,
                    None => {
                        deleted.contains_key(network)
                            && (lineage.is_none() || matches!(R::key(id), Key::Network(_)))
                    }
                };
            if record.networks(id).into_iter().filter(is_used).any(|(name, _)| has_deleted_it(name)) {
                let _clock_is_exhausted = self.claim(id, |stamp| record.restamped(stamp));
            }
        }
        let mut before = mem::take(kept);
        let entries = R::table(self.known.index()).entries();
        for (id, record, _) in entries.filter(|(id, record, _)| record.networks(id).iter().any(is_used)) {
            let same = before
                .remove_entry(id)
                .filter(|(_, same)| same.stamp() == record.stamp() && !record.supersedes(same));
            kept.extend([same.unwrap_or_else(|| (id.clone(), record.clone()))]);
        }
    }
}
