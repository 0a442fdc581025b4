//! The tables of a pod network, in which each node has a pod CIDR: one route per node, and services behind the gateway.

use std::net::SocketAddr;

use crate::{
    cluster::{Network, PodCidrs, Service},
    tables::{BackendSet, BackendSetKey, Clients, Route, Tables},
};

impl Tables {
    /// Adds routes to the other nodes' pod CIDRs.
    pub(super) fn add_pod_cidrs(&mut self, network: &Network, cidrs: &PodCidrs) {
        let (vni, Some(gateway)) = (network.vni, network.gateway_mac()) else { return };
        for (subnet, host, block) in cidrs.others() {
            self.routes
                .insert((vni, subnet), Route { vni, gateway, next: Some(host), pod_mask: block, mtu: None });
        }
    }

    /// Adds the frontends of a service. Its VIPs are outside the subnets and have no FDB entry.
    pub(super) fn add_frontends(&mut self, network: &Network, cidrs: &PodCidrs, service: &Service) {
        let (host, Some(gateway)) = (cidrs.own().host_mac(), network.gateway_mac()) else { return };
        // A backend that is not a pod is reached via the host, so the host's own flows to it return there
        // (`Connection::HAIRPIN`).
        let with_next_hop =
            |backend: &SocketAddr| (*backend, if cidrs.contains(backend.ip()) { gateway } else { host });
        for frontend in &service.frontends {
            let vip = self.vips.entry((network.vni, frontend.vip.ip())).or_default();
            for (clients, backends) in [
                (Clients::Internal, Some(&frontend.backends)),
                (Clients::External, frontend.external_backends.as_ref()),
            ] {
                let Some(backends) = backends else { continue };
                let key = BackendSetKey { protocol: frontend.protocol, port: frontend.vip.port(), clients };
                vip.backend_sets.insert(
                    key,
                    BackendSet {
                        backends: backends.iter().map(with_next_hop).collect(),
                        affinity: frontend.affinity,
                        ..BackendSet::default()
                    },
                );
            }
        }
    }
}
