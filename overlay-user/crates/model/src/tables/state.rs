//! The agent's state and the tables derived from it. No I/O and no clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use arcstr::ArcStr;
use ipnet::IpNet;
use overlay_common::probe::NodeId;

use crate::{
    cluster::{Cluster, Endpoint, EndpointId, Network, Node, NodePort, SourceError},
    nat::Nat,
    tables::{
        Ifindex, PublishedPorts,
        event::{Event, PortPeer, Underlay},
    },
    wireguard::{NodeKey, Round},
};

mod balanced;
mod bind;
mod client_addresses;
mod desired;
mod direct;
mod encryption;
mod host_gateway;
mod incremental;
mod listeners;
mod mtu;
mod nat;
mod pod_cidrs;
mod policy;
mod problems;
mod published;
mod remote;
mod remote_ports;
mod routes;
#[cfg(test)]
mod tests;
mod translation;
mod unreachable;

pub use self::{
    bind::{BindError, unknown_network},
    direct::Subnets,
    encryption::{Peer, PeerEndpoint},
    incremental::Touched,
    listeners::Learned,
    nat::Advice,
    routes::EgressFamilies,
    unreachable::RoutedAddresses,
};
#[doc(hidden)]
pub use crate::deprecated::state::*;

/// How many endpoints each node has in each network.
type Counts = BTreeMap<ArcStr, BTreeMap<ArcStr, usize>>;

/// How this node identifies its own entry in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Naming {
    /// By the name, which this node publishes itself.
    Published,
    /// By the address, when a file declares the nodes: a host may be renamed without the file being updated.
    Declared,
}

/// Changes with every event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revision(u64);

/// The agent's state.
#[derive(Clone, Debug)]
pub struct State {
    /// The name by which the cluster knows this node.
    node_name: String,
    /// The name from its configuration.
    own_name: String,
    naming: Naming,
    setup: crate::problem::Setup,
    /// What the cluster says about the NAT in front of this node.
    nat: Nat,
    /// `node.public_address`.
    configured_public_address: Option<IpAddr>,
    udp_port: u16,
    cluster: Option<Cluster>,
    /// `Cluster::underlay_destinations`, which visits every node and decides the MTU of every network.
    destinations: Vec<IpAddr>,
    /// Endpoint counts of the whole cluster.
    counts: Counts,
    /// Counts of only the endpoints with `allowed_ips`, whose addresses the tables may not know.
    allowed_ip_counts: Counts,
    /// The networks in which an endpoint lists its host ports.
    with_host_ports: BTreeSet<String>,
    /// Those, and the networks that have services or remote ports.
    with_services: BTreeSet<String>,
    /// The networks whose gateway routes to services: those of a routed network, or VIPs outside the pod CIDRs.
    with_routed_services: BTreeSet<String>,
    /// The networks that external clients enter.
    published: BTreeSet<String>,
    host_gateways: host_gateway::HostGateways,
    remote_ports: remote_ports::TranslationsByNetwork,
    direct: direct::DirectNetworks,
    named_ports: policy::NamedPorts,
    revision: Revision,
    /// `firewall.routed_clients`.
    admits_routed_clients: bool,
    /// Whether the allowed connections of the local containers are reported.
    is_recording: bool,
    /// The ID in this node's probe replies.
    pub id: NodeId,
    /// The ports that XDP balances, and whether TC does.
    xdp_ports: PublishedPorts,
    balances_in_tc: bool,
    balances_local: bool,
    /// See `Node::taken_ports`; only some engines announce them.
    taken_ports: Vec<NodePort>,
    source_error: Option<SourceError>,
    /// This node's keys, the active one first.
    keys: Vec<NodeKey>,
    underlay: Option<Underlay>,
    egress_families: EgressFamilies,
    /// The destinations that each network must not reach by egress.
    unreachable: unreachable::Destinations,
    /// The device of the DNS server, while a network needs one.
    dns_device: Option<Ifindex>,
    ports: BTreeMap<EndpointId, HostSide>,
    /// The multicast listeners learned by snooping.
    learned: Learned,
}

/// The host side of an endpoint's pair of devices.
#[derive(Clone, Copy, Debug)]
struct HostSide {
    ifindex: Ifindex,
    peer: PortPeer,
}

