//! Removed nodes: those that have left, were renamed, or have expired, and those that an operator has removed.

use std::collections::BTreeSet;

use overlay_model::cluster::error::MembershipError;

use super::Machine;
use crate::membership::{
    known::RecordSet,
    liveness::{Alive, EXPIRY},
    record::{Key, MAX_GONE, Mode, NodeRecord, Record, Removal, RemovedNode},
    replicas::Replicated as _,
    replicate::MAX_REMOVALS,
};

impl Machine {
    /// Whether a node was dead, and has sent only one heartbeat since.
    pub fn has_just_returned(&self, node: &str) -> bool {
        self.liveness.has_just_returned(node)
    }

    /// Removes a silent node: all nodes drop its endpoints and release their addresses. It rejoins if it comes back.
    ///
    /// # Errors
    ///
    /// Fails if the node is up or does not exist.
    pub fn forget_node(&mut self, name: &str) -> Result<(), MembershipError> {
        let set = self.known.record_set(name).ok_or_else(|| MembershipError::NoNode(name.to_owned()))?;
        let generation = set.generation;
        if self.alive(name) == Alive::Up {
            return Err(MembershipError::NodeUp(name.to_owned()));
        }
        // Versions before 0.4.0 read only this list.
        self.set_node(|node| {
            let mut gone = node.gone;
            gone.retain(|former| former.node != name);
            gone.truncate(MAX_GONE - 1);
            gone.insert(0, RemovedNode { node: name.to_owned(), generation });
            NodeRecord { gone, ..node }
        });
        self.record_removal(name, generation)
    }

    /// Takes the names of the removed nodes that this node's removals have evicted from the cluster's list.
    pub(crate) fn take_evicted_removals(&mut self) -> Vec<String> {
        std::mem::take(&mut self.evicted_removals)
    }

    /// Removes a node in a way that outlasts this one, because a node that is away now may bring its records back.
    pub(crate) fn record_removal(&mut self, name: &str, generation: u64) -> Result<(), MembershipError> {
        let removal = Removal { stamp: self.stamp()?, generation };
        self.publish(Removal::key(&name.to_owned()), Some(removal.record()));
        let all = self.known.index().removals.entries().map(|(node, removal, _)| (&removal.stamp, node));
        let evicted = all.collect::<BTreeSet<_>>().into_iter().nth_back(MAX_REMOVALS);
        self.evicted_removals.extend(evicted.map(|(_, node)| node.clone()));
        self.forget_gone();
        Ok(())
    }

    /// Forgets the nodes that are gone, once their hosts have been silent for long. The expiry of one that has not left does
    /// not bind the other side of a partition.
    pub(super) fn forget_expired(&mut self) {
        let is_expired = |node: &str| {
            self.alive(node) == Alive::Gone
                && self.liveness.silence(node).is_some_and(|silence| silence.host > EXPIRY)
        };
        let expired = self.known.record_sets().filter(|(node, _)| is_expired(node));
        for (node, generation) in
            expired.map(|(node, set)| (node.to_owned(), set.generation)).collect::<Vec<_>>()
        {
            if self.has_left(&node) {
                let _clock_is_exhausted = self.record_removal(&node, generation);
            }
            self.forget(&node);
        }
    }

    /// Whether a node has announced that it leaves.
    pub(crate) fn has_left(&self, node: &str) -> bool {
        self.known.node(node).is_some_and(|node| node.mode == Mode::Leaving)
    }

    /// Forgets the removed nodes.
    pub(super) fn forget_gone(&mut self) {
        let is_known = |(node, generation): &(&str, u64)| {
            *node != self.name && self.known.record_set(node).is_some_and(|set| set.generation <= *generation)
        };
        for node in self.known.gone().filter(is_known).map(|(node, _)| node.to_owned()).collect::<Vec<_>>() {
            self.adopt_replicas(&node);
            self.forget(&node);
        }
    }

    /// Republishes the winning records that only a removed node has.
    fn adopt_replicas(&mut self, node: &str) {
        let is_only = |key: &Key, record: &Record| {
            let mut others = self.known.record_sets().filter(|(other, _)| *other != node);
            others.all(|(_, set)| set.records().get(key).is_none_or(|other| other.count() < record.count()))
        };
        let records = self.known.record_set(node).into_iter().flat_map(RecordSet::records);
        let only = records.filter(|(key, record)| key.is_replicated() && is_only(key, record));
        for (key, record) in only.map(|(key, record)| (key.clone(), record.clone())).collect::<Vec<_>>() {
            self.publish(key, Some(record));
        }
    }

    /// The generation at which this running node was removed, if it was. It must restart with a higher one.
    pub fn removed_generation(&self) -> Option<u64> {
        self.known.removed_generation(&self.name).filter(|generation| *generation >= self.generation)
    }
}
