//! Services: VIPs and their backends.

mod edit;
mod identity;
mod named;
mod port;
mod read;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    ops::Bound::{Excluded, Included},
    str::FromStr,
};

use ipnet::IpNet;
use overlay_common::MacAddr;
use serde::{Deserialize, Serialize};

use super::{Cluster, Endpoint, EndpointId, check_name, derived_mac, policy::Selector};

pub(crate) use self::port::find_duplicate;
pub(super) use self::read::read_all;
pub use self::{
    edit::{NamedEdit, ServiceEdit},
    identity::BackendIdentity,
    named::NamedBackends,
    port::InvalidPort,
};

/// Maximum number of ports per service.
pub const MAX_PORTS: usize = 64;
/// Maximum number of endpoints that a service lists explicitly.
pub const MAX_BACKENDS: usize = 512;
/// Maximum number of selectors per service.
pub const MAX_SELECTORS: usize = 8;

/// A service's ID, `NETWORK.NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ServiceId {
    network: String,
    name: String,
}

/// A malformed service ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a service's ID has the form NETWORK.NAME; `overlay service list` shows them")]
pub struct InvalidServiceId;

impl ServiceId {
    /// Builds an ID. Fails if either name is invalid.
    pub fn new(network: &str, name: &str) -> Result<Self, InvalidServiceId> {
        if check_name(network, false).is_err() || check_name(name, true).is_err() {
            return Err(InvalidServiceId);
        }
        Ok(Self { network: network.to_owned(), name: name.to_owned() })
    }

    /// The ID of a Kubernetes Service, named as in DNS. The API server has already validated the names.
    pub fn namespaced(network: &str, namespace: &str, name: &str) -> Self {
        Self { network: network.to_owned(), name: format!("{name}.{namespace}") }
    }

    /// The name of the network.
    pub fn network(&self) -> &str {
        &self.network
    }

    /// The name of the service.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for ServiceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.network, self.name)
    }
}

impl FromStr for ServiceId {
    type Err = InvalidServiceId;

    fn from_str(text: &str) -> Result<Self, InvalidServiceId> {
        let (network, name) = text.split_once('.').ok_or(InvalidServiceId)?;
        Self::new(network, name)
    }
}

impl TryFrom<String> for ServiceId {
    type Error = InvalidServiceId;

    fn try_from(text: String) -> Result<Self, InvalidServiceId> {
        text.parse()
    }
}

impl From<ServiceId> for String {
    fn from(id: ServiceId) -> Self {
        id.to_string()
    }
}

/// A service: VIPs and their backends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    /// Its VIPs: at least one, and at most one per family.
    pub vips: Vec<IpAddr>,
    /// Its ports. If empty, every port forwards to the same port on a backend.
    pub ports: Vec<ServicePort>,
    /// Its backends, each by one of its addresses. An address is ignored while no endpoint has it.
    pub endpoints: Vec<IpAddr>,
    /// The endpoints that these addresses stand for. Any endpoint matches an address without an entry.
    pub identities: BTreeMap<IpAddr, BackendIdentity>,
    /// Endpoints in its network with this label are backends too.
    pub label: Option<String>,
    /// The ready endpoints in its network that any of these selects are backends too.
    pub selectors: Vec<Selector>,
    /// Whether it exists only for the ports that containers publish by a label.
    pub managed: bool,
    /// Frontends with explicit backends, used instead of `ports`, `endpoints` and `label`.
    pub frontends: Vec<Frontend>,
    /// Whether the clients of those frontends' node ports and external IPs get the address of the node.
    pub masquerades: bool,
}

/// A VIP and port with its own backends, which can be any addresses and need not be endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frontend {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The VIP and port.
    pub vip: SocketAddr,
    /// The backends for clients of the VIP itself.
    pub internal: Backends,
    /// The backends for external clients of the node port and the external IPs, if different.
    pub external: Option<Backends>,
    /// The backends for this node and its pods as clients of those, if external clients have others.
    pub from_node: Option<Backends>,
    /// The addresses at which pods reach `from_node` without passing the host, and so keep their source address.
    pub direct: Vec<SocketAddr>,
    /// Session affinity timeout in seconds; 0 disables affinity.
    pub affinity: u32,
    /// The node port that forwards to this frontend.
    pub node_port: Option<u16>,
    /// External IPs that forward the same port to this frontend, each optionally restricted to a source range.
    pub external_ips: Vec<(IpAddr, Option<IpNet>)>,
}

/// The backends of a frontend for one kind of client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backends {
    /// Those that get new flows, sorted.
    pub active: Vec<SocketAddr>,
    /// The other serving backends, which keep their flows.
    pub draining: BTreeSet<SocketAddr>,
    /// Whether clients time out instead of being refused, because only the traffic policy leaves `active` empty.
    pub drops: bool,
}

