//! The backends that follow a name. A stored service lists such a backend at the address that it had at first, and the
//! effective service at the address of the container that has the name now.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use overlay_util::words::{list, quoted};

use super::{BackendIdentity, Service, ServiceId, identity::NameHash};
use crate::cluster::{Cluster, Endpoint};

/// The names that some services follow in each network, and the endpoints that have or had those names.
#[derive(Debug)]
pub struct NamedBackends<'c>(BTreeMap<&'c str, BTreeMap<NameHash, Vec<&'c Endpoint>>>);

impl<'c> NamedBackends<'c> {
    /// The names that these services follow, without endpoints.
    pub fn of(services: impl IntoIterator<Item = (&'c ServiceId, &'c Service)>) -> Self {
        let mut networks = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (id, service) in services {
            for hash in service.followed() {
                networks.entry(id.network()).or_default().insert(hash, Vec::new());
            }
        }
        Self(networks)
    }

    /// Whether an endpoint has one of the names.
    pub fn concerns(&self, endpoint: &Endpoint) -> bool {
        let names = self.0.get(endpoint.network.as_str());
        names.is_some_and(|names| NameHash::all(endpoint).any(|hash| names.contains_key(&hash)))
    }

    /// Finds the endpoints.
    #[must_use]
    pub fn found_in(mut self, cluster: &'c Cluster) -> Self {
        for (network, names) in &mut self.0 {
            for (_, endpoint) in cluster.endpoints_of(network) {
                for hash in NameHash::all(endpoint).collect::<BTreeSet<_>>() {
                    names.entry(hash).and_modify(|holders| holders.push(endpoint));
                }
            }
        }
        self
    }

    /// The endpoints that may be a backend. A renamed container counts until another gets its name.
    fn candidates(&self, id: &ServiceId, backend: BackendIdentity) -> Vec<&'c Endpoint> {
        let holders = backend.followed().and_then(|hash| self.0.get(id.network())?.get(&hash));
        let (mut current, renamed): (Vec<&Endpoint>, Vec<&Endpoint>) =
            holders.into_iter().flatten().partition(|endpoint| backend.followed_name(endpoint).is_some());
        // A container of `docker compose run` belongs to the same workload, but is never ready.
        current.retain(|endpoint| {
            backend.is(endpoint.instance, endpoint.name.as_deref())
                || endpoint.identity.as_ref().is_none_or(|identity| !identity.unready)
        });
        if current.is_empty() { renamed } else { current }
    }

    /// The current address of a listed backend that follows a name. A second container with the name does not displace the
    /// first.
    pub fn address(&self, id: &ServiceId, service: &Service, listed: IpAddr) -> Option<IpAddr> {
        let candidates = self.candidates(id, *service.identities.get(&listed)?);
        candidates.into_iter().min_by_key(|endpoint| endpoint.instance)?.ips.first().copied()
    }

    /// A stored service with the current addresses of its backends.
    pub fn locate(&self, id: &ServiceId, stored: &Service) -> Service {
        let mut service = stored.clone();
        for (listed, backend) in &stored.identities {
            if let Some(ip) = self.address(id, stored, *listed)
                && service.identities.get(&ip) != Some(backend)
            {
                service.list(ip, Some(*backend));
            }
        }
        service
    }

    /// Describes each name of an effective service that an endpoint has without being a backend.
    pub fn ambiguities(&self, id: &ServiceId, service: &Service) -> Vec<String> {
        let describe = |(ip, backend): (&IpAddr, &BackendIdentity)| {
            let mut others = self.candidates(id, *backend);
            others.retain(|endpoint| !service.selects(endpoint));
            let name = quoted(&backend.followed_name(others.first()?)?);
            let others =
                list(others.iter().map(|other| format!("{} on node {}", other.id(), quoted(&other.node))));
            Some(format!(
                "service {id}: the name {name} is ambiguous, so its backend stays {ip}, without {others}"
            ))
        };
        service.identities.iter().filter_map(describe).collect()
    }
}

impl Service {
    fn followed(&self) -> impl Iterator<Item = NameHash> {
        self.identities.values().filter_map(|backend| backend.followed())
    }

    /// Whether a backend follows one of an endpoint's names.
    pub(in crate::cluster) fn follows_name_of(&self, endpoint: &Endpoint) -> bool {
        self.followed().next().is_some()
            && NameHash::all(endpoint).any(|hash| self.followed().any(|followed| followed == hash))
    }

    /// Lists a backend at an address. If the address stood for another name, that name gets a placeholder in 0.0.0.0/8, which
    /// no endpoint has.
    pub(super) fn list(&mut self, ip: IpAddr, backend: Option<BackendIdentity>) {
        if let Some(name) = backend.and_then(BackendIdentity::followed) {
            for (earlier, _) in self.identities.extract_if(.., |_, other| other.followed() == Some(name)) {
                self.endpoints.retain(|other| *other != earlier);
            }
        }
        let mut placeholders = (1..=u32::MAX).map(|number| IpAddr::from(Ipv4Addr::from_bits(number)));
        if let Some(displaced) = self.identities.remove(&ip).filter(|other| other.follows_name())
            && let Some(placeholder) = placeholders.find(|free| !self.identities.contains_key(free))
        {
            self.identities.insert(placeholder, displaced);
            self.endpoints.push(placeholder);
        }
        self.endpoints.retain(|other| *other != ip);
        self.endpoints.push(ip);
        self.identities.extend(backend.map(|backend| (ip, backend)));
    }
}
