//! Decides which records of other nodes this node republishes.
//!
//! Replicas are kept even while the creator is up, because it may return without its disk. If no other node published a
//! network's record, the network and all its endpoints would then disappear at once.

use std::cmp::Reverse;

use overlay_common::hash::fnv1a;

use super::{
    known::Known,
    record::{Change, Checkpoint, Key, Kind, Meta, MetaKey, Record},
    replicas::Replicated,
    table::{Replicas, Table},
};

/// Number of nodes that publish a record in addition to its creator.
const REPLICAS: usize = 3;
/// Maximum number of removed nodes that the cluster remembers. The latest are kept.
pub(crate) const MAX_REMOVALS: usize = 128;

/// The replicas that node `me` must add or withdraw. `up` lists the nodes that are up, sorted by name.
pub(super) fn changes(known: &Known, me: &str, up: &[&str]) -> Vec<Change> {
    let index = known.index();
    // Earlier versions keep no replica of a kind that they do not know.
    let only =
        |knows: &dyn Fn(&str) -> bool| up.iter().copied().filter(|node| knows(node)).collect::<Vec<_>>();
    let enforcing = only(&|node| known.node(node).is_some_and(|node| node.enforces_policy));
    let current = only(&|node| known.member(node).is_some());
    let mut removals: Vec<_> = index.removals.entries().map(|(_, removal, _)| &removal.stamp).collect();
    removals.sort_unstable_by_key(|stamp| Reverse(*stamp));
    let is_included = |(kind, _): &(Kind, String), checkpoint: &Checkpoint| {
        index.checkpoints.live().any(|((of, _), later)| {
            of == kind && later.stamp > checkpoint.stamp && later.seen.contains(&checkpoint.seen)
        })
    };
    let changes = [
        // A checkpoint precedes the withdrawal of its tombstones.
        changes_in(&index.checkpoints, me, &current, is_included),
        changes_in(&index.removals, me, &current, |_, removal| {
            removals.get(MAX_REMOVALS) >= Some(&&removal.stamp)
        }),
        changes_in(&index.definitions, me, up, |_, _| false),
        changes_in(&index.services, me, up, |_, _| false),
        changes_in(&index.revocations, me, up, |_, _| false),
        changes_in(&index.routes, me, up, |_, _| false),
        changes_in(&index.published, me, up, |_, _| false),
        changes_in(&index.policies, me, &enforcing, |_, _| false),
    ];
    changes.into_iter().flatten().collect()
}

fn changes_in<R: Replicated>(
    table: &Table<R>,
    me: &str,
    up: &[&str],
    is_expired: impl Fn(&R::Id, &R) -> bool,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for (id, winner, replicas) in table.all() {
        let (key, own) = (R::key(id), replicas.get(me));
        let is_current =
            |record: &R| own.is_some_and(|own| own.stamp() == record.stamp() && !record.supersedes(own));
        let wanted = winner.filter(|record| {
            let creator = &record.stamp().node;
            !is_expired(id, record)
                && (creator == me
                    || is_assigned(me, up, &key, creator)
                    || is_current(record) && is_needed(replicas, record, me, up))
        });
        if own.is_none() && wanted.is_none() {
            continue;
        }
        // The lineage comes first, so that a peer has it when it compares the record with its own.
        let lineage = wanted.and_then(|record| table.past.lineage(&key, record.stamp()));
        let own_lineage = table.past.lineages.get(&key).and_then(|lineages| lineages.get(me));
        if lineage.map(|lineage| &lineage.stamp) != own_lineage.map(|lineage| &lineage.stamp) {
            let record = lineage.cloned().map(Meta::Lineage).map(Record::Meta);
            changes.push(Change { key: MetaKey::lineage(&key), record });
        }
        if !wanted.is_some_and(is_current) {
            changes.push(Change { key, record: wanted.map(R::record) });
        }
    }
    changes
}

/// Whether too few other live nodes publish a record for this node to withdraw its replica.
fn is_needed<R: Replicated>(replicas: &Replicas<R>, record: &R, me: &str, up: &[&str]) -> bool {
    let others = replicas.iter().filter(|(node, other)| {
        &***node != me && !record.supersedes(other) && up.binary_search(&&***node).is_ok()
    });
    others.count() < REPLICAS
}

/// Whether rendezvous hashing assigns this node a replica of another node's record.
fn is_assigned(me: &str, up: &[&str], key: &Key, creator: &str) -> bool {
    // Networks hash by their bare name, as in earlier versions.
    let name = if let Key::Network(name) = key { name.clone() } else { key.to_string() };
    let own = (rank(&name, me), me);
    let before = up.iter().filter(|node| **node != creator && (rank(&name, node), **node) < own);
    before.take(REPLICAS).count() < REPLICAS
}

/// A hash of an object name and a node name that is the same on every node.
pub(crate) fn rank(name: &str, node: &str) -> u64 {
    fnv1a(name.bytes().chain([0]).chain(node.bytes()))
}
