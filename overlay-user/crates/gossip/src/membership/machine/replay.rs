//! Repeats this node's updates of a service or a network that lost to a concurrent update, so that both apply.
//! Where both change the same setting, the later one wins, and the other is reported.

use std::{cmp::Reverse, collections::BTreeMap, mem};

use overlay_model::cluster::{NamedEdit, ServiceId, error::MembershipError};
use serde::{Deserialize, Serialize};

use super::Machine;
use crate::membership::{
    command,
    record::{
        Cause, History, Key, Lineage, Member, Meta, NetworkEdit, NetworkRecord, Prefer, Record,
        ServiceDefinition, ServiceRecord, Stamp, is_too_large,
    },
    resolve,
    service_settings::retain,
};

/// Maximum number of updates that a node remembers.
pub(crate) const MAX_EDITS: usize = 256;
/// Maximum number of earlier runs that a node announces. The lost updates of others are reported, even if they merge.
const MAX_RUNS: usize = 16;
/// Maximum number of settings whose last update a lineage lists.
pub(crate) const MAX_SETTINGS: usize = 32;

/// This node's updates, by the Lamport count at which each was last applied.
pub(crate) type Edits = BTreeMap<u64, OwnEdit>;

/// An update that this node has made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnEdit {
    /// The Lamport count at which it was first applied.
    count: u64,
    edit: Edit,
    /// The counts of the updates that it has replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaces: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Edit {
    Service(ServiceId, NamedEdit),
    Network(String, NetworkEdit),
}

impl Edit {
    fn key(&self) -> Key {
        match self {
            Self::Service(id, _) => Key::Service(id.clone()),
            Self::Network(name, _) => Key::Network(name.clone()),
        }
    }

    /// The settings that it changes. `LIST/ENTRY` is one entry of a list.
    fn settings(&self) -> Vec<String> {
        match self {
            Self::Network(_, edit) => edit.settings(),
            Self::Service(_, edit) => {
                let mut names = Vec::new();
                retain(edit, |name| {
                    names.push(name.to_owned());
                    true
                });
                names
            }
        }
    }
}

/// Whether two settings are the same, or one is an entry of the other.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    one.split('/').zip(other.split('/')).all(|(one, other)| one == other)
}

/// Decides between two concurrent updates of a setting; `None` if there is only one.
type Preference<'p> = &'p dyn Fn(&str) -> Option<Prefer>;

impl Machine {
    /// The updates to save with this node's records.
    pub(crate) const fn edits(&self) -> &Edits {
        &self.edits
    }

    /// Restores the saved updates.
    pub(crate) fn restore_edits(&mut self, edits: Edits) {
        self.count = edits.keys().copied().fold(self.count, u64::max);
        self.edits = edits;
    }

    /// The runs whose edits the saved state has, each with the count of its last one.
    pub(super) fn earlier_runs(&self) -> BTreeMap<u64, u64> {
        let Some(saved) = self.known.member(&self.name) else { return BTreeMap::new() };
        let published = self.own().filter_map(|(_, record)| {
            let Record::Meta(Meta::Lineage(Lineage { stamp, .. })) = record else { return None };
            (stamp.node == self.name).then_some(stamp.count)
        });
        let mut runs = saved.earlier_runs.clone();
        let last = published.chain(self.edits.keys().copied()).max();
        if last > runs.values().copied().max() {
            runs.extend(last.map(|last| (saved.run, last)));
        }
        runs.into_iter().rev().take(MAX_RUNS).collect()
    }

    /// Applies and remembers a new update.
    pub(super) fn edit(&mut self, edit: Edit) -> Result<(), MembershipError> {
        // The history lists only a node's last edit, so the earlier ones must be included first.
        self.replay_lost_edits();
        let replaces = self.last_updates(&edit).values().map(|stamp| stamp.count).collect();
        self.apply(OwnEdit { count: self.count + 1, edit, replaces }, &|_| None)?;
        if self.edits.len() > MAX_EDITS {
            let evicted = self.edits.pop_first().map(|(count, _)| count);
            self.announce_member(|own| Member { evicted, ..own });
        }
        Ok(())
    }

