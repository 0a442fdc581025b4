//! Computes the desired nftables rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use ipnet::IpNet;
use overlay_host::firewall::{ForwardRules, Interface, RestrictedPort, Rules, Translation};
use overlay_model::{
    cluster::{Cluster, EndpointId, Frontend, NodePort, Protocol, ServiceId},
    config::KEY_PORT,
    tables::state::State,
};

use super::{
    Firewall,
    ports::{Destination, HostPort, at_loopback, endpoint_ports, service_ports},
};
use crate::agent::endpoints::{Binding, Bindings};

impl Firewall {
    pub(super) fn desired_rules(&self, state: &State, bindings: &Bindings) -> Rules {
        let Some(cluster) = state.cluster() else { return Rules::default() };
        let vxlan = NodePort { port: self.vxlan_port, protocol: Protocol::Udp };
        let restricted = state.restricted_mesh_services();
        let interface = |(id, binding): (&EndpointId, &Binding)| {
            let (network, endpoint) = (cluster.networks.get(id.network())?, cluster.endpoints.get(id)?);
            // A host endpoint that a user added is meant to be reachable from containers.
            let is_open = network.host || !(network.egress || binding.published_only);
            let pods = cluster.pod_cidrs.contains_key(id.network());
            let bridges =
                state.underlay().filter(|_| network.egress && !pods).map(|host| &host.container_bridges);
            Some(Interface {
                device: binding.ifname.clone(),
                subnets: network.subnets.clone(),
                egress: network.egress,
                allowed: self.egress_config.allow.clone(),
                blocked_port: (!self.egress_config.allow.contains(&vxlan)).then_some(vxlan.port),
                host: is_open.then(|| endpoint.ips.clone()),
                published: state.is_published(id.network()),
                routed_clients: self.config.routed_clients && state.is_published(id.network()),
                pods,
                unmigrated_pods: cluster
                    .pod_cidrs
                    .get(id.network())
                    .map(|cidrs| IpNet::aggregate(&cidrs.unmigrated))
                    .unwrap_or_default(),
                host_backends: host_backends(cluster, state),
                closed_bridges: bridges.into_iter().flatten().cloned().collect(),
                deny_exemptions: state.deny_exemptions(id.network()),
                avoided_ports: Vec::new(),
                mesh_ports: mesh_ports(cluster, id.network()),
                closed_ports: (network.publish && !self.egress_config.is_set).then(|| self.own_ports()),
                masqueraded_clients: masqueraded_clients(cluster, &restricted, id.network()),
                shares_ports: network.publish,
                forward_rules: match (network.publish, self.config.forward_rules) {
                    (true, _) => ForwardRules::LikeDocker,
                    (false, true) => ForwardRules::DropPolicy,
                    (false, false) => ForwardRules::Off,
                },
                no_transit: Vec::new(),
                logs_drops: self.logs_drops,
                restricted_ports: self.restricted_ports(cluster, &restricted, id.network()),
            })
        };
        // Without an interface in the network, the host would route packets for its VIPs out of another device.
        let is_reachable = |port: &HostPort| match &port.to {
            Destination::Endpoint(_) => true,
            Destination::Service(id) => bindings.of_host().any(|(own, _)| own.network() == id.network()),
        };
        let ports = service_ports(cluster).into_iter().chain(endpoint_ports(cluster, bindings));
        let forwarded = ports.filter(|port| self.ports.is_forwarded(port) && is_reachable(port));
        let (mut translations, mut loopback) = (Vec::new(), Vec::new());
        for port in forwarded {
            if includes_loopback(&port, cluster, bindings) {
                loopback.extend(port.translations.iter().copied().flat_map(at_loopback));
            }
            translations.extend(port.translations);
        }
        // A port that names a loopback address comes first.
        translations.extend(loopback);
        let mut interfaces: Vec<_> = bindings.of_host().filter_map(interface).collect();
        if let Some(first) = interfaces.first_mut() {
            first.no_transit.clone_from(&self.no_transit);
        }
        if interfaces.iter().any(|interface| interface.pods) {
            translations.extend(
                frontends(cluster).flat_map(|frontend| frontend_translations(frontend, frontend.vip)),
            );
        }
        if self.is_bypassed {
            let udp = translations.iter().filter(|port| port.protocol == Protocol::Udp);
            let ports: BTreeSet<u16> = udp.map(|port| port.port).collect();
            for interface in &mut interfaces {
                interface.avoided_ports.extend(&ports);
            }
        }
        Rules { interfaces, translations }
    }

