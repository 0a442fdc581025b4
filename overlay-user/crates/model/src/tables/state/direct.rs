//! Direct routing: which networks have it, their routes from the underlay, and the paths to probe.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_common::{MacAddr, Vni, map::RouteKey};
use overlay_util::words::quoted;

use super::State;
use crate::{
    cluster::{
        Cluster, Endpoint, Network, Node, NodeKind,
        routing::{DirectSubnets, direct_overlaps, refusal, vtep_prefixes},
    },
    problem::{Problem, ProblemCode},
    tables::{
        Route, Tables,
        direct::{DirectPath, Obstacle, SamplePacket},
        event::NextHop,
    },
};

/// Subnets, each with its network.
pub type Subnets = BTreeSet<(Vni, IpNet)>;

/// Which networks are routed directly.
#[derive(Clone, Debug, Default)]
pub(super) struct DirectNetworks {
    /// The networks that request it and cannot have it, by name, each with the reason.
    refused: BTreeMap<String, String>,
    /// The names of those that have it.
    names: BTreeSet<String>,
    /// Their subnets.
    active: Subnets,
    /// The subnets that were active. Until the other nodes have fallen back, their packets are still accepted, and no other
    /// network may take their place.
    draining: Subnets,
}

impl State {
    /// Recomputes which networks are routed directly. An overlap can appear after validation, as when partitions merge.
    pub(super) fn update_direct_networks(&mut self) {
        let overlaps = direct_overlaps(self.requests(), self.underlay_prefixes());
        let mut next =
            DirectNetworks { draining: &self.direct.active | &self.direct.draining, ..Default::default() };
        let mut wanted = Vec::new();
        for network in self.networks().filter(|network| network.routing.is_direct()) {
            let overlap = overlaps.get(network.name.as_str()).map(String::as_str);
            if let Some(reason) = if network.encrypted { Some("it is encrypted") } else { overlap } {
                next.refused.insert(network.name.clone(), reason.to_owned());
            } else {
                wanted.push(network);
            }
        }
        let subnets = |network: &Network| -> Subnets {
            network.subnets.iter().map(|subnet| (network.vni, subnet.trunc())).collect()
        };
        let former = &next.draining - &wanted.iter().copied().flat_map(subnets).collect();
        wanted.retain(|network| {
            former.iter().all(|(vni, subnet)| *vni == network.vni || network.overlapping(subnet).is_none())
        });
        next.names = wanted.iter().map(|network| network.name.clone()).collect();
        next.active = wanted.into_iter().flat_map(subnets).collect();
        next.draining = &next.draining - &next.active;
        self.direct = next;
    }

    /// Adopts the subnets that the previous agent routed directly.
    pub fn restore_direct(&mut self, installed: &Tables) {
        let ingress = installed.routes.iter().filter(|((from, _), _)| from.get() == RouteKey::UNDERLAY);
        self.direct.draining = ingress.map(|((_, subnet), route)| (route.vni, *subnet)).collect();
    }

    /// The subnets that are no longer routed directly, but that other nodes may still send to.
    pub fn draining_subnets(&self) -> &Subnets {
        &self.direct.draining
    }

    /// Forgets those subnets.
    pub fn finish_draining(&mut self) {
        self.direct.draining.clear();
        self.revision.0 += 1;
        self.update_direct_networks();
    }

