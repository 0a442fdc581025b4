//! Gateway routes: between networks, and default routes for egress.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::State;
use crate::{
    cluster::{Cluster, Network},
    tables::{Route, Tables},
};

/// The address families in which this host forwards egress traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EgressFamilies {
    /// IPv4.
    pub v4: bool,
    /// IPv6.
    pub v6: bool,
}

impl State {
    /// Sets the egress families and returns whether they changed.
    pub fn set_egress_families(&mut self, families: EgressFamilies) -> bool {
        let changed = self.egress_families != families;
        self.egress_families = families;
        changed
    }

    pub(super) fn add_routes(&self, tables: &mut Tables, cluster: &Cluster) {
        for network in cluster.networks.values() {
            // Route the network's own subnets, so that an unused address in them does not follow the default route.
            tables.add_route(network, network);
            self.add_default_routes(tables, network);
            if let Some(blocks) = cluster.pod_cidrs.get(&network.name) {
                tables.add_pod_cidrs(network, blocks);
            }
        }
        for route in &cluster.routes {
            if let [Some(one), Some(other)] = route.names().map(|name| cluster.networks.get(name)) {
                tables.add_route(one, other);
                tables.add_route(other, one);
            }
        }
    }

    /// Adds default routes via this host's endpoint, if the network has egress.
    fn add_default_routes(&self, tables: &mut Tables, network: &Network) {
        let Some(gateway) = network.gateway_mac().filter(|_| network.egress) else { return };
        let own = self.ports.iter().find(|(id, side)| side.peer.is_host() && id.network() == network.name);
        let Some((own, _)) = own else { return };
        let route = Route { vni: network.vni, gateway, next: Some(own.mac()), pod_mask: 0, mtu: None };
        let defaults = [
            (self.egress_families.v4, IpNet::new_assert(Ipv4Addr::UNSPECIFIED.into(), 0)),
            (self.egress_families.v6, IpNet::new_assert(Ipv6Addr::UNSPECIFIED.into(), 0)),
        ];
        for (_, all) in defaults.into_iter().filter(|(enabled, _)| *enabled) {
            tables.routes.insert((network.vni, all), route);
        }
        // The gateway finds no neighbour with such an address in the network itself, and rejects the packet.
        let unreachable = Route { next: None, ..route };
        tables.routes.extend(self.unreachable_from(network).map(|to| ((network.vni, to), unreachable)));
    }
}

impl Tables {
    /// Adds routes from a network to the subnets of another network, or to its own.
    fn add_route(&mut self, from: &Network, to: &Network) {
        if let (Some(_), Some(gateway)) = (from.gateway_mac(), to.gateway_mac()) {
            let mtu = to.mtu.filter(|mtu| from.mtu.is_none_or(|own| *mtu < own));
            let route = Route { vni: to.vni, gateway, next: None, pod_mask: 0, mtu };
            self.routes.extend(to.subnets.iter().map(|subnet| ((from.vni, subnet.trunc()), route)));
        }
    }
}
