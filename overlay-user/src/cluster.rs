//! The cluster as everybody sees it: nodes, networks and the endpoint table.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use arcstr::ArcStr;
use ipnet::IpNet;
use overlay_common::{MacAddr, Vni};
use serde::{Deserialize, Serialize};

use crate::{
    util::document::{Document, DocumentError},
    wireguard::NodeKey,
};

mod address;
mod block;
mod endpoint;
mod file;
mod host;
mod id;
mod name;
mod network;
mod node;
mod parts;
mod pod_block;
mod published;
mod route;
#[cfg(test)]
pub(crate) mod sample;
mod service;
mod taken;
#[cfg(test)]
mod tests;
mod unique;
mod vteps;
mod wanted;
mod ways;

#[cfg(test)]
pub(crate) use self::service::{MOST_PORTS, MOST_TASKS};
pub(crate) use self::{
    address::not_unicast,
    endpoint::{MOST_LABELS, derived_mac},
    name::check_name,
    network::read_mtu,
    node::{read_vtep, read_vteps},
};
pub use self::{
    block::{endpoint_block, network_block, publish_line, routes_line, service_block},
    file::{FILE_LIMIT, FileChange, FileSource, SourceError},
    host::host_name,
    id::{EndpointId, InvalidEndpointId},
    pod_block::{InvalidBlock, PodBlock, PodBlocks},
    published::{NodePort, PUBLISH_LABEL, Published, Unpublishable, check_published},
    route::{InvalidRoute, Joined, Route, Unjoinable},
    service::{Frontend, InvalidPort, InvalidServiceId, Protocol, Service, ServiceId, ServicePort, vip_mac},
    vteps::Vteps,
    wanted::{InvalidAddress, Wanted},
};

/// Endpoints that changed, each as it is now; none where it is gone.
pub type EndpointChanges = BTreeMap<EndpointId, Option<Endpoint>>;
/// Services that changed, each as it is now; none where it is gone.
pub type ServiceChanges = BTreeMap<ServiceId, Option<Service>>;

/// What a cluster.toml may say.
const KEYS: [&str; 5] = ["encrypted", "node", "network", "endpoint", "service"];

/// The whole cluster, valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The nodes by name.
    pub nodes: BTreeMap<String, Node>,
    /// The networks by name.
    pub networks: BTreeMap<String, Network>,
    /// Which networks are joined. Others are not.
    pub routes: BTreeSet<Route>,
    /// The endpoints of all nodes.
    pub endpoints: BTreeMap<EndpointId, Endpoint>,
    /// The services of all networks.
    pub services: BTreeMap<ServiceId, Service>,
    /// Ports of every node, and the services that they lead to.
    pub published: BTreeMap<NodePort, Published>,
    /// The networks in which each node has a block of addresses. Such a network's subnets are this node's block, and of
    /// other nodes it has the hosts' endpoints only.
    pub blocks: BTreeMap<String, PodBlocks>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its addresses on the underlay.
    pub vteps: Vteps,
    /// What runs there.
    pub kind: NodeKind,
    /// By what its frames of encrypted networks are known: the key that it sends by, and another while those of the cluster are
    /// replaced.
    pub keys: Vec<NodeKey>,
    /// Whether its keys were revoked, so that none of them is here.
    pub revoked: bool,
}

/// What runs on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeKind {
    /// The agent.
    #[default]
    Agent,
    /// A plain VXLAN device that is not ours.
    External,
}

/// One isolated L2 segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// Its name.
    pub name: String,
    /// Its VNI.
    pub vni: Vni,
    /// The subnets its endpoints have addresses in; no two overlap.
    pub subnets: Vec<IpNet>,
    /// The addresses of its gateway, which no endpoint may have.
    pub gateways: Vec<IpAddr>,
    /// The MTU of its endpoints, where the underlay allows it.
    pub mtu: Option<u16>,
    /// Whether its frames may cross the underlay only encrypted.
    pub encrypted: bool,
    /// Whether frames for unknown MAC addresses are flooded.
    pub flood: bool,
    /// Whether multicast is forwarded.
    pub multicast: bool,
    /// Whether the hosts reach its endpoints.
    pub host: bool,
    /// Whether its endpoints reach what is outside the overlay.
    pub egress: bool,
    /// Whether each node is its gateway for its own containers; else the gateway's addresses are only kept free.
    pub routed: bool,
    /// Whether it has no gateway on purpose.
    pub internal: bool,
    /// What people call it, where its name is an identifier of Docker's.
    pub label: Option<String>,
}