    fn requests(&self) -> impl Iterator<Item = DirectSubnets<'_>> {
        self.networks().filter_map(Network::direct_subnets)
    }

    fn underlay_prefixes(&self) -> impl Iterator<Item = IpNet> {
        let nodes = self.cluster.iter().flat_map(|cluster| cluster.nodes.values());
        self.underlay.iter().flat_map(|underlay| underlay.lans.iter().copied()).chain(vtep_prefixes(nodes))
    }

    /// Checks that a new or changed network can be routed directly. The error message includes the remedy.
    pub fn check_direct(&self, name: &str, subnets: &[IpNet]) -> Result<(), String> {
        let others = self.requests().filter(|other| other.name != name);
        let networks = others.chain([DirectSubnets { name, label: name, subnets }]);
        let overlaps = direct_overlaps(networks, self.underlay_prefixes());
        overlaps.get(name).map_or(Ok(()), |reason| Err(refusal(name, reason)))
    }

    /// Whether a network is routed directly where the path allows it.
    pub fn is_direct(&self, network: &str) -> bool {
        self.direct.names.contains(network)
    }

    /// Whether any network is.
    pub fn has_direct(&self) -> bool {
        !self.direct.names.is_empty()
    }

    /// Whether an endpoint's packets may be routed directly: the receiver must find their source in the subnets.
    pub(super) fn may_send_direct(&self, network: &Network, endpoint: &Endpoint) -> bool {
        self.is_direct(&network.name)
            && !endpoint.ips.is_empty()
            && endpoint.ips.iter().all(|ip| network.subnet_of(*ip).is_some())
    }

    /// A note for each network that requests direct routing and cannot have it.
    pub fn direct_notes(&self) -> impl Iterator<Item = Problem> {
        self.networks().filter_map(|network| {
            let reason = self.direct.refused.get(&network.name)?;
            let name = quoted(network.display_name());
            let effect = if network.is_translated() { "is not routed directly" } else { "uses only VXLAN" };
            Some(Problem::new(ProblemCode::DirectRouting, format!("network {name} {effect}: {reason}")))
        })
    }

    /// Adds the routes by which the receiver finds a packet's network.
    pub(super) fn add_ingress_routes(&self, tables: &mut Tables, cluster: &Cluster) {
        let Ok(underlay) = Vni::new(RouteKey::UNDERLAY) else { return };
        let unencrypted = cluster.networks.values().filter(|network| !network.encrypted);
        let networks: BTreeMap<Vni, &str> =
            unencrypted.map(|network| (network.vni, &*network.name)).collect();
        for &(vni, subnet) in self.direct.draining.iter().chain(&self.direct.active) {
            let Some(network) = networks.get(&vni) else { continue };
            let pod_mask = cluster.pod_cidrs.get(*network).map_or(0, |cidrs| cidrs.own().mask());
            let route = Route { vni, gateway: MacAddr::ZERO, next: None, pod_mask, mtu: None };
            tables.routes.insert((underlay, subnet), route);
            tables.node.iter_mut().for_each(|node| node.direct = true);
        }
    }

    /// The VTEP, next hop and MAC address of a node that packets can be routed to directly.
    pub fn direct_hop(&self, node: &Node) -> Result<(IpAddr, &NextHop, MacAddr), Obstacle> {
        if node.kind == NodeKind::External {
            return Err(Obstacle::External);
        }
        let underlay = self.underlay().ok_or(Obstacle::Unresolved)?;
        let vtep = self.unencrypted_destination(underlay, node).ok_or(Obstacle::Unresolved)?;
        let next_hop = underlay.next_hops.get(&vtep).ok_or(Obstacle::Unresolved)?;
        Ok((vtep, next_hop, next_hop.node_mac(vtep)?))
    }

    /// The addresses of the local endpoints in directly routed networks.
    pub fn direct_sources(&self) -> BTreeSet<IpAddr> {
        let ids = self.ports.keys().filter(|id| self.is_direct(id.network()));
        let endpoints = ids.filter_map(|id| self.cluster()?.endpoints.get(id));
        endpoints.flat_map(|endpoint| endpoint.ips.iter().copied()).collect()
    }

    /// The paths to probe: those with an endpoint at each end.
    pub fn direct_paths(&self) -> BTreeMap<DirectPath, SamplePacket> {
        let (Some(cluster), Some(underlay), true) = (self.cluster(), self.underlay(), self.has_direct())
        else {
            return BTreeMap::new();
        };
        let (own, mtu) = (underlay.vteps, self.inner_mtu().unwrap_or(u16::MAX));
        let mut addresses = BTreeMap::new();
        for network in cluster.networks.values().filter(|network| self.is_direct(&network.name)) {
            for (_, endpoint) in cluster.endpoints_of(&network.name) {
                let is_local = endpoint.node == self.node_name;
                if !is_local || self.may_send_direct(network, endpoint) {
                    for ip in &endpoint.ips {
                        addresses.entry((network.vni, ip.is_ipv6(), endpoint.node.as_str())).or_insert(*ip);
                    }
                }
            }
        }
        let path = |(&(vni, is_v6, node), &dst): (&(Vni, bool, &str), &IpAddr)| {
            let src = *addresses.get(&(vni, is_v6, self.node_name.as_str()))?;
            let node = self.remote_node(cluster, own, node)?;
            let is_v4 = node.vteps.destination_for(&own)?.is_ipv4();
            let replier = node.vteps.iter().find(|vtep| vtep.is_ipv4() == is_v4)?;
            let (vtep, hop, dst_mac) = self.direct_hop(node).ok()?;
            let sample = SamplePacket {
                src_mac: hop.source_mac,
                dst_mac,
                src,
                dst,
                length: hop.inner_mtu.min(mtu),
                replier,
            };
            Some((DirectPath { vtep, vni, is_v6 }, sample))
        };
        addresses.iter().filter_map(path).collect()
    }
}
