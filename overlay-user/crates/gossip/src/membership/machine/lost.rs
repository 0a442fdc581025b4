//! Reports the edits that have lost to others which did not know them.
//!
//! Each node that has a replica of such an edit publishes the report before it gives up the replica.

use std::{collections::BTreeMap, time::Duration};

use super::{Machine, clock::counts};
use crate::membership::{
    editable::Editable,
    known::RecordSet,
    liveness::Alive,
    record::{
        Cause, Key, Lineage, LostEdit, MAX_META_BYTES, Meta, MetaKey, NetworkRecord, PolicyRecord,
        PublishedRecord, Record, RevocationRecord, RouteRecord, ServiceRecord, Stamp,
    },
    replicas::Replicated,
};

/// How long a lost edit is reported, unless its object is edited again.
pub(crate) const REPORT_TIME: Duration = Duration::from_hours(7 * 24);
const MIN_REPORT_TIME: Duration = Duration::from_hours(1);
/// The time in which the nodes merge their updates after a partition.
const MERGE_TIME: Duration = Duration::from_secs(20);
/// Maximum number of reports per node. Those of the latest edits are kept.
pub(crate) const MAX_REPORTS: usize = 256;

/// The reports in a node's records, with the count of the edit and its object, earliest first.
fn reports(set: &RecordSet) -> impl Iterator<Item = (u64, &Key, &LostEdit)> {
    set.records().range(Key::Meta(MetaKey::Lost(0, Box::new(Key::Node)))..).filter_map(|entry| match entry {
        (Key::Meta(MetaKey::Lost(count, key)), Record::Meta(Meta::Lost(lost))) => {
            Some((*count, &**key, lost))
        }
        _ => None,
    })
}

impl Machine {
    /// The lost edits of the cluster with their objects, earliest first.
    pub fn lost_edits(&self) -> Vec<(Key, LostEdit)> {
        let is_merging = |lost: &LostEdit| {
            matches!(lost.cause, Cause::Unmerged(_)) && self.count < lost.found + counts(MERGE_TIME)
        };
        let all = self.known.record_sets().flat_map(|(_, set)| reports(set));
        let current = all.filter(|(_, key, lost)| !is_merging(lost) && !self.is_resolved(key, lost));
        let distinct: BTreeMap<_, _> = current.map(|(count, key, lost)| ((count, key), lost)).collect();
        distinct.into_iter().map(|((_, key), lost)| (key.clone(), lost.clone())).collect()
    }

    /// Whether a report is no longer needed.
    fn is_resolved(&self, key: &Key, lost: &LostEdit) -> bool {
        let is_edited = |key: &Key| self.last_edit(key) > Some(lost.found);
        match &lost.cause {
            Cause::Unmerged(_) => {
                lost.node == self.name
                    || self.count >= lost.found + counts(MERGE_TIME) && self.alive(&lost.node) == Alive::Up
            }
            Cause::Renamed(name) => is_edited(&Key::Policy(name.clone())),
            // Each node with containers restores the network.
            Cause::InUse(_) => self.last_edit(key) > Some(lost.found + counts(MERGE_TIME)),
            Cause::Later(_) | Cause::Deleted => is_edited(key),
        }
    }

    /// The count of an object's last edit. A merge repeats an earlier update, and is none.
    fn last_edit(&self, key: &Key) -> Option<u64> {
        match key {
            Key::Network(id) => self.last_edit_of::<NetworkRecord>(id),
            Key::Service(id) => self.last_edit_of::<ServiceRecord>(id),
            Key::Route(id) => self.last_edit_of::<RouteRecord>(id),
            Key::Published(id) => self.last_edit_of::<PublishedRecord>(id),
            Key::Policy(id) => self.last_edit_of::<PolicyRecord>(id),
            Key::Revocation(id) => self.last_edit_of::<RevocationRecord>(id),
            Key::Node | Key::Endpoint(_) | Key::Block(..) | Key::Hold(_) | Key::Meta(_) => None,
        }
    }

    fn last_edit_of<R: Editable>(&self, id: &R::Id) -> Option<u64> {
        let table = R::table(self.known.index());
        let latest = table.latest(id)?;
        let update = table.lineage(id, latest).and_then(|lineage| lineage.settings.values().max());
        Some(match update {
            Some(update) if latest.is_update() => update.count,
            Some(_) | None => latest.stamp().count,
        })
    }

    /// Reports this node's replicas that have lost.
    pub(super) fn report_lost_replicas<R: Editable>(&mut self) {
        let lost = R::table(self.known.index()).all().filter_map(|(id, winner, replicas)| {
            let own = replicas.get(self.name.as_str())?;
            let cause = self.cause(id, own, winner)?;
            Some((
                R::key(id),
                own.stamp().clone(),
                cause,
                own.command(id, winner.and_then(Replicated::value))?,
            ))
        });
        for (key, stamp, cause, command) in lost.collect::<Vec<_>>() {
            self.report(key, stamp, cause, command);
        }
    }

    /// Why a record has lost; `None` if it is in effect, or was replaced knowingly.
    fn cause<R: Editable>(&self, id: &R::Id, own: &R, winner: Option<&R>) -> Option<Cause> {
        let table = R::table(self.known.index());
        let Some(winner) = winner else { return Some(Cause::Deleted) };
        if winner.stamp() == own.stamp() || table.past.is_obsolete(own.stamp()) {
            return None;
        }
        if let Some(name) = own.renamed(id, winner) {
            return Some(Cause::Renamed(name));
        }
        let Lineage { created, stamp, .. } =
            table.lineage(id, winner).filter(|lineage| !lineage.knew.includes(own.stamp()))?;
        let is_same_object = table.lineage(id, own).is_none_or(|lineage| lineage.created == *created);
        let merges = own.is_update() && winner.is_update() && is_same_object;
        Some(if merges { Cause::Unmerged(stamp.node.clone()) } else { Cause::Later(stamp.node.clone()) })
    }

    /// Reports that the edit of an object with this stamp is lost.
    pub(super) fn report(&mut self, key: Key, stamp: Stamp, cause: Cause, command: String) {
        let lost = LostEdit { node: stamp.node, cause, command, found: self.count };
        if !self.is_resolved(&key, &lost) {
            let record = Record::Meta(Meta::Lost(lost));
            if record.text().len() <= MAX_META_BYTES {
                self.reported = self.liveness.now();
                self.publish(Key::Meta(MetaKey::Lost(stamp.count, Box::new(key))), Some(record));
            }
        }
    }

    /// Withdraws this node's reports that are resolved, old, or over the limit.
    pub(super) fn withdraw_reports(&mut self) {
        // The count jumps when a clock is wrong.
        let is_old = |lost: &LostEdit| {
            self.count > lost.found + counts(REPORT_TIME)
                && self.liveness.now() > self.reported + MIN_REPORT_TIME
        };
        let own: Vec<_> = self.known.record_set(&self.name).into_iter().flat_map(reports).collect();
        let withdrawn = own.into_iter().rev().enumerate().filter(|(later, (_, key, lost))| {
            *later >= MAX_REPORTS || is_old(lost) || self.is_resolved(key, lost)
        });
        let keys: Vec<_> =
            withdrawn.map(|(_, (count, key, _))| MetaKey::Lost(count, Box::new(key.clone()))).collect();
        for key in keys {
            self.publish(Key::Meta(key), None);
        }
    }
}
