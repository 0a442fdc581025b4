//! Records that belong to the cluster rather than to their creator, and that several nodes therefore publish.
//!
//! To add a kind, implement `Replicated` for its record, give it a `Table` in the index, and list that in `replicate`.

use std::collections::BTreeMap;

use overlay_model::cluster::{NodePort, Route, ServiceId};

use super::record::{
    Checkpoint, Definition, Forward, Key, Kind, Meta, MetaKey, NetworkRecord, PolicyRecord, PublishedRecord,
    Record, Removal, RevocationRecord, RouteRecord, ServiceDefinition, ServiceRecord, Stamp, StoredPolicy,
};

/// A kind of record that other nodes republish on behalf of its creator.
pub(super) trait Replicated: Clone {
    /// Identifies an object of this kind.
    type Id: Clone + Ord;
    /// The content of an object that exists.
    type Value;

    /// The key under which an object is published.
    fn key(id: &Self::Id) -> Key;
    /// When and by which node the record was created.
    fn stamp(&self) -> &Stamp;
    /// The content; `None` for a tombstone.
    fn value(&self) -> Option<&Self::Value>;
    /// Whether this record wins over another of the same object.
    fn supersedes(&self, other: &Self) -> bool {
        self.stamp() > other.stamp()
    }
    /// Wraps a copy in a `Record`.
    fn record(&self) -> Record;
}

impl Replicated for NetworkRecord {
    type Id = String;
    type Value = Definition;

    fn key(id: &String) -> Key {
        Key::Network(id.clone())
    }

    fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    fn value(&self) -> Option<&Self::Value> {
        self.network.as_ref()
    }

    /// On equal stamps the more complete replica wins, because earlier versions drop the fields that they do not know.
    fn supersedes(&self, other: &Self) -> bool {
        let flags = |record: &Self| {
            record.value().map(|net| {
                [
                    net.routed,
                    net.host,
                    net.egress,
                    net.direct,
                    net.policy,
                    record.history.is_some(),
                    net.translated,
                    net.publish,
                    net.endpoint_routes,
                    net.dns,
                    net.container_labels,
                    net.forwarding,
                ]
            })
        };
        (&self.stamp, flags(self)) > (&other.stamp, flags(other))
    }

    fn record(&self) -> Record {
        Record::Network(self.clone())
    }
}

impl Replicated for ServiceRecord {
    type Id = ServiceId;
    type Value = ServiceDefinition;

    fn key(id: &ServiceId) -> Key {
        Key::Service(id.clone())
    }

    fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    fn value(&self) -> Option<&Self::Value> {
        self.service.as_ref()
    }

    /// On equal stamps the more complete replica wins: earlier versions drop the selectors, the history and the identities, and nodes
    /// add identities without a new stamp.
    fn supersedes(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|record| {
            let identities = record.value().map(|definition| &definition.service.identities);
            let has_selectors =
                record.value().is_some_and(|definition| !definition.service.selectors.is_empty());
            (
                record.rev,
                &record.stamp,
                has_selectors,
                record.history.is_some(),
                identities.map(BTreeMap::len),
                identities,
            )
        });
        own > others
    }

    fn record(&self) -> Record {
        Record::Service(self.clone())
    }
}

impl Replicated for RevocationRecord {
    type Id = String;
    type Value = ();

    fn key(id: &String) -> Key {
        Key::Revocation(id.clone())
    }

    fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    fn value(&self) -> Option<&Self::Value> {
        self.revoked.then_some(&())
    }

    fn record(&self) -> Record {
        Record::Revocation(self.clone())
    }
}

impl Replicated for RouteRecord {
    type Id = Route;
    type Value = [u32; 2];

    fn key(id: &Route) -> Key {
        Key::Route(id.clone())
    }

    fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    fn value(&self) -> Option<&Self::Value> {
        self.vnis.as_ref()
    }

    fn record(&self) -> Record {
        Record::Route(self.clone())
    }
}

impl Replicated for PublishedRecord {
    type Id = NodePort;
    type Value = Forward;

    fn key(id: &NodePort) -> Key {
        Key::Published(*id)
    }

    fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    fn value(&self) -> Option<&Self::Value> {
        self.to.as_ref()
    }

    /// On equal stamps the more complete replica wins, as for a network.
    fn supersedes(&self, other: &Self) -> bool {
        let is_mesh = |record: &Self| record.value().is_some_and(|to| to.mesh_vni.is_some());
        (&self.stamp, is_mesh(self)) > (&other.stamp, is_mesh(other))
    }

    fn record(&self) -> Record {
        Record::Published(self.clone())
    }
}

impl Replicated for PolicyRecord {
    type Id = String;
    type Value = StoredPolicy;

    fn key(id: &String) -> Key {
        Key::Policy(id.clone())
    }

    fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    fn value(&self) -> Option<&Self::Value> {
        self.policy.as_ref()
    }

    /// On equal stamps the more complete replica wins, because earlier versions drop the history and one of two subjects.
    fn supersedes(&self, other: &Self) -> bool {
        let known = |record: &Self| {
            (record.history.is_some(), record.value().map(|policy| policy.text.subjects.len()))
        };
        (&self.stamp, known(self)) > (&other.stamp, known(other))
    }

    fn record(&self) -> Record {
        Record::Policy(self.clone())
    }
}

impl Replicated for Removal {
    type Id = String;
    type Value = u64;

    fn key(id: &String) -> Key {
        Key::Meta(MetaKey::Removal(id.clone()))
    }

    fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    fn value(&self) -> Option<&u64> {
        Some(&self.generation)
    }

    fn supersedes(&self, other: &Self) -> bool {
        (self.generation, &self.stamp) > (other.generation, &other.stamp)
    }

    fn record(&self) -> Record {
        Record::Meta(Meta::Removal(self.clone()))
    }
}

impl Replicated for Checkpoint {
    type Id = (Kind, String);
    type Value = Self;

    fn key((kind, author): &Self::Id) -> Key {
        Key::Meta(MetaKey::Checkpoint(*kind, author.clone()))
    }

    fn stamp(&self) -> &Stamp {
        &self.stamp
    }

    fn value(&self) -> Option<&Self> {
        Some(self)
    }

    fn record(&self) -> Record {
        Record::Meta(Meta::Checkpoint(self.clone()))
    }
}
