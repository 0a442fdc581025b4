//! Host gateways: a network's gateway that stands for the container's own host, as the address of a bridge does.
//!
//! The programs translate such a connection to an address that the host has anyway. So it gains no access, and the host's
//! routes and addresses stay as they are.

use std::{collections::BTreeSet, mem, net::SocketAddr};

use overlay_common::Vni;

use super::{
    State,
    published::{host_addresses, node_address},
};
use crate::{
    cluster::{Cluster, Network},
    tables::{PublishedTarget, Tables, event::Underlay},
};

impl State {
    /// Sets the networks that have a host gateway, and returns whether they changed.
    #[doc(hidden)]
    pub fn set_host_gateways(&mut self, networks: BTreeSet<Vni>) -> bool {
        mem::replace(&mut self.host_gateways, networks) != self.host_gateways
    }

    /// Keeps the installed host gateways, for `overlay upgrade`, which runs no engine that could name them.
    #[doc(hidden)]
    pub fn restore_host_gateways(&mut self, installed: &Tables) {
        let addresses = installed.published.iter().filter(|(at, _)| **at == node_address(at.address));
        self.host_gateways = addresses.filter_map(|(_, to)| to.as_ref()?.vni).collect();
    }

    pub(super) fn has_host_gateway(&self, network: &Network) -> bool {
        self.host_gateways.contains(&network.vni)
    }

    pub(super) fn add_host_gateways(&self, tables: &mut Tables, cluster: &Cluster, underlay: &Underlay) {
        for (id, _) in self.ports.iter().filter(|(_, side)| side.peer.is_host()) {
            let Some(network) = cluster.networks.get(id.network()) else { continue };
            if !self.has_host_gateway(network) {
                continue;
            }
            // A UDP server that is bound to all addresses replies from the first of these, on most hosts.
            let in_network = cluster.endpoints.get(id).into_iter().flat_map(|host| host.ips.iter().copied());
            let others = underlay.other_ips.iter().copied().chain(host_addresses(underlay));
            let addresses: Vec<_> = in_network.chain(underlay.vteps.iter()).chain(others).collect();
            for gateway in &network.gateways {
                let Some(host) = addresses.iter().find(|ip| ip.is_ipv4() == gateway.is_ipv4()) else {
                    continue;
                };
                let target = PublishedTarget::container(SocketAddr::new(*host, 0), network.vni);
                // A node that has the same address keeps its ports.
                tables.published.entry(node_address(*gateway)).or_insert(Some(target));
            }
        }
    }
}