    fn restricted_ports(
        &self,
        cluster: &Cluster,
        services: &BTreeSet<&ServiceId>,
        network: &str,
    ) -> Vec<RestrictedPort> {
        let ports = cluster.published.iter().filter_map(|(at, to)| {
            let vni =
                to.mesh_vni.filter(|_| to.service.network() == network && services.contains(&to.service))?;
            Some(RestrictedPort { at: *at, vni, vxlan_port: self.vxlan_port })
        });
        ports.collect()
    }

    /// The ports of the agent and of the Docker plugin.
    fn own_ports(&self) -> Vec<NodePort> {
        let tcp = [self.vxlan_port, KEY_PORT].into_iter().chain(self.metrics_port);
        self.ports.reserved().chain(tcp.map(|port| NodePort { port, protocol: Protocol::Tcp })).collect()
    }
}

/// Whether a host port of all addresses is open on loopback too, as with the networks that ours replace: Docker's with the option
/// `publish`, and those of podman and containerd. Podman listens on the port itself, so a connection would hang otherwise.
fn includes_loopback(port: &HostPort, cluster: &Cluster, bindings: &Bindings) -> bool {
    let Destination::Endpoint(id) = &port.to else { return false };
    bindings.is_attachment(id) && !cluster.pod_cidrs.contains_key(id.network())
        || cluster.networks.get(id.network()).is_some_and(|network| network.publish)
}

fn mesh_ports(cluster: &Cluster, network: &str) -> Vec<NodePort> {
    let ports = cluster.published.iter().filter(|(_, to)| to.is_mesh() && to.service.network() == network);
    ports.map(|(at, _)| *at).collect()
}

/// The clients that a task would not reply to through its default route, because they are in one of its subnets. The routing
/// mesh serves those. Ingress rules would take them for a node, so a `restricted` service does not.
fn masqueraded_clients(
    cluster: &Cluster,
    restricted: &BTreeSet<&ServiceId>,
    network: &str,
) -> Vec<(IpAddr, IpNet)> {
    let meshed = cluster.published.values().filter(|to| to.is_mesh() && to.service.network() == network);
    let services: BTreeMap<_, _> = meshed
        .filter(|to| !restricted.contains(&to.service))
        .map(|to| (&to.service, &to.foreign_subnets))
        .collect();
    let mut clients = Vec::new();
    for (id, foreign) in services {
        let Some(service) = cluster.services.get(id) else { continue };
        let same = cluster.services.keys().filter(|other| other.name() == id.name());
        let own = same.filter_map(|other| cluster.networks.get(other.network())).flat_map(|own| &own.subnets);
        for subnet in own.chain(foreign) {
            let vips = service.vips.iter().filter(|vip| vip.is_ipv4() == subnet.addr().is_ipv4());
            clients.extend(vips.map(|vip| (*vip, *subnet)));
        }
    }
    clients
}

fn frontends(cluster: &Cluster) -> impl Iterator<Item = &Frontend> {
    cluster.services.values().flat_map(|service| &service.frontends)
}

/// DNAT for the node port and external IPs of a Kubernetes Service. No socket reserves these ports, because the API
/// server allocates them.
fn frontend_translations(frontend: &Frontend, to: SocketAddr) -> impl Iterator<Item = Translation> {
    let (protocol, port) = (frontend.protocol, frontend.vip.port());
    let node_port =
        frontend.node_port.map(|port| Translation { protocol, address: None, port, to, from: None });
    let external = move |&(ip, from)| Translation { protocol, address: Some(ip), port, to, from };
    node_port.into_iter().chain(frontend.external_ips.iter().map(external))
}

/// DNAT to a `hostNetwork` backend that gets all external clients of this node under `externalTrafficPolicy: Local`. The
/// programs would have to replace the client's address to return the flow to the host.
fn host_backends(cluster: &Cluster, state: &State) -> Vec<Translation> {
    let Some(underlay) = state.underlay() else { return Vec::new() };
    let direct = frontends(cluster).filter(|frontend| frontend.from_node.is_some()).filter_map(|frontend| {
        let [only] = frontend.external.as_ref().unwrap_or(&frontend.internal).active[..] else { return None };
        underlay.local_ips.contains(&only.ip()).then(|| frontend_translations(frontend, only))
    });
    direct.flatten().collect()
}