/// A container's interface and where it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// The name of its network, which many have in common.
    pub network: ArcStr,
    /// The name of its node.
    pub node: ArcStr,
    /// Its addresses, at least one.
    pub ips: Vec<IpAddr>,
    /// Its MAC address.
    pub mac: MacAddr,
    /// A name to choose it by.
    pub name: Option<String>,
    /// The service that its container is of.
    pub service: Option<String>,
    /// What services choose it by.
    pub labels: Vec<String>,
    /// What it may send from besides its own addresses.
    pub allowed_ips: Vec<IpNet>,
    /// The MAC addresses that are behind it besides its own.
    pub allowed_macs: Vec<MacAddr>,
    /// Whether it may send router advertisements.
    pub allow_ra: bool,
    /// Whether it may answer as a DHCP server.
    pub allow_dhcp_server: bool,
}

impl Cluster {
    /// Takes in how services have changed.
    pub(crate) fn change_services(&mut self, changes: &ServiceChanges) {
        for (id, service) in changes {
            match service {
                Some(service) => _ = self.services.insert(id.clone(), service.clone()),
                None => _ = self.services.remove(id),
            }
        }
    }

    /// Reads the text of a cluster.toml; the error is the first of them.
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        let document = Document::parse(text)?;
        let root = document.root();
        root.only(&KEYS)?;
        let nodes = node::read_all(&root)?;
        let networks = network::read_all(&root)?;
        let routes = route::read_all(&root, &networks)?;
        let mut taken = taken::Taken::new();
        let endpoints = endpoint::read_all(&root, &nodes, &networks, &mut taken)?;
        let services = service::read_all(&root, &networks, &endpoints, &mut taken)?;
        let published = published::read_all(&root, &networks, &services)?;
        let mut cluster = Self { nodes, networks, routes, endpoints, services, published, ..Self::default() };
        cluster.add_hosts();
        Ok(cluster)
    }

    /// The addresses of a network that an endpoint, a service or the gateway has.
    fn taken(&self, network: &Network) -> BTreeSet<IpAddr> {
        let endpoints = self.endpoints.values().filter(|endpoint| endpoint.network == network.name);
        let mut taken: BTreeSet<IpAddr> =
            endpoints.flat_map(|endpoint| endpoint.ips.iter().copied()).collect();
        let services = self.services.iter().filter(|(id, _)| id.network() == network.name);
        taken.extend(services.flat_map(|(_, service)| &service.vips));
        taken.extend(&network.gateways);
        taken
    }

    /// The lowest address of the network that no endpoint, no service and no gateway has.
    pub fn free_address(&self, network: &Network) -> Option<IpAddr> {
        let mut taken = self.taken(network);
        // The first address of an IPv6 subnet is that of all its routers (RFC 4291 section 2.6.1).
        taken.extend(network.subnets.iter().filter(|subnet| subnet.network().is_ipv6()).map(IpNet::network));
        // Looking at one address more than are taken is enough, and a subnet of IPv6 has no end.
        network
            .subnets
            .iter()
            .flat_map(|subnet| subnet.hosts().take(taken.len() + 1))
            .find(|ip| !taken.contains(ip))
    }
}

impl Network {
    /// The subnet that `ip` lies in.
    pub fn subnet_of(&self, ip: IpAddr) -> Option<&IpNet> {
        self.subnets.iter().find(|subnet| subnet.contains(&ip))
    }

    /// The first subnet that has addresses in common with a prefix.
    pub fn overlapping(&self, prefix: &IpNet) -> Option<&IpNet> {
        self.subnets.iter().find(|subnet| subnet.contains(prefix) || prefix.contains(*subnet))
    }

    /// The MAC address of its gateway, the same on every node; none where it has no gateway.
    pub fn gateway_mac(&self) -> Option<MacAddr> {
        derived_mac(&self.gateways).filter(|_| self.routed && !self.internal)
    }

    /// Whether the network has a subnet of IPv6.
    pub fn has_ipv6(&self) -> bool {
        self.subnets.iter().any(|subnet| matches!(subnet, IpNet::V6(_)))
    }
}

impl Endpoint {
    /// The endpoint's identity, which its network and its MAC address make.
    pub fn id(&self) -> EndpointId {
        EndpointId::new(self.network.clone(), self.mac)
    }

    /// All MAC addresses of the endpoint, its own first.
    pub fn macs(&self) -> impl Iterator<Item = MacAddr> + '_ {
        std::iter::once(self.mac).chain(self.allowed_macs.iter().copied())
    }

    /// The endpoint's addresses with the prefix lengths of the subnets they lie in.
    pub fn addresses_with_prefix(&self, network: &Network) -> Vec<IpNet> {
        self.ips
            .iter()
            .filter_map(|ip| {
                let subnet = network.subnet_of(*ip)?;
                IpNet::new(*ip, subnet.prefix_len()).ok()
            })
            .collect()
    }
}
