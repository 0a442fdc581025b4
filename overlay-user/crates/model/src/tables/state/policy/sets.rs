//! Finds the members of the address sets.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use arcstr::ArcStr;
use ipnet::IpNet;

use super::super::published::node_addresses;
use super::{Scope, State};
use crate::cluster::{
    Cluster, Endpoint, PodCidrs, Protocol,
    policy::{Peer, Pod, Rule, Selector},
};

/// What a set stands for. Its members may change while this stays the same.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Set<'c> {
    /// The network from which the members are seen.
    pub(super) network: &'c str,
    pub(super) peer: &'c Peer,
    /// If the peer is an address block: further rules whose blocks belong to the set.
    pub(super) more: &'c [Rule],
    /// If set, only the pods that have this named port are members.
    pub(super) port: Option<(&'c ArcStr, Protocol, u16)>,
    /// Whether it also has former backends, renamed endpoints and the other addresses of nodes, as restrictions need.
    pub(super) is_wide: bool,
}

impl State {
    /// Calls `add` with each prefix of a set within a scope, and whether it is a member or an exception.
    pub(super) fn add_members(
        &self,
        cluster: &Cluster,
        set: &Set<'_>,
        scope: &Scope,
        mut add: impl FnMut(IpNet, bool),
    ) {
        if set.port.is_some() || matches!(set.peer, Peer::Endpoints(Selector::Pods(_))) {
            let visit = |(ip, pod): (&IpAddr, &Arc<Pod>)| {
                if set.has_pod(*ip, pod) {
                    add((*ip).into(), true);
                }
            };
            match scope {
                Scope::Everything => cluster.pods.iter().for_each(visit),
                Scope::Pods(ips) => {
                    ips.iter().filter_map(|ip| cluster.pods.get_key_value(ip)).for_each(visit);
                }
                Scope::Nothing | Scope::Endpoints(_) => {}
            }
            return;
        }
        let networks: Vec<&str> = self.reached(set.network).collect();
        if *scope == Scope::Everything {
            set.add_fixed_members(cluster, &networks, &mut add);
        }
        let is_member = |endpoint: &Endpoint| match set.peer {
            Peer::Nodes => endpoint.is_host(),
            Peer::Endpoints(selector) if set.is_wide => selector.restricts(cluster, endpoint),
            Peer::Endpoints(selector) => selector.selects(cluster, endpoint),
            Peer::Any | Peer::Block { .. } | Peer::Outside => false,
        };
        let visit = |endpoint: &Endpoint| {
            if is_member(endpoint) {
                // Otherwise a denied peer could use its link-local address.
                let link_local = (endpoint.network == set.network).then(|| endpoint.mac.link_local().into());
                endpoint.ips.iter().copied().chain(link_local).for_each(|ip| add(ip.into(), true));
            }
        };
        match scope {
            Scope::Everything => {
                let all = networks.iter().flat_map(|network| cluster.endpoints_of(network));
                all.map(|(_, endpoint)| endpoint).for_each(visit);
            }
            Scope::Endpoints(ids) => {
                let changed = ids.iter().filter(|id| networks.contains(&id.network()));
                changed.filter_map(|id| cluster.endpoints.get(id)).for_each(visit);
            }
            Scope::Nothing | Scope::Pods(_) => {}
        }
    }
}

/// The link-local, multicast and broadcast addresses, which reach the network's own endpoints.
fn on_link() -> [IpNet; 4] {
    [
        IpNet::new_assert(Ipv4Addr::new(224, 0, 0, 0).into(), 4),
        IpAddr::from(Ipv4Addr::BROADCAST).into(),
        IpNet::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0).into(), 10),
        IpNet::new_assert(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0).into(), 8),
    ]
}

impl Set<'_> {
    /// Adds the prefixes that depend on no endpoint. A later one overrides an equal earlier one.
    fn add_fixed_members(&self, cluster: &Cluster, networks: &[&str], add: &mut impl FnMut(IpNet, bool)) {
        let vteps = cluster.nodes.values().flat_map(|node| node.vteps.iter());
        match self.peer {
            Peer::Nodes => {
                let others = cluster.nodes.values().filter(|_| self.is_wide).flat_map(node_addresses);
                vteps.chain(others).for_each(|ip| add(ip.into(), true));
            }
            Peer::Block { .. } => {
                self.blocks().for_each(|(cidr, _)| add(cidr.trunc(), true));
                // Another block may include what one excepts.
                for prefix in self.blocks().flat_map(|(_, except)| except) {
                    add(prefix.trunc(), self.has_prefix(prefix));
                }
            }
            Peer::Outside => {
                for all in [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()] {
                    add(IpNet::new_assert(all, 0), true);
                }
                let subnets = networks.iter().filter_map(|name| cluster.networks.get(*name));
                let pods = cluster.pod_cidrs.get(self.network).into_iter().flat_map(PodCidrs::others);
                let inside = subnets
                    .flat_map(|network| network.subnets.iter().copied())
                    .chain(pods.map(|(cidr, ..)| cidr));
                inside
                    .chain(vteps.map(IpNet::from))
                    .chain(on_link())
                    .for_each(|prefix| add(prefix.trunc(), false));
            }
            Peer::Any | Peer::Endpoints(_) => {}
        }
    }

    /// The address blocks, each with its exceptions.
    fn blocks(&self) -> impl Iterator<Item = (&IpNet, &[IpNet])> {
        let peers = std::iter::once(self.peer).chain(self.more.iter().map(|rule| &rule.peer));
        peers.filter_map(|peer| {
            if let Peer::Block { cidr, except } = peer { Some((cidr, &except[..])) } else { None }
        })
    }

    /// Whether a block has a prefix, apart from any longer exceptions.
    fn has_prefix(&self, prefix: &IpNet) -> bool {
        self.blocks()
            .any(|(cidr, except)| cidr.contains(prefix) && !except.iter().any(|other| other.contains(prefix)))
    }

    fn has_pod(&self, ip: IpAddr, pod: &Pod) -> bool {
        let has_port = |(name, protocol, number): (&ArcStr, Protocol, u16)| {
            pod.ports.iter().any(|port| (&port.0, port.1, port.2) == (name, protocol, number))
        };
        self.port.is_none_or(has_port)
            && match self.peer {
                Peer::Any => true,
                Peer::Endpoints(Selector::Pods(selector)) => selector.selects(pod),
                Peer::Block { .. } => self.has_prefix(&ip.into()),
                Peer::Endpoints(_) | Peer::Nodes | Peer::Outside => false,
            }
    }
}
