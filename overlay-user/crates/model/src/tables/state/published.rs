//! The entries of the published ports that the programs translate: in XDP, and for containers.
//!
//! A container's connections are translated even without a policy, because a first policy must find their true ends.

use std::{
    mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use overlay_common::map::PublishedKey;

use super::State;
use crate::{
    cluster::{
        Cluster, Endpoint, EndpointChanges, Network, Node, NodeKind, NodePort, PortRanges, ServiceChanges,
        Translation,
    },
    tables::{PublishedMatch, PublishedPorts, PublishedTarget, Tables, event::Underlay},
};

impl State {
    /// Sets `node.tc_load_balancing`.
    #[must_use]
    pub fn with_tc_balancing(self, balances_in_tc: bool) -> Self {
        Self { balances_in_tc, ..self }
    }

    /// Sets whether that is `"all"`.
    #[must_use]
    pub fn with_local_balancing(self, balances_local: bool) -> Self {
        Self { balances_local, ..self }
    }

    /// Sets the ports that XDP or TC balances, and returns whether they changed.
    pub fn set_xdp_ports(&mut self, mut ports: PublishedPorts) -> bool {
        // The host's addresses come from the underlay.
        ports.retain(|at, _| {
            *at != PublishedMatch::host_address(at.address) && at.protocol & PublishedKey::FROM_CONTAINER == 0
        });
        let is_changed = self.xdp_ports != ports;
        self.xdp_ports = ports;
        is_changed
    }

    /// Adds those ports, and the host addresses at which they are open.
    pub(super) fn add_xdp_ports(&self, tables: &mut Tables, underlay: &Underlay) {
        if self.xdp_ports.is_empty() {
            return;
        }
        tables.published.extend(host_addresses(underlay).map(|ip| (PublishedMatch::host_address(ip), None)));
        for (at, to) in &self.xdp_ports {
            tables.published.insert(*at, to.filter(|to| tables.ports.contains_key(&to.host_port)));
        }
    }

    /// Sets the published ports that have another owner on this host, and returns whether they changed.
    pub fn set_taken_ports(&mut self, ports: Vec<NodePort>) -> bool {
        mem::replace(&mut self.taken_ports, ports) != self.taken_ports
    }

    /// Whether a network's egress may be for one of the ports of `add_container_ports`.
    pub(super) fn translates_published(&self, network: &Network) -> bool {
        let has_ports = self.cluster().is_some_and(|cluster| !cluster.published.is_empty());
        let is_translated =
            |name| has_ports && self.is_published(name) || self.with_host_ports.contains(name);
        network.egress && self.reached(&network.name).any(is_translated)
    }

    /// A network, and those that are routed to it.
    pub(super) fn reached<'n>(&'n self, network: &'n str) -> impl Iterator<Item = &'n str> {
        self.routed(network).chain([network])
    }

    /// Whether containers that reach a network's endpoints directly also reach the nodes' addresses.
    pub fn is_reached_by_egress(&self, network: &str) -> bool {
        self.reached(network)
            .filter_map(|name| self.cluster()?.networks.get(name))
            .any(|network| network.egress)
    }

    /// Whether a local endpoint may send the messages of a DHCP server. An egress port forwards them from a relay to such a server.
    pub(super) fn may_serve_dhcp(&self, endpoint: &Endpoint, is_egress: bool) -> bool {
        let is_server = |it: &Endpoint| it.node == self.node_name && it.host_ports.has_dhcp_server();
        let network = endpoint.network.as_str();
        let cluster = self.cluster().filter(|_| is_egress && self.with_host_ports.contains(network));
        endpoint.allow_dhcp_server
            || is_server(endpoint)
            || cluster.is_some_and(|cluster| cluster.endpoints_of(network).any(|(_, it)| is_server(it)))
    }

    pub(super) fn changes_published_vips(&self, changes: &ServiceChanges) -> bool {
        let Some(cluster) = self.cluster() else { return false };
        let mut changed = cluster.published.values().filter_map(|to| changes.get_key_value(&to.service));
        changed.any(|(id, now)| {
            now.as_ref().map(|now| &now.vips) != cluster.services.get(id).map(|before| &before.vips)
        })
    }

    pub(super) fn changes_host_ports(&self, changes: &EndpointChanges) -> bool {
        let before = changes.keys().filter_map(|id| self.cluster()?.endpoints.get(id));
        before.chain(changes.values().flatten()).any(|endpoint| !endpoint.host_ports.is_empty())
    }

    pub(super) fn update_host_port_networks(&mut self) {
        let endpoints = self.cluster().into_iter().flat_map(with_host_ports);
        let dead = self
            .cluster()
            .into_iter()
            .flat_map(|cluster| &cluster.dead_nodes)
            .flat_map(|node| &node.host_ports);
        let live = endpoints.map(|endpoint| endpoint.network.to_string());
        self.with_host_ports = live.chain(dead.map(|(network, _)| network.clone())).collect();
        self.update_service_networks();
    }

    /// Adds the published ports and host ports that containers can reach, and the addresses of all nodes.
    pub(super) fn add_container_ports(&self, tables: &mut Tables, cluster: &Cluster, underlay: &Underlay) {
        let count = tables.published.len();
        for frontend in
            cluster.published_frontends().filter(|port| self.is_reached_by_egress(port.to.network()))
        {
            let network = frontend.to.network();
            let host = self.ports.iter().find(|(id, side)| side.peer.is_host() && id.network() == network);
            let Some((_, host)) = host else { continue };
            for Translation { to, .. } in frontend.translations {
                let any =
                    if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
                let target = PublishedTarget { vip: to, host_port: host.ifindex, mtu: 0, vni: None };
                tables.published.insert(from_container(frontend.at, any), Some(target));
            }
        }
        for node in cluster.nodes.values() {
            let own = self.taken_ports.iter().filter(|_| node.name == self.node_name);
            for at in node.taken_ports.iter().chain(own) {
                let addresses = self.addresses_of(node, underlay);
                tables
                    .published
                    .extend(addresses.into_iter().map(|address| (from_container(*at, address), None)));
            }
        }
        if !self.with_host_ports.is_empty() {
            with_host_ports(cluster)
                .for_each(|endpoint| self.add_host_ports(tables, cluster, underlay, endpoint));
        }
        self.add_remote_ports(tables, cluster, underlay);
        close_dead_ports(tables, cluster);
        if tables.published.len() > count {
            let nodes = cluster.nodes.values().filter(|node| node.kind == NodeKind::Agent);
            let dead = cluster.dead_nodes.iter().flat_map(|node| node.addresses.iter().copied());
            let nodes = nodes.flat_map(|node| self.reachable_addresses(underlay, node));
            for ip in nodes.chain(dead).chain(host_addresses(underlay)) {
                tables.published.insert(node_address(ip), None);
            }
        }
    }

    /// The addresses at which this host's containers reach a node.
    fn addresses_of(&self, node: &Node, underlay: &Underlay) -> Vec<IpAddr> {
        if node.name == self.node_name {
            return host_addresses(underlay).collect();
        }
        self.reachable_addresses(underlay, node).filter(|ip| !underlay.local_ips.contains(ip)).collect()
    }

    fn add_host_ports(
        &self,
        tables: &mut Tables,
        cluster: &Cluster,
        underlay: &Underlay,
        endpoint: &Endpoint,
    ) {
        let Some(network) = cluster.networks.get(endpoint.network.as_str()) else { return };
        let Some(node) = cluster.nodes.get(endpoint.node.as_str()) else { return };
        let addresses = self.addresses_of(node, underlay);
        tables.published.extend(host_port_entries(&endpoint.host_ports, &addresses, network, &endpoint.ips));
    }
}

/// The entries that lead from a node's ports and addresses to an endpoint with these `ips`.
fn host_port_entries(
    ports: &PortRanges,
    addresses: &[IpAddr],
    network: &Network,
    ips: &[IpAddr],
) -> PublishedPorts {
    let mut entries = PublishedPorts::new();
    for rule in ports.ports().flat_map(|port| port.translations(ips)) {
        for ip in addresses.iter().filter(|ip| rule.is_open_at(**ip)) {
            entries.insert(
                from_container(rule.at(), *ip),
                Some(PublishedTarget::container(rule.to, network.vni)),
            );
        }
    }
    entries
}

/// Leads the host ports of dead nodes to a subnet's own address, which no endpoint has, so that connections are dropped.
fn close_dead_ports(tables: &mut Tables, cluster: &Cluster) {
    for node in &cluster.dead_nodes {
        // A floating address may have moved.
        let mut addresses = node.addresses.clone();
        addresses.retain(|ip| cluster.nodes.values().flat_map(node_addresses).all(|live| live != *ip));
        for (name, ports) in &node.host_ports {
            let Some(network) = cluster.networks.get(name) else { continue };
            let unused: Vec<_> = network.subnets.iter().map(IpNet::network).collect();
            tables.published.extend(host_port_entries(ports, &addresses, network, &unused));
        }
    }
}

/// The entry that lists an address at which containers reach a node.
pub(super) const fn node_address(address: IpAddr) -> PublishedMatch {
    PublishedMatch { protocol: PublishedKey::FROM_CONTAINER, ..PublishedMatch::host_address(address) }
}

pub(super) const fn from_container(at: NodePort, address: IpAddr) -> PublishedMatch {
    PublishedMatch {
        protocol: at.protocol.number() | PublishedKey::FROM_CONTAINER,
        port: at.port,
        address,
        clients: None,
    }
}

fn with_host_ports(cluster: &Cluster) -> impl Iterator<Item = &Endpoint> {
    cluster.endpoints.values().filter(|endpoint| !endpoint.host_ports.is_empty())
}

pub(super) fn node_addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    node.vteps.iter().chain(node.addresses.iter().copied()).chain(node.nat.public_address)
}

/// The addresses at which this host's published ports are open.
pub(super) fn host_addresses(underlay: &Underlay) -> impl Iterator<Item = IpAddr> {
    underlay.local_ips.iter().copied().filter(|ip| match ip {
        IpAddr::V4(ip) => !ip.is_loopback(),
        IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local(),
    })
}