    /// Applies the updates that the winning records lack. One that no longer changes anything, or cannot, is forgotten.
    pub(super) fn replay_lost_edits(&mut self) {
        let mut edits = mem::take(&mut self.edits);
        let is_lost = |applied: &u64, own: &mut OwnEdit| {
            // After a restart, the latest known record may be an earlier one.
            self.latest(&own.edit).is_some_and(|(stamp, history)| {
                stamp.count >= *applied && history.is_some_and(|history| history.lacks(&self.name, own.count))
            })
        };
        let lost: Vec<_> = edits.extract_if(.., is_lost).collect();
        self.edits = edits;
        // A repeated update replaces this node's replica, which may be the last one with other lost updates.
        if !lost.is_empty() {
            self.report_lost_replicas::<NetworkRecord>();
            self.report_lost_replicas::<ServiceRecord>();
        }
        let last: BTreeMap<_, _> =
            lost.iter().map(|(_, own)| ((own.edit.key(), own.edit.settings()), own.count)).collect();
        for (_, own) in lost {
            let is_last = last.get(&(own.edit.key(), own.edit.settings())) == Some(&own.count);
            self.replay(own, is_last);
        }
    }

    /// `is_last`: this node has not changed the same settings again.
    fn replay(&mut self, own: OwnEdit, is_last: bool) {
        let (key, stamp) = (own.edit.key(), Stamp { count: own.count, node: self.name.clone() });
        let mut rivals = self.last_updates(&own.edit);
        rivals.retain(|_, rival| rival.node != self.name && !own.replaces.contains(&rival.count));
        let rival = |name: &str| {
            rivals.iter().filter(|(other, _)| overlap(name, other)).map(|(_, rival)| rival).max()
        };
        let later =
            |name: &str| rival(name).map(|rival| if stamp > *rival { Prefer::Own } else { Prefer::Other });
        let restores_own = self.difference(&own.edit, &|_| Some(Prefer::Own), &later);
        let restores_other = self.difference(&own.edit, &|name| rival(name).map(|_| Prefer::Other), &later);
        let winner = rivals.values().max().or(self.latest(&own.edit).map(|(stamp, _)| stamp)).cloned();
        let restores_all = self.difference(&own.edit, &later, &|_| Some(Prefer::Other));
        // The lineage may have evicted a later update of the same setting.
        let listed = self.settings(&own.edit);
        if restores_all.is_some()
            && listed.len() >= MAX_SETTINGS
            && listed.values().all(|other| *other > stamp)
        {
            self.count_unlisted(1);
        }
        let first = self.changes.len();
        let is_merged = self.apply(own, &later).is_ok();
        let runs = self.known.member(&self.name).map(|own| own.earlier_runs.clone()).unwrap_or_default();
        self.amend_lineages(first, |lineage| {
            for (run, last) in runs.iter().filter(|(_, last)| **last >= stamp.count) {
                lineage.knew.add(&History::author(&stamp.node, *run), *last);
            }
        });
        if is_last
            && let Some((command, winner)) = if is_merged { restores_own } else { restores_all }.zip(winner)
        {
            self.report(key.clone(), stamp.clone(), Cause::Later(winner.node), command);
        }
        if is_merged && let Some((command, loser)) = restores_other.zip(rivals.values().min()) {
            self.report(key, loser.clone(), Cause::Later(self.name.clone()), command);
        }
    }

    /// The last updates of the settings that an edit changes.
    fn last_updates(&self, edit: &Edit) -> BTreeMap<String, Stamp> {
        let (mut updates, own) = (self.settings(edit), edit.settings());
        updates.retain(|name, _| own.iter().any(|own| overlap(own, name)));
        updates
    }

