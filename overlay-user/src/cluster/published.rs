//! Published ports: ports of every node that lead to a service.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fmt,
    str::FromStr,
};

use super::{
    Cluster, InvalidPort, Network, Protocol, Service, ServiceId, ServicePort, endpoint::known, name,
};
use crate::util::{
    document::{DocumentError, Table},
    words::{list, quoted},
};

/// The label by which a service of a swarm asks for ports of the nodes.
pub const PUBLISH_LABEL: &str = "overlay.publish";
/// The most ports that a service is published by.
const MOST_PORTS: usize = 64;

/// A port of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodePort {
    /// Its number.
    pub port: u16,
    /// The transport protocol, TCP or UDP.
    pub protocol: Protocol,
}

/// Where a port of the nodes leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The service.
    pub service: ServiceId,
    /// The port at its virtual addresses.
    pub port: u16,
    /// Whether a label of the service asks for it, and not a person.
    pub managed: bool,
}

/// Why a port cannot lead to a service: what is wrong, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{what}; {remedy}")]
pub struct Unpublishable {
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

    /// Reads `8080`, which is TCP's, and `8080/tcp` or `53/udp`.
    fn from_str(text: &str) -> Result<Self, InvalidPort> {
        let read: ServicePort = text.parse()?;
        if text.contains(':') {
            return Err(InvalidPort::new(format!(
                "{} is no port; write it like 8080 or 53/udp",
                quoted(text)
            )));
        }
        Self::of(read)
    }
}

impl NodePort {
    /// The port of the nodes that is before the colon.
    pub fn of(port: ServicePort) -> Result<Self, InvalidPort> {
        match port.protocol {
            Protocol::Tcp | Protocol::Udp => Ok(Self { port: port.port, protocol: port.protocol }),
            Protocol::Sctp => {
                Err(InvalidPort::new("ports of tcp and udp can be published, none of sctp".to_owned()))
            }
        }
    }
}

/// Checks that guests can reach a service at a port of its virtual addresses.
pub fn check_published(
    network: &Network,
    (id, service): (&ServiceId, &Service),
    protocol: Protocol,
    port: u16,
) -> Result<(), Unpublishable> {
    let refused = |what: String, remedy: String| Err(Unpublishable { what, remedy });
    if network.internal {
        return refused(
            format!("network {} of service {id} is internal", quoted(&network.name)),
            "publish a service of another network".to_owned(),
        );
    }
    if !service.vips.iter().any(|vip| network.answers_outside(vip.is_ipv4())) {
        return refused(
            format!(
                "network {} of service {id} has no gateway by which it would answer",
                quoted(&network.name)
            ),
            "give it one: `gateways` in the cluster file, --gateway where it is created".to_owned(),
        );
    }
    let mut ports = service.ports.iter();
    if service.ports.is_empty() || ports.any(|one| (one.protocol, one.port) == (protocol, port)) {
        return Ok(());
    }
    refused(
        format!("service {id} does not answer at port {port} of {protocol}"),
        format!("it does at {}", list(&service.ports)),
    )
}

impl Network {
    /// Whether its containers answer who is outside, over a family: by a gateway.
    pub fn answers_outside(&self, is_v4: bool) -> bool {
        self.gateway_mac().is_some() && self.gateways.iter().any(|gateway| gateway.is_ipv4() == is_v4)
    }
}

impl Cluster {
    /// Whether ports of the nodes lead into a network.
    pub fn is_published(&self, network: &str) -> bool {
        self.blocks.contains_key(network)
            || self.published.values().any(|published| published.service.network() == network)
    }

    /// Whether each node has an endpoint of its own in a network.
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
        let network = known(&table.required("network", "\"blue\"")?, networks, "network")?;
        let name = name::read(&table.required("name", "\"web\"")?, true)?;
        let found = ServiceId::new(&network.name, &name).ok().and_then(|id| services.get_key_value(&id));
        let Some((id, service)) = found else { continue };
        for item in value.at_most(MOST_PORTS, "published ports of a service")? {
            let port: ServicePort =
                item.string()?.parse().map_err(|error: InvalidPort| item.error(&error.to_string()))?;
            let at = NodePort::of(port).map_err(|error| item.error(&error.to_string()))?;
            check_published(network, (id, service), port.protocol, port.target)
                .map_err(|error| item.error(&error.to_string()))?;
            match published.entry(at) {
                Entry::Vacant(free) => {
                    free.insert(Published { service: id.clone(), port: port.target, managed: false });
                }
                Entry::Occupied(taken) => {
                    let Published { service, .. } = taken.get();
                    return Err(
                        item.error(&format!("port {at} leads to service {service} already; choose another"))
                    );
                }
            }
        }
    }
    Ok(published)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_read_as_it_is_written() {
        for (text, shown) in [("8080", "8080/tcp"), ("8080/tcp", "8080/tcp"), ("53/udp", "53/udp")] {
            let port: NodePort = text.parse().expect("a port");
            assert_eq!(port.to_string(), shown);
        }
        for bad in ["", "0", "80:80", "80/sctp", "80/icmp", "http"] {
            assert!(bad.parse::<NodePort>().is_err(), "{bad}");
        }
    }
}
