//! The frontends of a node: every port at which it forwards connections to a container or a service.
//!
//! The nftables rules, the programs' map and the reserved sockets are all derived from these.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;

use super::{Cluster, EndpointId, EndpointPort, Frontend, NodePort, Protocol, Published, ServiceId};

/// Where a port is open on loopback. Debian and Ubuntu resolve the hostname to the second. Other addresses
/// stay with their listeners, such as systemd-resolved. IPv6 has no `route_localnet`.
const LOOPBACK: [Ipv4Addr; 2] = [Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 1, 1)];

/// A port of a node, and its target.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeFrontend {
    /// Who has asked for it.
    pub kind: FrontendKind,
    /// The port.
    pub at: NodePort,
    /// The target.
    pub to: Destination,
    /// Its DNAT rules.
    pub translations: Vec<Translation>,
    /// Whether all addresses include loopback.
    pub includes_loopback: bool,
}

/// The origin of a frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FrontendKind {
    /// A port of one container, on its host.
    HostPort,
    /// A port of a service, on every node.
    Published,
    /// Likewise, in place of Docker's routing mesh.
    Mesh,
    /// The node port and the external addresses of a Kubernetes Service.
    NodePort,
}

/// The target of a frontend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// A container.
    Endpoint(EndpointId),
    /// The VIPs of a service.
    Service(ServiceId),
}

impl Destination {
    /// The name of its network.
    pub fn network(&self) -> &str {
        match self {
            Self::Endpoint(id) => id.network(),
            Self::Service(id) => id.network(),
        }
    }
}

/// A DNAT rule from a host port to a container or service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Translation {
    /// The transport protocol.
    pub protocol: Protocol,
    /// A host address or a Service's external IP; `None` for every host address except loopback.
    pub address: Option<IpAddr>,
    /// The host port.
    pub port: u16,
    /// The target address and port.
    pub to: SocketAddr,
    /// The source range that the rule applies to; `None` for all clients.
    pub from: Option<IpNet>,
}

impl Translation {
    /// Whether only the host itself can reach the port.
    pub fn is_loopback(&self) -> bool {
        self.address.is_some_and(|address| address.is_loopback())
    }

    /// The host's port.
    #[doc(hidden)]
    pub const fn at(&self) -> NodePort {
        NodePort { port: self.port, protocol: self.protocol }
    }

    /// Whether the rule applies to an address of the host.
    #[doc(hidden)]
    pub fn is_open_at(&self, ip: IpAddr) -> bool {
        ip.is_ipv4() == self.to.is_ipv4() && self.address.is_none_or(|only| only == ip)
    }
}

impl NodeFrontend {
    /// A host port of the endpoint with these addresses.
    pub fn host_port(port: EndpointPort, id: &EndpointId, ips: &[IpAddr]) -> Self {
        Self {
            kind: FrontendKind::HostPort,
            at: NodePort { port: port.port, protocol: port.protocol },
            to: Destination::Endpoint(id.clone()),
            translations: port.translations(ips).collect(),
            includes_loopback: false,
        }
    }

    /// The further rules that open it on loopback.
    pub fn loopback_translations(&self) -> impl Iterator<Item = Translation> {
        let is_open =
            |rule: &&Translation| self.includes_loopback && rule.to.is_ipv4() && rule.address.is_none();
        let rules = self.translations.iter().filter(is_open);
        rules.flat_map(|rule| LOOPBACK.map(|ip| Translation { address: Some(ip.into()), ..*rule }))
    }
}

impl EndpointPort {
    /// Its DNAT rules: one for each address family that both it and the endpoint have.
    pub fn translations(self, ips: &[IpAddr]) -> impl Iterator<Item = Translation> {
        let (protocol, address, port) = (self.protocol, self.bound_address(), self.port);
        self.targets(ips).map(move |to| Translation { protocol, address, port, to, from: None })
    }
}

impl Frontend {
    /// The rules that forward its node port and its external IPs.
    pub(crate) fn translations(&self, to: SocketAddr) -> impl Iterator<Item = Translation> {
        let (protocol, port) = (self.protocol, self.vip.port());
        let node_port =
            self.node_port.map(|port| Translation { protocol, address: None, port, to, from: None });
        let external = move |&(ip, from)| Translation { protocol, address: Some(ip), port, to, from };
        node_port.into_iter().chain(self.external_ips.iter().map(external))
    }
}

impl Cluster {
    /// The frontend of an endpoint's host port. `is_attachment`: a CNI or netavark runtime has asked for it.
    ///
    /// It includes loopback, as in the networks that ours replace: Docker's with the option `publish`, and those of Podman and
    /// containerd. Podman listens on the port itself, so a connection would hang otherwise.
    pub fn host_port_frontend(
        &self,
        id: &EndpointId,
        port: EndpointPort,
        is_attachment: bool,
    ) -> Option<NodeFrontend> {
        let includes_loopback = self.networks.get(id.network())?.publish
            || is_attachment && !self.pod_cidrs.contains_key(id.network());
        Some(NodeFrontend {
            includes_loopback,
            ..NodeFrontend::host_port(port, id, &self.endpoints.get(id)?.ips)
        })
    }

    /// The frontend of a published port. `None` if no VIP of the service can reply to external clients.
    pub fn published_frontend(&self, at: NodePort, to: &Published) -> Option<NodeFrontend> {
        let network = self.networks.get(to.service.network())?;
        let vips = &self.services.get(&to.service)?.vips;
        let translations = vips.iter().filter(|vip| network.has_return_path(vip.is_ipv4())).map(|vip| {
            let to = SocketAddr::new(*vip, self.vip_port(at, to));
            Translation { protocol: at.protocol, address: None, port: at.port, to, from: None }
        });
        let translations: Vec<Translation> = translations.collect();
        (!translations.is_empty()).then(|| NodeFrontend {
            kind: if to.is_mesh() { FrontendKind::Mesh } else { FrontendKind::Published },
            at,
            to: Destination::Service(to.service.clone()),
            translations,
            includes_loopback: to.is_mesh() || network.forwarding,
        })
    }

    /// The frontends of all published ports, in ascending order.
    pub fn published_frontends(&self) -> impl Iterator<Item = NodeFrontend> {
        self.published.iter().filter_map(|(at, to)| self.published_frontend(*at, to))
    }

    /// All frontends of the node with these host ports. A container got its port while no service had it, so it comes first.
    pub fn frontends(&self, host_ports: impl Iterator<Item = NodeFrontend>) -> Vec<NodeFrontend> {
        let node_ports = self.services.iter().flat_map(|(id, service)| {
            service.frontends.iter().filter_map(move |frontend| {
                let translations: Vec<_> = frontend.translations(frontend.vip).collect();
                let at = NodePort { port: translations.first()?.port, protocol: frontend.protocol };
                let to = Destination::Service(id.clone());
                Some(NodeFrontend {
                    kind: FrontendKind::NodePort,
                    at,
                    to,
                    translations,
                    includes_loopback: false,
                })
            })
        });
        host_ports.chain(self.published_frontends()).chain(node_ports).collect()
    }
}
