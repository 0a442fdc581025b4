//! Publishes the edits of replicated objects, each with its lineage.

use std::collections::BTreeMap;

use overlay_model::cluster::error::MembershipError;

use super::Machine;
use crate::membership::{
    editable::Editable,
    record::{History, Key, Lineage, Meta, MetaKey, Record, Stamp},
};

impl Machine {
    /// Publishes a record under a new stamp.
    pub(super) fn claim<R: Editable>(
        &mut self,
        id: &R::Id,
        record: impl FnOnce(Stamp) -> R,
    ) -> Result<(), MembershipError> {
        let record = record(self.stamp()?);
        self.publish_edit(id, &record);
        Ok(())
    }

    /// Repeats an edit that changes nothing here. It must still win over an earlier one that this node has not seen.
    pub(super) fn reaffirm<R: Editable>(&mut self, id: &R::Id) -> Result<(), MembershipError> {
        let latest = R::table(self.known.index()).latest(id).cloned();
        latest.map_or(Ok(()), |latest| self.claim(id, |stamp| latest.restamped(stamp)))
    }

    /// Publishes a record that has a new stamp.
    pub(super) fn publish_edit<R: Editable>(&mut self, id: &R::Id, record: &R) {
        self.publish_edit_of_run(id, record, self.known.member(&self.name).map_or(0, |own| own.run));
    }

    pub(super) fn publish_edit_of_run<R: Editable>(&mut self, id: &R::Id, record: &R, run: u64) {
        let (table, stamp) = (R::table(self.known.index()), record.stamp().clone());
        let previous = table.latest(id);
        let inherited = previous.and_then(|previous| table.lineage(id, previous));
        let mut knew = match (inherited, previous) {
            (Some(lineage), _) => lineage.knew.clone(),
            (None, Some(previous)) => History::through(previous.stamp()),
            (None, None) => History::since(0),
        };
        knew.add(&History::author(&stamp.node, run), stamp.count);
        let (created, settings) = match (previous.filter(|previous| previous.value().is_some()), inherited) {
            (Some(_), Some(lineage)) => (lineage.created.clone(), lineage.settings.clone()),
            (Some(previous), None) => (previous.stamp().clone(), BTreeMap::new()),
            (None, _) => (stamp.clone(), BTreeMap::new()),
        };
        let has_routing = inherited.is_some_and(|lineage| lineage.has_routing && lineage.created == created);
        let key = R::key(id);
        let lineage = Lineage {
            stamp,
            created,
            run,
            is_undo: false,
            knew,
            settings,
            deleted_with: None,
            has_routing,
            has_host_gateway: inherited.is_some_and(|lineage| lineage.has_host_gateway),
        };
        self.publish(MetaKey::lineage(&key), Some(Record::Meta(Meta::Lineage(lineage))));
        self.publish(key, Some(record.record()));
    }

    /// Changes the lineages among the pending changes, from the one with the index `first`.
    pub(super) fn amend_lineages(&mut self, first: usize, amend: impl Fn(&mut Lineage)) {
        for change in &mut self.changes[first..] {
            if let (Key::Meta(_), Some(Record::Meta(Meta::Lineage(lineage)))) =
                (&change.key, &mut change.record)
            {
                amend(lineage);
                self.known.put(&self.name, self.generation, change.key.clone(), change.record.clone());
            }
        }
    }
}
