//! Published ports, which forward from every node to a service.

mod range;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fmt,
    str::FromStr,
};

use ipnet::IpNet;
use overlay_common::Vni;
use overlay_util::{
    document::{DocumentError, Table, Value},
    words::{list, quoted},
};
use serde::{Deserialize, Serialize};

pub use self::range::PublishedRange;
use super::{
    Cluster, InvalidPort, Network, Protocol, Service, ServiceId, ServicePort, endpoint::lookup, name,
};

/// The label with which a Swarm service requests published ports.
pub const PUBLISH_LABEL: &str = "overlay.publish";
/// Maximum number of ports and ranges in the `publish` of a service.
pub(super) const MAX_PORTS: usize = 64;

/// A port on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodePort {
    /// Its number.
    pub port: u16,
    /// The transport protocol, TCP or UDP.
    pub protocol: Protocol,
}

/// The target of a published port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The service.
    pub service: ServiceId,
    /// The port on the service's VIPs.
    pub port: u16,
    /// Whether it comes from a service label rather than from a user's request.
    pub managed: bool,
    /// If it takes the place of the same port in Docker's routing mesh: the VNI of the ingress network.
    pub mesh_vni: Option<Vni>,
    /// The subnets of the tasks' networks of other drivers. Clients in them are masqueraded.
    pub foreign_subnets: Vec<IpNet>,
}

impl Published {
    /// Whether it takes the place of the same port in Docker's routing mesh.
    pub const fn is_mesh(&self) -> bool {
        self.mesh_vni.is_some()
    }
}

/// Why a port cannot be published, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{what}; {remedy}")]
pub struct PublishError {
    /// What is wrong.
    pub what: String,
    /// The remedy.
    pub remedy: String,
}

impl fmt::Display for NodePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.port, self.protocol)
    }
}

impl FromStr for NodePort {
    type Err = InvalidPort;

    /// Parses `8080` (TCP), `8080/tcp` or `53/udp`.
    fn from_str(text: &str) -> Result<Self, InvalidPort> {
        let single: ServicePort = text.parse()?;
        PublishedRange::parse_node_ports(text)?;
        Self::of(single)
    }
}

impl NodePort {
    /// The node port of a `PORT:TARGET` pair.
    pub fn of(port: ServicePort) -> Result<Self, InvalidPort> {
        match port.protocol {
            Protocol::Tcp | Protocol::Udp => Ok(Self { port: port.port, protocol: port.protocol }),
            Protocol::Sctp => {
                Err(InvalidPort::new("only tcp and udp ports can be published, not sctp".to_owned()))
            }
        }
    }
}

/// Checks that external clients can reach a service on this port of its VIPs.
pub fn check_published(
    network: &Network,
    (id, service): (&ServiceId, &Service),
    protocol: Protocol,
    port: u16,
) -> Result<(), PublishError> {
    let refused = |what: String, remedy: String| Err(PublishError { what, remedy });
    if network.internal {
        return refused(
            format!("network {} of service {id} is internal", quoted(&network.name)),
            "publish a service of another network".to_owned(),
        );
    }
    if !service.vips.iter().any(|vip| network.has_return_path(vip.is_ipv4())) {
        return refused(
            format!(
                "network {} of service {id} has no gateway for replies to external clients",
                quoted(&network.name)
            ),
            "set `gateways` in the cluster file, or create the network with --gateway".to_owned(),
        );
    }
    let mut ports = service.ports.iter();
    if service.ports.is_empty() || ports.any(|one| (one.protocol, one.port) == (protocol, port)) {
        return Ok(());
    }
    refused(
        format!("service {id} has no port {port}/{protocol}"),
        format!("use one of its ports: {}", list(&service.ports)),
    )
}

impl Network {
    /// Whether the network has a gateway of this family, which replies to external clients need.
    pub fn has_return_path(&self, is_v4: bool) -> bool {
        self.gateway_mac().is_some() && self.gateways.iter().any(|gateway| gateway.is_ipv4() == is_v4)
    }
}

impl Cluster {
    /// Whether any published port forwards into the network.
    pub fn is_published(&self, network: &str) -> bool {
        self.pod_cidrs.contains_key(network)
            || self.published.values().any(|published| published.service.network() == network)
    }

    /// Whether a service's published ports keep their numbers on the way to its VIPs, and become the targets only at the
    /// backends. The host's firewall then sees the same ports as with Docker's routing mesh.
    pub fn keeps_published_ports(&self, id: &ServiceId) -> bool {
        self.networks.get(id.network()).is_some_and(|network| network.publish)
            && self.services.get(id).is_some_and(|service| service.ports.is_empty())
    }

    /// The port on a service's VIPs that a published port forwards to.
    pub fn vip_port(&self, at: NodePort, to: &Published) -> u16 {
        if self.keeps_published_ports(&to.service) { at.port } else { to.port }
    }

    /// Whether each node has a host endpoint in the network.
    pub fn has_hosts(&self, network: &Network) -> bool {
        network.host || network.egress || self.is_published(&network.name)
    }
}

/// Reads the `publish` of every `[[service]]`.
pub(super) fn read_all(
    root: &Table<'_>,
    networks: &BTreeMap<String, Network>,
    services: &BTreeMap<ServiceId, Service>,
) -> Result<BTreeMap<NodePort, Published>, DocumentError> {
    let mut published = BTreeMap::new();
    for table in root.tables("service")? {
        let Some(value) = table.get("publish") else { continue };
        let network = lookup(&table.required("network", "\"blue\"")?, networks, "network")?;
        let name = name::read(&table.required("name", "\"web\"")?, true)?;
        let found = ServiceId::new(&network.name, &name).ok().and_then(|id| services.get_key_value(&id));
        let Some((id, service)) = found else { continue };
        for item in value.at_most(MAX_PORTS, "published ports of a service")? {
            for port in read_range(&item)?.ports() {
                let at = NodePort::of(port).map_err(|error| item.error(&error.to_string()))?;
                check_published(network, (id, service), port.protocol, port.target)
                    .map_err(|error| item.error(&error.to_string()))?;
                match published.entry(at) {
                    Entry::Vacant(free) => {
                        free.insert(Published {
                            service: id.clone(),
                            port: port.target,
                            managed: false,
                            mesh_vni: None,
                            foreign_subnets: Vec::new(),
                        });
                    }
                    Entry::Occupied(taken) => {
                        let Published { service, .. } = taken.get();
                        return Err(item.error(&format!(
                            "port {at} is already published for service {service}; choose another"
                        )));
                    }
                }
            }
        }
    }
    Ok(published)
}

fn read_range(item: &Value<'_>) -> Result<PublishedRange, DocumentError> {
    if item.is_integer() {
        return ServicePort::read(item).map(PublishedRange::from);
    }
    item.string()?.parse().map_err(|error: InvalidPort| item.error(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_round_trips() {
        for (text, shown) in [("8080", "8080/tcp"), ("8080/tcp", "8080/tcp"), ("53/udp", "53/udp")] {
            let port: NodePort = text.parse().expect("a port");
            assert_eq!(port.to_string(), shown);
        }
        for bad in ["", "0", "80:80", "80/sctp", "80/icmp", "http"] {
            assert!(bad.parse::<NodePort>().is_err(), "{bad}");
        }
    }
}
