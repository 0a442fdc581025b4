//! The tables of a pod network, in which each node has a pod CIDR: one route per node, and services behind the gateway.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use crate::{
    cluster::{Backends, Cluster, Frontend, Network, PodCidrs, Service, ServiceChanges, ServiceId},
    tables::{BackendSet, BackendSetKey, Clients, Route, Tables, Vip, event::Underlay},
};

/// With this mask, `pod_mac` derives the host's MAC address from the first address of its pod CIDR: both numbers are even.
const HOST_MASK: u16 = 1;

impl Tables {
    /// Adds routes to the other nodes' pod CIDRs, and the addresses that hosts have had under flannel.
    pub(super) fn add_pod_cidrs(&mut self, network: &Network, cidrs: &PodCidrs) {
        let (vni, Some(gateway)) = (network.vni, network.gateway_mac()) else { return };
        for (subnet, host, pod_mask) in cidrs.others() {
            let route = Route { vni, gateway, next: Some(host), pod_mask, mtu: None };
            self.routes.insert((vni, subnet), route);
            if cidrs.migrated.contains(&subnet) {
                self.routes.insert((vni, subnet.network().into()), Route { pod_mask: HOST_MASK, ..route });
            }
        }
        let own = cidrs.own().subnets().iter().filter(|subnet| cidrs.migrated.contains(subnet));
        self.neigh.extend(own.map(|subnet| ((vni, subnet.network()), cidrs.own().host_mac())));
    }

    /// Adds the frontends of a service. Its VIPs are outside the subnets and have no FDB entry.
    ///
    /// Anyone may list any address as an external IP. It never displaces a VIP or a pod, nor an earlier service's port.
    pub(super) fn add_frontends(&mut self, network: &Network, cidrs: &PodCidrs, service: &Service) {
        let (host, Some(gateway)) = (cidrs.own().host_mac(), network.gateway_mac()) else { return };
        // A backend that is not a pod is reached via the host, so the host's own flows to it return there
        // (`Connection::HAIRPIN`).
        let with_next_hop =
            |backend: &SocketAddr| (*backend, if cidrs.contains(backend.ip()) { gateway } else { host });
        for Frontend { protocol, vip, internal, external, from_node, direct, affinity, .. } in
            &service.frontends
        {
            let key =
                |at: &SocketAddr, clients| BackendSetKey { protocol: *protocol, port: at.port(), clients };
            let set = |backends: &Backends| BackendSet {
                backends: backends.active.iter().map(with_next_hop).collect(),
                draining: backends.draining.clone(),
                drops_if_empty: backends.drops,
                affinity: *affinity,
            };
            let entry = self.vips.entry((network.vni, vip.ip())).or_default();
            if entry.is_shared {
                *entry = Vip::default();
            }
            entry.backend_sets.insert(key(vip, Clients::Internal), set(internal));
            for (clients, backends) in [(Clients::External, external), (Clients::Node, from_node)] {
                entry
                    .backend_sets
                    .extend(backends.as_ref().map(|backends| (key(vip, clients), set(backends))));
            }
            let Some(from_node) = from_node else { continue };
            for at in direct.iter().filter(|at| !cidrs.contains(at.ip())) {
                let shared = || Vip { is_shared: true, ..Vip::default() };
                let entry = self.vips.entry((network.vni, at.ip())).or_insert_with(shared);
                if entry.is_shared {
                    entry.backend_sets.entry(key(at, Clients::Internal)).or_insert_with(|| set(from_node));
                }
            }
        }
    }

    /// Leaves a VIP of a pod network to the host if the host has that address, as for a node-local DNS cache.
    pub(super) fn remove_local_vips(&mut self, cluster: &Cluster, underlay: &Underlay) {
        for network in cluster.pod_cidrs.keys().filter_map(|name| cluster.networks.get(name)) {
            for key in underlay.local_ips.iter().map(|ip| (network.vni, *ip)) {
                if self.vips.get(&key).is_some_and(|vip| !vip.is_shared) {
                    self.vips.remove(&key);
                }
            }
        }
    }
}

/// The services that may have a VIP entry in common with a changed one. An entry must be computed from all of them.
pub(super) fn sharing_services(cluster: &Cluster, changes: &ServiceChanges) -> Vec<ServiceId> {
    let before = changes.keys().filter_map(|id| cluster.services.get(id));
    let mut changed = before.chain(changes.values().flatten());
    let all = cluster.services.values().chain(changes.values().flatten());
    let shared: BTreeSet<IpAddr> = all.flat_map(Service::shared_ips).collect();
    let shares = |service: &Service| {
        service.shared_ips().next().is_some() || service.vips.iter().any(|vip| shared.contains(vip))
    };
    if !changed.any(shares) {
        return Vec::new();
    }
    cluster.services.iter().filter(|(_, service)| shares(service)).map(|(id, _)| id.clone()).collect()
}
