//! Reports the edits that have lost to others which did not know them.
//!
//! Each node that has a replica of such an edit publishes the report before it gives up the replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Machine,
    clock::counts,
    replay::{MAX_SETTINGS, overlap},
};
use crate::membership::{
    editable::Editable,
    known::RecordSet,
    liveness::Alive,
    record::{
        Cause, History, Key, Lineage, LostEdit, MAX_META_BYTES, Member, Meta, MetaKey, NetworkRecord,
        PolicyRecord, PublishedRecord, Record, RevocationRecord, RouteRecord, ServiceRecord, Stamp, Unlisted,
    },
    replicas::Replicated,
};

/// How long a lost edit is reported, unless its object is edited again.
pub(crate) const REPORT_TIME: Duration = Duration::from_hours(7 * 24);
const MIN_REPORT_TIME: Duration = Duration::from_hours(1);
/// The time in which the nodes merge their updates after a partition.
const MERGE_TIME: Duration = Duration::from_secs(20);
/// Maximum number of reports per node. Those of the latest edits are kept, and the others are counted.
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

/// The updates before a record's last one that the winner lacks, with their runs. Only its author can repeat an update.
fn earlier_updates<'l>(own: &'l Lineage, winner: &Lineage) -> Vec<(&'l Stamp, Option<u64>)> {
    let stamps: BTreeSet<&Stamp> = own.settings.values().collect();
    // A node that remembers an update also remembers its later ones.
    let mut first_of_run = BTreeMap::new();
    for stamp in stamps.into_iter().rev().filter(|stamp| **stamp != own.stamp) {
        let Some(run) = own.knew.run_of(stamp) else { continue };
        let author = History::author(&stamp.node, run);
        if winner.knew.lacks(&author, stamp.count) {
            first_of_run.insert(author, (stamp, Some(run)));
        }
    }
    first_of_run.into_values().collect()
}

/// Whether only the winner has updated a setting since the two records diverged.
fn is_winners(setting: &str, own: &Lineage, winner: &Lineage) -> bool {
    let has_updated = |side: &Lineage, other: &Lineage| {
        let mut updates = side.settings.iter().filter(|(name, _)| overlap(name, setting));
        updates.any(|(_, stamp)| {
            let author = side.knew.run_of(stamp).map(|run| History::author(&stamp.node, run));
            author.is_none_or(|author| other.knew.may_lack(&author, stamp.count))
        })
    };
    // A full lineage may have evicted the update.
    own.settings.len() < MAX_SETTINGS && has_updated(winner, own) && !has_updated(own, winner)
}

impl Machine {
    /// The lost edits of the cluster with their objects, earliest first.
    pub fn lost_edits(&self) -> Vec<(Key, LostEdit)> {
        let is_merging = |lost: &LostEdit| {
            matches!(lost.cause, Cause::Unmerged(_)) && self.count < lost.found + counts(MERGE_TIME)
        };
        let all = self.known.record_sets().flat_map(|(_, set)| reports(set));
        let current =
            all.filter(|(count, key, lost)| !is_merging(lost) && !self.is_resolved(*count, key, lost));
        let distinct: BTreeMap<_, _> = current.map(|(count, key, lost)| ((count, key), lost)).collect();
        let mut named = BTreeSet::new();
        let distinct =
            distinct.into_iter().filter(|((_, key), lost)| named.insert((*key, &lost.node, &lost.command)));
        distinct.map(|((_, key), lost)| (key.clone(), lost.clone())).collect()
    }

    /// The least number of lost edits that `lost_edits` lacks. Several nodes may have counted the same ones.
    pub(crate) fn unlisted_lost_edits(&self) -> usize {
        let counted = self.known.record_sets().filter_map(|(node, _)| self.known.member(node)?.unlisted);
        counted.map(|unlisted| unlisted.edits).max().unwrap_or(0)
    }

    /// Whether the report of the edit with this count is no longer needed.
    fn is_resolved(&self, count: u64, key: &Key, lost: &LostEdit) -> bool {
        let is_edited = |key: &Key| self.last_edit(key) > Some(lost.found);
        match &lost.cause {
            Cause::Unmerged(_) => {
                let has_had_time = lost.node == self.name
                    || self.count >= lost.found + counts(MERGE_TIME) && self.alive(&lost.node) == Alive::Up;
                let author = self.known.member(&lost.node).zip(lost.run);
                has_had_time && author.is_none_or(|(author, run)| author.remembers(run, count))
                    || is_edited(key)
            }
            Cause::Renamed(name) => is_edited(&Key::Policy(name.clone())),
            Cause::Later(_) | Cause::InUse(_) | Cause::Deleted => is_edited(key),
        }
    }

