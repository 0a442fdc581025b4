//! The replicas of one kind of object, and the choice of each object's winning record.

use std::{borrow::Borrow, collections::BTreeMap, sync::Arc};

use super::{
    record::{Checkpoint, Key, Lineage, Stamp},
    replicas::Replicated,
};

/// The replicas of one object, by publishing node.
pub(super) type Replicas<R> = BTreeMap<Arc<str>, R>;

/// The lineages and checkpoints of one kind of object. They record which edits were replaced or deleted.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    pub(super) lineages: BTreeMap<Key, Replicas<Lineage>>,
    pub(super) checkpoints: Vec<Checkpoint>,
}

impl Past {
    /// The lineage of an edit; `None` if a version before 0.4.0 has made it.
    pub(super) fn lineage(&self, key: &Key, stamp: &Stamp) -> Option<&Lineage> {
        let replicas = self.lineages.get(key)?.values().filter(|lineage| lineage.stamp == *stamp);
        // The replicas of 0.4.0 lack these fields.
        replicas.min_by_key(|lineage| (!lineage.has_host_gateway, !lineage.has_routing))
    }

    /// Whether an edit had been replaced or deleted before some checkpoint.
    pub(super) fn is_obsolete(&self, stamp: &Stamp) -> bool {
        self.without(stamp).any(|checkpoint| checkpoint.seen.includes(stamp))
    }

    /// The checkpoints at which an edit was not in effect.
    fn without(&self, stamp: &Stamp) -> impl Iterator<Item = &Checkpoint> {
        self.checkpoints
            .iter()
            .filter(move |checkpoint| !checkpoint.survivors.contains(&Checkpoint::hash_stamp(stamp)))
    }

    /// Whether a checkpoint says that a record's object is deleted. A record that is only outdated stays in effect until
    /// its successor arrives.
    pub(super) fn is_collected<R: Replicated>(&self, id: &R::Id, record: &R) -> bool {
        self.without(record.stamp()).any(|Checkpoint { seen, survivors, .. }| {
            let key = R::key(id);
            let was_known = |lineage: &Lineage| record.value().is_some() && seen.includes(&lineage.created);
            !survivors.contains(&Checkpoint::hash_key(&key))
                && (seen.includes(record.stamp())
                    || self.lineage(&key, record.stamp()).is_some_and(was_known))
        })
    }
}

/// The replicas of all objects of one kind.
#[derive(Clone, Debug)]
pub(super) struct Table<R: Replicated> {
    objects: BTreeMap<R::Id, Replicas<R>>,
    pub(super) past: Past,
}

impl<R: Replicated> Default for Table<R> {
    fn default() -> Self {
        Self { objects: BTreeMap::new(), past: Past::default() }
    }
}

impl<R: Replicated> Table<R> {
    /// Sets the replica that a node publishes.
    pub(super) fn insert(&mut self, id: &R::Id, node: &Arc<str>, record: &R) {
        set(&mut self.objects, id, node, Some(record));
    }

    /// Removes a node's replica, and the object with its last replica.
    pub(super) fn remove(&mut self, id: &R::Id, node: &Arc<str>) {
        set(&mut self.objects, id, node, None);
    }

    /// The winning record of an object, which may be a tombstone.
    pub(super) fn latest<Q: Ord + ?Sized>(&self, id: &Q) -> Option<&R>
    where
        R::Id: Borrow<Q>,
    {
        let (id, replicas) = self.objects.get_key_value(id)?;
        self.winner(id, replicas)
    }

    /// The content of an object, unless it is unknown or deleted.
    pub(super) fn get<Q: Ord + ?Sized>(&self, id: &Q) -> Option<&R::Value>
    where
        R::Id: Borrow<Q>,
    {
        self.latest(id)?.value()
    }

    /// Whether an object has records, which say that it is deleted.
    pub(super) fn is_deleted(&self, id: &R::Id) -> bool {
        self.objects.contains_key(id) && self.get(id).is_none()
    }

    /// Every object that a node publishes, with its winning record unless it is collected, and all its replicas.
    pub(super) fn all(&self) -> impl Iterator<Item = (&R::Id, Option<&R>, &Replicas<R>)> {
        self.objects.iter().map(|(id, replicas)| (id, self.winner(id, replicas), replicas))
    }

    /// Every object, including those with a tombstone, with its winning record and all its replicas.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&R::Id, &R, &Replicas<R>)> {
        self.all().filter_map(|(id, winner, replicas)| Some((id, winner?, replicas)))
    }

    /// The objects that exist, whether or not they are in effect.
    pub(super) fn live(&self) -> impl Iterator<Item = (&R::Id, &R::Value)> {
        self.entries().filter_map(|(id, record, _)| Some((id, record.value()?)))
    }

    /// The lineage of a record.
    pub(super) fn lineage(&self, id: &R::Id, record: &R) -> Option<&Lineage> {
        self.past.lineage(&R::key(id), record.stamp())
    }

    fn winner<'r>(&self, id: &R::Id, replicas: &'r Replicas<R>) -> Option<&'r R> {
        replicas.values().fold(None, |best, record| {
            let wins = best.is_none_or(|best| record.supersedes(best)) && !self.past.is_collected(id, record);
            if wins { Some(record) } else { best }
        })
    }
}

/// Sets or removes a node's replica.
pub(super) fn set<K: Ord + Clone, R: Clone>(
    all: &mut BTreeMap<K, Replicas<R>>,
    id: &K,
    node: &Arc<str>,
    record: Option<&R>,
) {
    if let Some(record) = record {
        all.entry(id.clone()).or_default().insert(Arc::clone(node), record.clone());
    } else if let Some(replicas) = all.get_mut(id) {
        replicas.remove(node);
        if replicas.is_empty() {
            all.remove(id);
        }
    }
}
