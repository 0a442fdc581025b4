//! The exceptions to how a frontend treats its clients: those that it masquerades, and those that it does not balance.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use ipnet::IpNet;

use super::{State, published::node_addresses};
use crate::cluster::{Backends, Frontend, ServiceId, Translation};

impl State {
    /// The VIPs of a network whose clients are masqueraded, each with a subnet of those clients.
    ///
    /// A task would not reply through its default route to a client in one of its subnets, which the routing mesh serves.
    /// Ingress rules would take such a client for a node, so a `restricted` service does not masquerade it.
    pub fn masqueraded_clients(
        &self,
        network: &str,
        restricted: &BTreeSet<&ServiceId>,
    ) -> Vec<(IpAddr, IpNet)> {
        let Some(cluster) = self.cluster() else { return Vec::new() };
        let meshed = cluster.published.values().filter(|to| to.is_mesh() && to.service.network() == network);
        let services: BTreeMap<_, _> = meshed
            .filter(|to| !restricted.contains(&to.service))
            .map(|to| (&to.service, &to.foreign_subnets))
            .collect();
        let mut clients = Vec::new();
        for (id, foreign) in services {
            let Some(service) = cluster.services.get(id) else { continue };
            let same = cluster.services.keys().filter(|other| other.name() == id.name());
            let own =
                same.filter_map(|other| cluster.networks.get(other.network())).flat_map(|own| &own.subnets);
            for subnet in own.chain(foreign) {
                let vips = service.vips.iter().filter(|vip| vip.is_ipv4() == subnet.addr().is_ipv4());
                clients.extend(vips.map(|vip| (*vip, *subnet)));
            }
        }
        for (_, service) in
            cluster.services.iter().filter(|(id, service)| service.masquerades && id.network() == network)
        {
            clients.extend(service.vips.iter().map(|vip| (*vip, IpNet::new_assert(*vip, 0).trunc())));
        }
        clients
    }

    /// The rules that lead external clients straight to a `hostNetwork` backend on this node.
    pub fn host_backends(&self) -> Vec<Translation> {
        let Some((cluster, underlay)) = self.cluster().zip(self.underlay()) else { return Vec::new() };
        let mut rules = Vec::new();
        for frontend in cluster.services.values().flat_map(|service| &service.frontends) {
            // The programs would have to replace the client's address to return the flow to the host.
            if frontend.from_node.is_some()
                && let [only] = frontend.external.as_ref().unwrap_or(&frontend.internal).active[..]
                && underlay.local_ips.contains(&only.ip())
            {
                rules.extend(frontend.translations(only));
            }
            // Another node has chosen this backend already.
            let own = frontend.own_backends();
            for &to in own.iter().filter(|at| underlay.local_ips.contains(&at.ip())) {
                let rule = Translation {
                    protocol: frontend.protocol,
                    address: Some(to.ip()),
                    port: to.port(),
                    to,
                    from: None,
                };
                let nodes = cluster
                    .nodes
                    .values()
                    .flat_map(node_addresses)
                    .chain(own.iter().map(SocketAddr::ip))
                    .filter(|ip| ip.is_ipv4() == to.is_ipv4());
                rules.extend(nodes.map(|ip| Translation { from: Some(ip.into()), ..rule }));
            }
        }
        rules
    }
}

impl Frontend {
    /// The serving backends that listen at its own node port, or at one of its external IPs and its port.
    fn own_backends(&self) -> BTreeSet<SocketAddr> {
        if self.node_port.is_none() && self.external_ips.is_empty() {
            return BTreeSet::new();
        }
        let sets = [&self.internal].into_iter().chain(&self.external).chain(&self.from_node);
        let all = sets.flat_map(|Backends { active, draining, .. }| active.iter().chain(draining).copied());
        let is_external = |at: &SocketAddr| {
            at.port() == self.vip.port() && self.external_ips.iter().any(|(ip, _)| *ip == at.ip())
        };
        all.filter(|at| self.node_port == Some(at.port()) || is_external(at)).collect()
    }
}