impl Service {
    /// The addresses of its frontends that other services may use too.
    pub fn shared_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.frontends.iter().flat_map(|frontend| &frontend.direct).map(SocketAddr::ip)
    }

    /// Validates the service on its own. The error message includes the remedy.
    pub fn check(&self) -> Result<(), String> {
        match self.vips.as_slice() {
            [_] => {}
            [one, other] if one.is_ipv4() != other.is_ipv4() => {}
            [] => return Err("a service needs a VIP; give one".to_owned()),
            _ => {
                return Err("a service has at most one VIP per IP family; remove the others".to_owned());
            }
        }
        if let Some(ServicePort { port, protocol, .. }) = find_duplicate(&self.ports) {
            return Err(format!("port {port} of {protocol} is listed twice; remove one"));
        }
        if self.ports.iter().any(|port| port.port == 0 || port.target == 0) {
            return Err("port 0 is invalid; use a port from 1 to 65535".to_owned());
        }
        if self.ports.len() > MAX_PORTS {
            return Err(format!(
                "a service has at most {MAX_PORTS} ports; omit the ports to forward all of them"
            ));
        }
        if self.endpoints.len() > MAX_BACKENDS {
            return Err(format!(
                "a service can list at most {MAX_BACKENDS} endpoints; select them by a label instead"
            ));
        }
        if self.selectors.len() > MAX_SELECTORS {
            return Err(format!(
                "a service has at most {MAX_SELECTORS} selectors; give the backends one label instead"
            ));
        }
        self.label.as_deref().map_or(Ok(()), |label| check_name(label, true))
    }
}

/// A port of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ServicePort {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port on the VIP.
    pub port: u16,
    /// The port on the backends.
    pub target: u16,
}

/// The transport protocol of a service port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

/// The label of a Swarm task that has failed its health check, and so gets no new connections.
pub const UNHEALTHY_LABEL: &str = "overlay.unhealthy";

/// The MAC address of a VIP.
pub fn vip_mac(vip: IpAddr) -> MacAddr {
    // Deriving fails only for an empty list.
    derived_mac(&[vip]).unwrap_or(MacAddr::ZERO)
}

impl Cluster {
    /// The endpoints that are backends of a service, sorted by ID.
    pub fn backends(&self, id: &ServiceId, service: &Service) -> Vec<(&EndpointId, &Endpoint)> {
        let network = id.network();
        let serves = |(_, endpoint): &(&EndpointId, &Endpoint)| {
            let is_ready = endpoint.identity.as_ref().is_none_or(|identity| !identity.unready);
            service.includes(endpoint, is_ready)
                && endpoint.labels.iter().all(|label| label != UNHEALTHY_LABEL)
        };
        // A list of addresses needs no walk through the network.
        let mut backends: Vec<_> = if service.label.is_none() && service.selectors.is_empty() {
            service.endpoints.iter().filter_map(|ip| self.endpoint_at(network, *ip)).filter(serves).collect()
        } else {
            self.endpoints_of(network).filter(serves).collect()
        };
        backends.sort_unstable_by_key(|(id, _)| *id);
        backends.dedup_by_key(|(id, _)| *id);
        backends
    }

    /// The endpoints of a network.
    pub fn endpoints_of(&self, network: &str) -> impl Iterator<Item = (&EndpointId, &Endpoint)> {
        let first = EndpointId::new(network, MacAddr::ZERO);
        let last = EndpointId::new(network, MacAddr::BROADCAST);
        self.endpoints.range((Included(first), Excluded(last)))
    }

    /// The endpoint with this address in a network.
    pub fn endpoint_at(&self, network: &str, ip: IpAddr) -> Option<(&EndpointId, &Endpoint)> {
        // Try the derived MAC address first, which almost always matches.
        let id = EndpointId::new(network, vip_mac(ip));
        let derived = self.endpoints.get_key_value(&id).filter(|(_, endpoint)| endpoint.ips.contains(&ip));
        derived.or_else(|| self.endpoints_of(network).find(|(_, endpoint)| endpoint.ips.contains(&ip)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_round_trips() {
        let id = ServiceId::new("blue", "web.1").expect("names");
        assert_eq!(id.to_string(), "blue.web.1");
        assert_eq!("blue.web.1".parse(), Ok(id));
        for bad in ["blue", "blue.", ".web", "bl ue.web", "blue.we b"] {
            assert_eq!(bad.parse::<ServiceId>(), Err(InvalidServiceId), "{bad}");
        }
    }
}