impl State {
    /// Creates an empty state with this node's name and the VXLAN UDP port, for a cluster whose nodes a file declares.
    pub fn new(name: String, udp_port: u16) -> Self {
        Self {
            node_name: name.clone(),
            own_name: name,
            naming: Naming::Declared,
            setup: crate::problem::Setup::File,
            nat: Nat::default(),
            configured_public_address: None,
            udp_port,
            cluster: None,
            destinations: Vec::new(),
            counts: Counts::new(),
            allowed_ip_counts: Counts::new(),
            with_host_ports: BTreeSet::new(),
            with_services: BTreeSet::new(),
            with_routed_services: BTreeSet::new(),
            published: BTreeSet::new(),
            host_gateways: BTreeMap::new(),
            remote_ports: BTreeMap::new(),
            direct: direct::DirectNetworks::default(),
            named_ports: policy::NamedPorts::default(),
            revision: Revision::default(),
            admits_routed_clients: false,
            is_recording: false,
            xdp_ports: PublishedPorts::new(),
            balances_in_tc: false,
            balances_local: false,
            id: NodeId::NONE,
            taken_ports: Vec::new(),
            source_error: None,
            keys: Vec::new(),
            egress_families: EgressFamilies::default(),
            unreachable: BTreeMap::new(),
            underlay: None,
            dns_device: None,
            ports: BTreeMap::new(),
            learned: Learned::new(),
        }
    }

    /// Switches to a cluster in which each node publishes its own record.
    #[must_use]
    pub fn published(self) -> Self {
        Self { naming: Naming::Published, ..self }
    }

    /// Sets whether external clients may be routed into every network that has host interfaces.
    #[must_use]
    pub fn with_routed_clients(self, admits_routed_clients: bool) -> Self {
        Self { admits_routed_clients, ..self }
    }

    /// Applies an event.
    pub fn apply(&mut self, event: Event) {
        self.revision.0 += 1;
        match event {
            Event::Cluster(cluster) => {
                self.destinations = cluster.underlay_destinations();
                self.named_ports = policy::NamedPorts::of(&cluster);
                self.cluster = Some(cluster);
                self.resolve_node_name();
                self.update_host_port_networks();
                self.published = self.networks_published();
                self.count_all();
                self.update_direct_networks();
                self.source_error = None;
            }
            Event::Endpoints(changes) => self.apply_endpoint_changes(changes),
            Event::Services(changes) => {
                if let Some(cluster) = &mut self.cluster {
                    let only_updates =
                        changes.iter().all(|(id, now)| now.is_some() && cluster.services.contains_key(id));
                    cluster.apply_service_changes(&changes);
                    if !only_updates {
                        self.update_service_networks();
                    }
                }
            }
            Event::Policies(changes) => self.apply_policy_changes(changes),
            Event::Pods(changes) => self.apply_pod_changes(changes),
            Event::SourceFailed(error) => self.source_error = Some(error),
            Event::Underlay(underlay) => {
                self.underlay = Some(underlay);
                self.update_direct_networks();
                self.resolve_node_name();
            }
            Event::PortUp { id, ifindex, peer: behind } => {
                // The kernel reuses the index of a deleted device, and the deletion may be reported late.
                self.ports.retain(|_, bound| bound.ifindex != ifindex);
                self.ports.insert(id, HostSide { ifindex, peer: behind });
            }
            Event::PortDown { id } => {
                self.ports.remove(&id);
            }
        }
    }

    /// The revision after the last event.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Turns the recording of allowed connections on or off, and returns whether that is a change.
    pub fn set_recording(&mut self, is_recording: bool) -> bool {
        std::mem::replace(&mut self.is_recording, is_recording) != is_recording
    }

    /// The device of the DNS server.
    pub fn dns_device(&self) -> Option<Ifindex> {
        self.dns_device
    }

    /// Sets the device of the DNS server, and returns whether that is a change.
    pub fn set_dns_device(&mut self, device: Option<Ifindex>) -> bool {
        std::mem::replace(&mut self.dns_device, device) != device
    }

    /// Sets this node's keys, the active one first.
    pub fn set_keys(&mut self, keys: Vec<NodeKey>) {
        self.keys = keys;
    }

    /// The rotation round of the active key.
    pub fn active_round(&self) -> Round {
        self.keys.first().map_or_else(Round::default, |key| key.round)
    }

    /// Renames this node.
    pub fn rename(&mut self, name: String) {
        self.own_name = name;
        self.resolve_node_name();
    }

    /// Determines which node of the cluster this is.
    fn resolve_node_name(&mut self) {
        let found = match self.naming {
            Naming::Published => None,
            Naming::Declared => self.node_of_own_address().map(|node| node.name.clone()),
        };
        self.node_name = found.unwrap_or_else(|| self.own_name.clone());
        self.nat = self.own_node().map_or_default(|node| node.nat);
    }