    /// The count of an object's last edit. A merge or an undo repeats an earlier one, and does not count.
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
        let lineage = table.lineage(id, latest);
        if lineage.is_some_and(|lineage| lineage.is_undo) {
            return None;
        }
        let update = lineage.and_then(|lineage| lineage.settings.values().max());
        Some(match update {
            Some(update) if latest.is_update() => update.count,
            Some(_) | None => latest.stamp().count,
        })
    }

    /// Reports this node's replicas that have lost.
    pub(super) fn report_lost_replicas<R: Editable>(&mut self) {
        let found = self.count;
        let lost = R::table(self.known.index()).all().filter_map(|(id, winner, replicas)| {
            let own = replicas.get(self.name.as_str())?;
            let cause = self.cause(id, own, winner)?;
            let current = winner.and_then(Replicated::value);
            let mut wanted = own.clone();
            let [lineage, of_winner] =
                [Some(own), winner].map(|record| R::table(self.known.index()).lineage(id, record?));
            let mut edits = vec![(own.stamp(), lineage.map(|lineage| lineage.run))];
            if let (Cause::Unmerged(_), Some(lineage), Some(of_winner)) = (&cause, lineage, of_winner) {
                edits.extend(earlier_updates(lineage, of_winner));
                wanted =
                    own.with_lost_settings(current?, &|setting| !is_winners(setting, lineage, of_winner));
            }
            let command = wanted.command(id, current, &self.known)?;
            Some(edits.into_iter().map(move |(Stamp { count, node }, run)| {
                let (node, cause, command) = (node.clone(), cause.clone(), command.clone());
                (*count, R::key(id), LostEdit { node, cause, command, run, found })
            }))
        });
        for (count, key, lost) in lost.flatten().collect::<Vec<_>>() {
            self.publish_report(count, key, lost);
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
        let Lineage { created, stamp, knew, .. } = table.lineage(id, winner)?;
        let was_known = match table.lineage(id, own) {
            Some(own) => !knew.may_lack(&History::author(&own.stamp.node, own.run), own.stamp.count),
            None => knew.by_node().includes(own.stamp()),
        };
        if was_known {
            return None;
        }
        let is_same_object = table.lineage(id, own).is_none_or(|lineage| lineage.created == *created);
        let merges = own.is_update() && winner.is_update() && is_same_object;
        Some(if merges { Cause::Unmerged(stamp.node.clone()) } else { Cause::Later(stamp.node.clone()) })
    }

    /// Reports that the edit of an object with this stamp is lost.
    pub(super) fn report(&mut self, key: Key, stamp: Stamp, cause: Cause, command: String) {
        let lost = LostEdit { node: stamp.node, cause, command, run: None, found: self.count };
        self.publish_report(stamp.count, key, lost);
    }

    fn publish_report(&mut self, count: u64, key: Key, lost: LostEdit) {
        if self.is_resolved(count, &key, &lost) {
            return;
        }
        self.reported = self.liveness.now();
        let record = Record::Meta(Meta::Lost(lost));
        if record.text().len() <= MAX_META_BYTES {
            self.publish(Key::Meta(MetaKey::Lost(count, Box::new(key))), Some(record));
        } else {
            self.count_unlisted(1);
        }
    }

    pub(super) fn count_unlisted(&mut self, more: usize) {
        let found = self.count;
        self.announce_member(|own| {
            let edits = own.unlisted.map_or(0, |unlisted| unlisted.edits) + more;
            Member { unlisted: Some(Unlisted { edits, found }), ..own }
        });
    }

    /// Withdraws this node's reports that are resolved, old, or over the limit.
    pub(super) fn withdraw_reports(&mut self) {
        // The count jumps when a clock is wrong.
        let is_old = |found: u64| {
            self.count > found + counts(REPORT_TIME) && self.liveness.now() > self.reported + MIN_REPORT_TIME
        };
        let own = self.known.record_set(&self.name).into_iter().flat_map(reports);
        let (ended, current): (Vec<_>, Vec<_>) =
            own.partition(|(count, key, lost)| is_old(lost.found) || self.is_resolved(*count, key, lost));
        let excess = current.len().saturating_sub(MAX_REPORTS);
        let withdrawn = ended.into_iter().chain(current.into_iter().take(excess));
        let keys: Vec<_> =
            withdrawn.map(|(count, key, _)| MetaKey::Lost(count, Box::new(key.clone()))).collect();
        let unlisted = self.known.member(&self.name).and_then(|own| own.unlisted);
        if excess > 0 {
            self.count_unlisted(excess);
        } else if unlisted.is_some_and(|unlisted| is_old(unlisted.found)) {
            self.announce_member(|own| Member { unlisted: None, ..own });
        }
        for key in keys {
            self.publish(Key::Meta(key), None);
        }
    }
}
