//! Services: a name's virtual addresses, and the endpoints that answer for them, its tasks.

mod port;
mod read;

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    ops::Bound::{Excluded, Included},
    str::FromStr,
};

use ipnet::IpNet;
use overlay_common::MacAddr;
use serde::{Deserialize, Serialize};

use super::{Cluster, Endpoint, EndpointId, check_name, derived_mac};

pub use self::port::InvalidPort;
pub(crate) use self::port::doubled;
pub(super) use self::read::read_all;

/// The most ports of a service.
pub(crate) const MOST_PORTS: usize = 64;
/// The most endpoints that a service names.
pub(crate) const MOST_TASKS: usize = 512;

/// The identity of a service, `NETWORK.NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ServiceId {
    network: String,
    name: String,
}

/// A text that is no service's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a service's ID has the form NETWORK.NAME; `overlay service list` shows them")]
pub struct InvalidServiceId;

impl ServiceId {
    /// The identity of the service of this name in this network; refused where either is no name.
    pub fn new(network: &str, name: &str) -> Result<Self, InvalidServiceId> {
        if check_name(network, false).is_err() || check_name(name, true).is_err() {
            return Err(InvalidServiceId);
        }
        Ok(Self { network: network.to_owned(), name: name.to_owned() })
    }

    /// The identity of a Kubernetes service, named as in DNS. The API server has checked the names.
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

/// Virtual addresses, and the endpoints that answer for them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    /// Its virtual addresses, at least one and at most one of each family.
    pub vips: Vec<IpAddr>,
    /// The ports it answers at; where there are none, all of them, each by the same port of a task.
    pub ports: Vec<ServicePort>,
    /// Its tasks by an address of each; one that no endpoint has is passed over until one has it.
    pub endpoints: Vec<IpAddr>,
    /// All endpoints of its network with this label are tasks of it, too.
    pub label: Option<String>,
    /// Ports that list their tasks one by one, in place of `ports`, `endpoints` and `label`.
    pub frontends: Vec<Frontend>,
}

/// A port of a virtual address with tasks of its own. They need not be endpoints: any address will do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frontend {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The virtual address and the port.
    pub at: SocketAddr,
    /// The tasks for this node and its containers.
    pub tasks: Vec<SocketAddr>,
    /// The tasks for guests, where they differ.
    pub guest_tasks: Option<Vec<SocketAddr>>,
    /// Seconds for which a client stays with its task; 0 for no affinity.
    pub affinity: u32,
    /// The port of every node that leads here.
    pub node_port: Option<u16>,
    /// Further addresses whose same port leads here, for all clients or for those of a subnet.
    pub external: Vec<(IpAddr, Option<IpNet>)>,
}

impl Service {
    /// Checks what it alone tells; the error is what is wrong and the remedy.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self.vips.as_slice() {
            [_] => {}
            [one, other] if one.is_ipv4() != other.is_ipv4() => {}
            [] => return Err("a service needs a virtual address; give one".to_owned()),
            _ => {
                return Err(
                    "a service has one virtual address of each family; leave the others out".to_owned()
                );
            }
        }
        if let Some(ServicePort { port, protocol, .. }) = doubled(&self.ports) {
            return Err(format!("port {port} of {protocol} is named twice; leave one out"));
        }
        if self.ports.iter().any(|port| port.port == 0 || port.target == 0) {
            return Err("there is no port 0; give one of 1 to 65535".to_owned());
        }
        if self.ports.len() > MOST_PORTS {
            return Err(format!(
                "a service has at most {MOST_PORTS} ports; leave all out to have every port"
            ));
        }
        if self.endpoints.len() > MOST_TASKS {
            return Err(format!(
                "a service names at most {MOST_TASKS} endpoints; give them a label, and the service that label"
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
    /// The port at the virtual address.
    pub port: u16,
    /// The port at a task.
    pub target: u16,
}

/// A transport protocol whose ports a service can name.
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

/// The MAC address that answers for a virtual address.
pub fn vip_mac(vip: IpAddr) -> MacAddr {
    // An address always has one.
    derived_mac(&[vip]).unwrap_or(MacAddr::ZERO)
}

impl Cluster {
    /// The endpoints that are tasks of a service, in the order of their identities.
    pub fn tasks(&self, id: &ServiceId, service: &Service) -> Vec<(&EndpointId, &Endpoint)> {
        let network = id.network();
        let mut tasks = Vec::new();
        for ip in &service.endpoints {
            tasks.extend(self.endpoint_at(network, *ip));
        }
        if let Some(label) = &service.label {
            tasks.extend(self.endpoints_of(network).filter(|(_, endpoint)| endpoint.labels.contains(label)));
        }
        tasks.sort_unstable_by_key(|(id, _)| *id);
        tasks.dedup_by_key(|(id, _)| *id);
        tasks
    }

    /// The endpoints of a network.
    pub fn endpoints_of(&self, network: &str) -> impl Iterator<Item = (&EndpointId, &Endpoint)> {
        let first = EndpointId::new(network, MacAddr::ZERO);
        let last = EndpointId::new(network, MacAddr::BROADCAST);
        self.endpoints.range((Included(first), Excluded(last)))
    }

    /// The endpoint of a network that has an address.
    pub fn endpoint_at(&self, network: &str, ip: IpAddr) -> Option<(&EndpointId, &Endpoint)> {
        // Nearly always its MAC address tells it.
        let id = EndpointId::new(network, vip_mac(ip));
        let told = self.endpoints.get_key_value(&id).filter(|(_, endpoint)| endpoint.ips.contains(&ip));
        told.or_else(|| self.endpoints_of(network).find(|(_, endpoint)| endpoint.ips.contains(&ip)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_read_as_it_is_written() {
        let id = ServiceId::new("blue", "web.1").expect("names");
        assert_eq!(id.to_string(), "blue.web.1");
        assert_eq!("blue.web.1".parse(), Ok(id));
        for bad in ["blue", "blue.", ".web", "bl ue.web", "blue.we b"] {
            assert_eq!(bad.parse::<ServiceId>(), Err(InvalidServiceId), "{bad}");
        }
    }
}
