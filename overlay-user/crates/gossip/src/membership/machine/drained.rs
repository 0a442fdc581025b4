//! Records on each local endpoint the services of which it has been a backend, and its former names. So it keeps their
//! restrictions when it is removed from a service or renamed, or the service is deleted.

use std::{
    cell::LazyCell,
    collections::{BTreeSet, HashSet},
};

use overlay_model::cluster::policy::Selector;

use super::Machine;
use crate::membership::record::{Key, Record};

impl Machine {
    /// Updates `EndpointRecord::backend_of` and `former_names`. They list only what a policy names or a service follows.
    pub(super) fn record_backends(&mut self) {
        let version = self.known.index().version();
        let is_outdated = self.named.0 != version;
        if is_outdated {
            self.named = (version, self.find_named());
        }
        let named = &self.named.1;
        if named.is_empty() && !is_outdated {
            return;
        }
        let is_named = |service: &str| named.contains(&Selector::Service(service.to_owned()));
        // A Swarm task has the name of its service for life.
        let is_users = |id| self.latest_service(id).is_some_and(|latest| latest.rev == 0);
        let services: Vec<_> =
            self.services().filter(|(id, _)| is_named(id.name()) && is_users(id)).collect();
        let changed = |(key, record): (&Key, &Record)| {
            let (Key::Endpoint(id), Record::Endpoint(record)) = (key, record) else { return None };
            // Only an endpoint in the network of such a service is converted.
            let endpoint = LazyCell::new(|| record.to_endpoint(id, &self.name));
            let current = services
                .iter()
                .filter(|(of, service)| of.network() == id.network() && service.restricts(&endpoint));
            let former = record.backend_of.iter().map(String::as_str).filter(|name| is_named(name));
            let services: BTreeSet<&str> = current.map(|(of, _)| of.name()).chain(former).collect();
            let mut names = record.former_names.clone();
            names.retain(|name| {
                named.contains(&Selector::Endpoint(name.clone())) || self.is_followed(id.network(), name)
            });
            (!services.iter().eq(&record.backend_of) || names != record.former_names)
                .then(|| (id.clone(), services.into_iter().map(str::to_owned).collect(), names))
        };
        for (id, services, names) in self.own().filter_map(changed).collect::<Vec<_>>() {
            let _it_exists = self.update_endpoint(&id, |record| {
                (record.backend_of, record.former_names) = (services, names);
                Ok(())
            });
        }
    }

    /// The selectors of all policies.
    pub(super) fn find_named(&self) -> HashSet<Selector> {
        let mut named = HashSet::new();
        for policy in self.policies().filter_map(|(_, stored)| stored.parse().ok()) {
            named.extend(policy.selectors().cloned());
        }
        named
    }
}