    /// The last updates of all listed settings of an edit's object.
    fn settings(&self, edit: &Edit) -> BTreeMap<String, Stamp> {
        let past = match edit {
            Edit::Service(..) => &self.known.index().services.past,
            Edit::Network(..) => &self.known.index().definitions.past,
        };
        let lineage = self.latest(edit).and_then(|(stamp, _)| past.lineage(&edit.key(), stamp));
        lineage.map(|lineage| lineage.settings.clone()).unwrap_or_default()
    }

    /// The command that leads from the `actual` result of an edit to the `wanted` one; `None` if they are the same.
    fn difference(&self, edit: &Edit, wanted: Preference<'_>, actual: Preference<'_>) -> Option<String> {
        let index = self.known.index();
        match edit {
            Edit::Service(id, edit) => {
                let current = index.services.get(id)?;
                let [wanted, actual] = [wanted, actual].map(|prefer| {
                    let part = retain(edit, |name| prefer(name) != Some(Prefer::Other));
                    Some(
                        ServiceDefinition::new(current.vni, part.apply(current.service.clone()).ok()?)
                            .service,
                    )
                });
                command::service(id, Some(&wanted?), Some(&actual?), &self.known)
            }
            Edit::Network(name, edit) => {
                let current = index.definitions.get(name)?;
                command::network(
                    name,
                    Some(&edit.apply(current, wanted)?),
                    Some(&edit.apply(current, actual)?),
                )
            }
        }
    }

    /// The stamp and the history of the object that an edit changes.
    fn latest(&self, edit: &Edit) -> Option<(&Stamp, Option<&History>)> {
        match edit {
            Edit::Service(id, _) => {
                self.latest_service(id).map(|record| (&record.stamp, record.history.as_ref()))
            }
            Edit::Network(name, _) => resolve::latest_network(&self.known, name)
                .map(|record| (&record.stamp, record.history.as_ref())),
        }
    }

    fn apply(&mut self, own: OwnEdit, prefer: Preference<'_>) -> Result<(), MembershipError> {
        let history = self.latest(&own.edit).map(|(stamp, history)| {
            let mut history = history.cloned().unwrap_or(History::since(stamp.count));
            history.add(&self.name, own.count);
            history
        });
        let applies = |name: &str| prefer(name) != Some(Prefer::Other);
        let first = self.changes.len();
        match &own.edit {
            Edit::Service(id, edit) => self.edit_service(id, &retain(edit, applies), history)?,
            Edit::Network(name, edit) => self.edit_network(name, edit, prefer, history)?,
        }
        if self.changes.len() > first {
            let stamp = Stamp { count: own.count, node: self.name.clone() };
            self.amend_lineages(first, |Lineage { settings, .. }| {
                let changed = own.edit.settings().into_iter().filter(|name| applies(name));
                settings.extend(changed.map(|name| (name, stamp.clone())));
                let mut latest: Vec<_> = mem::take(settings).into_iter().collect();
                latest.sort_by_key(|(_, stamp)| Reverse(stamp.count));
                settings.extend(latest.into_iter().take(MAX_SETTINGS));
            });
            self.edits.insert(self.count, own);
        }
        Ok(())
    }

    /// The network's containers cannot prevent this, because some nodes have the edit already.
    fn edit_network(
        &mut self,
        name: &String,
        edit: &NetworkEdit,
        prefer: Preference<'_>,
        history: Option<History>,
    ) -> Result<(), MembershipError> {
        let current = self.definition(name)?;
        let Some(merged) = edit.apply(&current, prefer).filter(|merged| *merged != current) else {
            return Ok(());
        };
        let record = |stamp| {
            let record = NetworkRecord { stamp, network: Some(merged), history };
            if is_too_large(&record) { NetworkRecord { history: None, ..record } } else { record }
        };
        self.claim(name, record)
    }
}
