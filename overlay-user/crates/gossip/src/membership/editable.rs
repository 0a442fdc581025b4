//! What the replicated objects that operators edit have in common.

use overlay_model::cluster::{NodePort, Route, ServiceId};

use super::{
    command,
    index::Index,
    known::Known,
    record::{
        MAX_POLICY_BYTES, NetworkRecord, PolicyRecord, PublishedRecord, RevocationRecord, RouteRecord,
        ServiceRecord, Stamp, is_managed,
    },
    replicas::Replicated,
    service_settings::with_settings,
    table::Table,
};

/// A replicated record whose edits have a lineage.
pub(super) trait Editable: Replicated {
    fn table(index: &Index) -> &Table<Self>;

    /// The same content under another stamp.
    fn restamped(&self, stamp: Stamp) -> Self;

    /// The tombstone that follows this record.
    fn deleted(&self, stamp: Stamp) -> Self;

    /// The names and VNIs of the networks with which the object is deleted.
    fn networks<'r>(&'r self, id: &'r Self::Id) -> Vec<(&'r str, u32)>;

    /// The command that replaces the object's current content with this record's. `None` if they are the same, or an
    /// orchestrator owns the object.
    fn command(&self, id: &Self::Id, current: Option<&Self::Value>, known: &Known) -> Option<String>;

    /// This record with the `current` value of each setting that is not lost.
    fn with_lost_settings(&self, _current: &Self::Value, _is_lost: &dyn Fn(&str) -> bool) -> Self {
        self.clone()
    }

    /// Whether the record is an update that its node merges with a concurrent one.
    fn is_update(&self) -> bool {
        false
    }

    /// The name under which the object stays, although this record has lost to `winner`.
    fn renamed(&self, _id: &Self::Id, _winner: &Self) -> Option<String> {
        None
    }
}

impl Editable for NetworkRecord {
    fn table(index: &Index) -> &Table<Self> {
        &index.definitions
    }

    fn restamped(&self, stamp: Stamp) -> Self {
        Self { stamp, ..self.clone() }
    }

    fn deleted(&self, stamp: Stamp) -> Self {
        Self { stamp, network: None, history: None }
    }

    fn networks<'r>(&'r self, name: &'r String) -> Vec<(&'r str, u32)> {
        self.network.iter().map(|network| (name.as_str(), network.vni)).collect()
    }

    fn command(&self, name: &String, current: Option<&Self::Value>, _: &Known) -> Option<String> {
        // Only the networks of a swarm have labels.
        self.value().or(current).filter(|network| network.label.is_none())?;
        command::network(name, self.value(), current)
    }

    fn is_update(&self) -> bool {
        self.history.is_some()
    }
}

impl Editable for ServiceRecord {
    fn table(index: &Index) -> &Table<Self> {
        &index.services
    }

    fn restamped(&self, stamp: Stamp) -> Self {
        Self { stamp, ..self.clone() }
    }

    fn deleted(&self, stamp: Stamp) -> Self {
        Self { stamp, rev: self.rev, service: None, history: None }
    }

    fn networks<'r>(&'r self, id: &'r ServiceId) -> Vec<(&'r str, u32)> {
        self.service.iter().map(|service| (id.network(), service.vni)).collect()
    }

    fn command(&self, id: &ServiceId, current: Option<&Self::Value>, known: &Known) -> Option<String> {
        let [wanted, current] = [self.value(), current].map(|stored| stored.map(|stored| &stored.service));
        if self.rev > 0 || wanted.or(current)?.managed {
            None
        } else {
            command::service(id, wanted, current, known)
        }
    }

    fn with_lost_settings(&self, current: &Self::Value, is_lost: &dyn Fn(&str) -> bool) -> Self {
        let mut record = self.clone();
        if let Some(own) = &mut record.service {
            own.service = with_settings(&current.service, &own.service, is_lost);
        }
        record
    }

    fn is_update(&self) -> bool {
        self.history.is_some()
    }
}

impl Editable for RouteRecord {
    fn table(index: &Index) -> &Table<Self> {
        &index.routes
    }

    fn restamped(&self, stamp: Stamp) -> Self {
        Self { stamp, vnis: self.vnis }
    }

    fn deleted(&self, stamp: Stamp) -> Self {
        Self { stamp, vnis: None }
    }

    fn networks<'r>(&'r self, route: &'r Route) -> Vec<(&'r str, u32)> {
        route.names().into_iter().zip(self.vnis.into_iter().flatten()).collect()
    }

    fn command(&self, route: &Route, current: Option<&Self::Value>, _: &Known) -> Option<String> {
        let verb = if self.vnis.is_some() { "add" } else { "delete" };
        (self.vnis.is_some() != current.is_some())
            .then(|| format!("overlay route {verb} {}", route.names().join(" ")))
    }
}

impl Editable for PublishedRecord {
    fn table(index: &Index) -> &Table<Self> {
        &index.published
    }

    fn restamped(&self, stamp: Stamp) -> Self {
        Self { stamp, to: self.to.clone() }
    }

    fn deleted(&self, stamp: Stamp) -> Self {
        Self { stamp, to: None }
    }

    fn networks<'r>(&'r self, _: &'r NodePort) -> Vec<(&'r str, u32)> {
        self.to.iter().map(|to| (to.service.network(), to.vni)).collect()
    }

    fn command(&self, at: &NodePort, current: Option<&Self::Value>, _: &Known) -> Option<String> {
        (self.value() != current && !self.value().or(current)?.managed)
            .then(|| command::port(*at, self.value(), current.is_some()))
    }
}

impl Editable for PolicyRecord {
    fn table(index: &Index) -> &Table<Self> {
        &index.policies
    }

    fn restamped(&self, stamp: Stamp) -> Self {
        let record = Self { network_count: stamp.count, stamp, ..self.clone() };
        if record.record().text().len() <= MAX_POLICY_BYTES {
            record
        } else {
            Self { network_count: 0, history: None, ..record }
        }
    }

    fn deleted(&self, stamp: Stamp) -> Self {
        Self { stamp, network_count: 0, policy: None, history: self.history.clone() }
    }

    fn networks<'r>(&'r self, _: &'r String) -> Vec<(&'r str, u32)> {
        self.policy.iter().map(|policy| (policy.text.network.as_str(), policy.vni)).collect()
    }

    fn command(&self, name: &String, current: Option<&Self::Value>, _: &Known) -> Option<String> {
        (self.value() != current && !is_managed(name))
            .then(|| command::policy(name, self.value().map(|stored| &stored.text)))
    }

    fn renamed(&self, name: &String, winner: &Self) -> Option<String> {
        self.displaced_to(name, winner)
    }
}

impl Editable for RevocationRecord {
    fn table(index: &Index) -> &Table<Self> {
        &index.revocations
    }

    fn restamped(&self, stamp: Stamp) -> Self {
        Self { stamp, revoked: self.revoked }
    }

    fn deleted(&self, stamp: Stamp) -> Self {
        Self { stamp, revoked: false }
    }

    fn networks<'r>(&'r self, _: &'r String) -> Vec<(&'r str, u32)> {
        Vec::new()
    }

    fn command(&self, node: &String, current: Option<&()>, _: &Known) -> Option<String> {
        let verb = if self.revoked { "revoke" } else { "restore" };
        (self.value() != current).then(|| format!("overlay key {verb} {node}"))
    }
}