    /// The node that the cluster declares with this node's address. Among several, the one with this node's name wins.
    fn node_of_own_address(&self) -> Option<&Node> {
        let (cluster, own) = (self.cluster()?, self.underlay()?.vteps);
        let is_here = |node: &&Node| node.vteps.iter().any(|vtep| own.contains(vtep));
        let named = cluster.nodes.get(&self.own_name).filter(is_here);
        let mut here = cluster.nodes.values().filter(is_here);
        named.or_else(|| match (here.next(), here.next()) {
            // Nodes at different sites have this address.
            (Some(node), Some(_)) if node.nat.is_behind() => None,
            (node, _) => node,
        })
    }

    /// Recomputes which networks have services, and which reach the services of others.
    fn update_service_networks(&mut self) {
        let Some(cluster) = &self.cluster else { return };
        self.with_services = cluster.services.keys().map(|id| id.network().to_owned()).collect();
        self.with_services.extend(self.with_host_ports.iter().chain(self.remote_ports.keys()).cloned());
        let routes = cluster.routes.iter().flat_map(|route| {
            let [one, other] = route.names();
            [(one, other), (other, one)]
        });
        let reaching = routes.filter(|(_, other)| self.with_services.contains(*other));
        self.with_routed_services =
            reaching.map(|(one, _)| one.to_owned()).chain(cluster.pod_cidrs.keys().cloned()).collect();
    }

    /// The networks that external clients enter: through published ports, or routed.
    fn networks_published(&self) -> BTreeSet<String> {
        let Some(cluster) = &self.cluster else { return BTreeSet::new() };
        let published = cluster.published.values().map(|published| published.service.network().to_owned());
        let routed = cluster.networks.values().filter(|network| {
            self.admits_routed_clients && (network.host || network.egress) && network.gateway_mac().is_some()
        });
        published
            .chain(cluster.pod_cidrs.keys().chain(routed.map(|network| &network.name)).cloned())
            .collect()
    }

    /// Whether external clients enter a network.
    pub fn is_published(&self, network: &str) -> bool {
        self.published.contains(network)
    }

    /// This node's name in the cluster.
    pub fn node_name(&self) -> &str {
        &self.node_name
    }

    /// The last valid cluster.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_ref()
    }

    /// The source's error, while it has no valid cluster.
    pub fn source_error(&self) -> Option<&SourceError> {
        self.source_error.as_ref()
    }

    /// The underlay.
    pub fn underlay(&self) -> Option<&Underlay> {
        self.underlay.as_ref()
    }

    /// This node in the cluster.
    pub fn own_node(&self) -> Option<&Node> {
        self.cluster()?.nodes.get(&self.node_name)
    }

    /// The host side of the endpoint's veth, if it has one.
    pub fn bound(&self, id: &EndpointId) -> Option<Ifindex> {
        self.ports.get(id).map(|side| side.ifindex)
    }

    /// The endpoints that have a local veth, each with its host side.
    pub fn bindings(&self) -> impl Iterator<Item = (&EndpointId, Ifindex)> {
        self.ports.iter().map(|(id, side)| (id, side.ifindex))
    }

    /// The endpoints that the cluster declares for this node.
    pub fn local_endpoints(&self) -> impl Iterator<Item = (&EndpointId, &Endpoint)> {
        let endpoints = self.cluster.iter().flat_map(|cluster| &cluster.endpoints);
        endpoints.filter(|(_, endpoint)| endpoint.node == self.node_name)
    }

    /// The endpoints that have a local veth but were deleted from the cluster or moved to another node.
    ///
    /// A node that is not in the cluster has no orphans, because the cluster does not describe its endpoints.
    pub fn orphans(&self) -> impl Iterator<Item = (&EndpointId, Ifindex)> {
        let is_identity_known = self.naming == Naming::Published || self.node_of_own_address().is_some();
        let cluster = self.cluster.as_ref().filter(|_| self.own_node().is_some());
        let is_orphan = move |id: &EndpointId| {
            cluster.is_some_and(|cluster| match cluster.endpoints.get(id) {
                Some(endpoint) => is_identity_known && endpoint.node != self.node_name,
                None => true,
            })
        };
        self.bindings().filter(move |(id, _)| is_orphan(id))
    }

    /// The host subnet that a network overlaps. The network's containers cannot reach hosts in it.
    pub fn overlapping_lan(&self, network: &Network) -> Option<IpNet> {
        self.underlay()?.lans.iter().copied().find(|lan| network.overlapping(lan).is_some())
    }

    /// The networks of the cluster.
    fn networks(&self) -> impl Iterator<Item = &Network> {
        self.cluster.iter().flat_map(|cluster| cluster.networks.values())
    }
}
