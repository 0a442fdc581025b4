//! `State::tables`: computes the desired tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_common::{MacAddr, Vni, alias, map::MAX_UPLINKS};

use super::{HostSide, Naming, State, policy::Part};
use crate::{
    cluster::{Cluster, Endpoint, EndpointId, Network, NodeKind, Service, ServiceId, derived_mac, vip_mac},
    tables::{
        DerivedIps, FdbEntry, FdbTarget, Hook, Ifindex, Net, NodeEntry, Port, Program, Tables, Vip, Vtep,
        event::{Framing, NextHop, PortPeer, Underlay},
        policy::PortPolicy,
    },
};

/// FDB entries, collected before the map is built.
type FdbEntries = Vec<((Vni, MacAddr), FdbEntry)>;

impl State {
    /// The desired tables. Returns `None` until the cluster and underlay are known, and while the cluster file lacks
    /// this node; the installed tables then stay as they are.
    ///
    /// An entry refers only to networks and VTEPs that are in the tables too.
    pub fn tables(&self) -> Option<Tables> {
        let cluster = self.cluster()?;
        let underlay = self.underlay()?;
        if self.naming == Naming::Declared {
            self.own_node()?;
        }
        let mut tables = self.base_tables(cluster, underlay);
        self.add_endpoints(&mut tables, cluster, underlay, cluster.endpoints.iter());
        for (network, nodes) in self.senders(cluster) {
            for node in nodes {
                self.add_member(&mut tables, cluster, underlay, (network, node));
            }
        }
        for entry in &cluster.services {
            tables.add_service(cluster, entry);
        }
        tables.remove_local_vips(cluster, underlay);
        for network in cluster.networks.values() {
            let has_services = self.with_routed_services.contains(&network.name)
                || self.translates_published(network)
                || self.has_host_gateway(network);
            tables.add_gateway(network, has_services, self.dns_device);
        }
        self.add_routes(&mut tables, cluster);
        self.add_ingress_routes(&mut tables, cluster);
        self.add_xdp_ports(&mut tables, underlay);
        self.add_container_ports(&mut tables, cluster, underlay);
        self.add_host_gateways(&mut tables, cluster);
        self.add_listeners(&mut tables, cluster, underlay, |_| true);
        self.add_policies(&mut tables, cluster, &Part::EVERYTHING);
        Some(tables)
    }

    /// Adds the entries for these endpoints.
    pub(super) fn add_endpoints<'c>(
        &self,
        tables: &mut Tables,
        cluster: &'c Cluster,
        underlay: &Underlay,
        endpoints: impl Iterator<Item = (&'c EndpointId, &'c Endpoint)>,
    ) {
        // Building the B-tree from a list is faster and leaves its nodes full.
        let mut fdb_entries = Vec::with_capacity(endpoints.size_hint().0);
        for entry in endpoints {
            self.add_endpoint((tables, &mut fdb_entries), cluster, underlay, entry);
        }
        tables.fdb = fdb_entries.into_iter().collect();
    }

    fn add_endpoint(
        &self,
        (tables, fdb_entries): (&mut Tables, &mut FdbEntries),
        cluster: &Cluster,
        underlay: &Underlay,
        (id, endpoint): (&EndpointId, &Endpoint),
    ) {
        let Some(network) = cluster.networks.get(endpoint.network.as_str()) else { return };
        if endpoint.node == self.node_name {
            if let Some(HostSide { ifindex, peer: behind }) = self.ports.get(id).copied() {
                let (host, published) = (behind.is_host(), self.published.contains(&network.name));
                let is_egress = host && network.egress;
                let forwards = is_egress
                    || host && published
                    || !endpoint.allowed_ips.is_empty()
                    || !endpoint.allowed_macs.is_empty();
                let is_recorded = self.is_recording && !host;
                let target = FdbTarget::Local {
                    ifindex,
                    forwards,
                    host,
                    published: published || host && self.translates_published(network),
                    policy: is_recorded,
                };
                // The host may connect to such a container from the gateway's address.
                let is_admin = network.egress && endpoint.is_network_admin();
                let is_translated =
                    self.has_services(network) || !host && self.has_host_gateway(network) || is_admin;
                fdb_entries.extend(tables.add_addresses(network, endpoint, target, is_translated));
                let host_end = if let PortPeer::Host { end } = behind { end } else { None };
                let port = Port {
                    egress: is_egress,
                    external_clients: host && published,
                    direct: self.may_send_direct(network, endpoint),
                    policy: PortPolicy { is_recorded, ..PortPolicy::default() },
                    host_end,
                    allow_dhcp_server: self.may_serve_dhcp(endpoint, is_egress),
                    ..plain_port(network, endpoint)
                };
                tables.ports.insert(ifindex, port);
                let guards = [Program::FromContainer, Program::Unguarded];
                tables.hooks.extend(guards.map(|program| Hook { program, ifindex }));
                let is_netkit = behind == PortPeer::Netkit;
                tables.hooks.extend(is_netkit.then_some(Hook { program: Program::FromNetkit, ifindex }));
            }
        } else if let Some(node) = self.remote_node(cluster, underlay.vteps, &endpoint.node) {
            let vtep = self.destination_vtep(underlay, node, network.encrypted);
            let target = FdbTarget::Remote { vtep, encrypted: network.encrypted };
            fdb_entries.extend(tables.add_addresses(network, endpoint, target, self.has_services(network)));
        }
    }

    /// Whether a network's frames may belong to flows to VIPs, its own or those of a routed network.
    fn has_services(&self, network: &Network) -> bool {
        self.with_services.contains(&network.name) || self.with_routed_services.contains(&network.name)
    }

    /// The tables without any endpoint.
    fn base_tables(&self, cluster: &Cluster, underlay: &Underlay) -> Tables {
        let uplinks: BTreeSet<_> = underlay.next_hops.values().flat_map(NextHop::devices).collect();
        let node = NodeEntry {
            vtep_v4: underlay.vteps.v4(),
            vtep_v6: underlay.vteps.v6(),
            alias: alias::of(&self.node_name),
            id: self.id,
            underlay: underlay.ifindex,
            mac: underlay.mac,
            udp_port: self.udp_port,
            anchors: underlay.anchors,
            shared: underlay.shared,
            shared_vni: cluster
                .networks
                .values()
                .any(|network| underlay.foreign_vnis.contains_key(&network.vni)),
            direct: false,
            balances: self.balances_in_tc,
            balances_local: self.balances_local,
            uplinks: uplinks.into_iter().take(MAX_UPLINKS).collect(),
        };
        let nic_hooks = |(ifindex, framing): (&Ifindex, &Framing)| {
            let programs = match framing {
                Framing::Ethernet => [Program::FromUnderlay, Program::ToUnderlay],
                Framing::Ip => [Program::FromL3, Program::ToL3],
            };
            programs.map(|program| Hook { program, ifindex: *ifindex })
        };
        let mut hooks: BTreeSet<Hook> = underlay.nics.iter().flat_map(nic_hooks).collect();
        hooks.extend(
            underlay.xdp.then_some(Hook { program: Program::XdpUnderlay, ifindex: underlay.ifindex }),
        );
        hooks.extend(underlay.anchors.iter().map(|ifindex| Hook { program: Program::FromAnchor, ifindex }));
        hooks.extend(
            underlay.wireguard.iter().map(|ifindex| Hook { program: Program::FromWireguard, ifindex }),
        );
        hooks.extend(self.dns_device.map(|ifindex| Hook { program: Program::FromDns, ifindex }));
        let nets = cluster.networks.values();
        Tables {
            node: Some(node),
            nets: nets
                .map(|network| {
                    (network.vni, Net { direct: self.is_direct(&network.name), ..net(network, underlay) })
                })
                .collect(),
            vteps: self.vtep_entries(cluster, underlay),
            hooks,
            ..Tables::default()
        }
    }

    /// The VTEPs. Across NAT, a node has one for encrypted networks and another for unencrypted ones.
    fn vtep_entries(&self, cluster: &Cluster, underlay: &Underlay) -> BTreeMap<IpAddr, Vtep> {
        let peers = self.peers(underlay.vteps, self.active_round());
        let unrouted =
            Vtep { next_hop: None, secondary: None, external: false, keyed: false, is_alias: false };
        let mut vteps = BTreeMap::new();
        for node in self.remote_nodes(cluster, underlay.vteps) {
            let alias = self.alias(underlay.vteps, node);
            let is_keyed = node.keys.iter().any(|key| peers.contains_key(&key.key));
            for encrypted in [false, true] {
                let vtep = self.destination_vtep(underlay, node, encrypted);
                let entry = self.outer_addresses(underlay, node, encrypted).map(|addresses| Vtep {
                    next_hop: underlay.next_hops.get(&vtep).cloned(),
                    secondary: addresses.besides(vtep),
                    external: node.kind == NodeKind::External,
                    keyed: is_keyed && encrypted,
                    is_alias: alias == Some(vtep),
                });
                vteps.insert(vtep, entry.unwrap_or_else(|| unrouted.clone()));
            }
            // The programs reply only to the probes of VTEPs.
            for candidate in Self::probed_candidates(underlay, node) {
                vteps.entry(candidate).or_insert_with(|| unrouted.clone());
            }
        }
        vteps
    }
}

fn net(network: &Network, underlay: &Underlay) -> Net {
    let subnet = network.subnets.iter().find_map(|subnet| match subnet {
        IpNet::V4(subnet) => Some(subnet.trunc()),
        IpNet::V6(_) => None,
    });
    let gateways = || network.gateways.iter();
    Net {
        encrypted: network.encrypted,
        wireguard: underlay.wireguard.active.filter(|_| network.encrypted),
        shared_vni: underlay.foreign_vnis.contains_key(&network.vni),
        direct: false,
        translated: network.is_translated(),
        subnet,
        gateway_v4: gateways().find_map(|ip| if let IpAddr::V4(ip) = ip { Some(*ip) } else { None }),
        gateway_v6: gateways().find_map(|ip| if let IpAddr::V6(ip) = ip { Some(*ip) } else { None }),
    }
}

impl Tables {
    /// Adds the endpoint's NEIGH entries and returns its FDB entries.
    fn add_addresses(
        &mut self,
        network: &Network,
        endpoint: &Endpoint,
        target: FdbTarget,
        services: bool,
    ) -> impl Iterator<Item = ((Vni, MacAddr), FdbEntry)> {
        let derived = DerivedIps::of(endpoint.mac, &endpoint.ips);
        let derived_ips: Vec<IpAddr> = derived.ips(endpoint.mac).collect();
        for ip in endpoint.ips.iter().filter(|ip| !derived_ips.contains(ip)) {
            self.neigh.insert((network.vni, *ip), endpoint.mac);
        }
        endpoint.macs().map(move |mac| {
            let derived = if mac == endpoint.mac { derived } else { DerivedIps::default() };
            (
                (network.vni, mac),
                FdbEntry { target: target.clone(), derived, router: endpoint.allow_ra, services },
            )
        })
    }

    /// Adds a service's VIPs, each with the backends that have an address of its family.
    pub(super) fn add_service(&mut self, cluster: &Cluster, (id, service): (&ServiceId, &Service)) {
        let Some(network) = cluster.networks.get(id.network()) else { return };
        if let Some(blocks) = cluster.pod_cidrs.get(&network.name) {
            return self.add_frontends(network, blocks, service);
        }
        let backends = cluster.backends(id, service);
        for vip in &service.vips {
            let address =
                |endpoint: &Endpoint| endpoint.ips.iter().copied().find(|ip| ip.is_ipv4() == vip.is_ipv4());
            let addresses = backends.iter().filter_map(|(_, backend)| Some((address(backend)?, backend.mac)));
            let mut ports = service.ports.clone();
            ports.sort_unstable();
            let mut entry = Vip { ports, backends: addresses.collect(), ..Vip::default() };
            if cluster.keeps_published_ports(id) {
                entry.list_published(cluster.published.iter().filter(|(_, to)| to.service == *id));
            }
            let (mac, named) = (vip_mac(*vip), !service.ports.is_empty());
            let derived = DerivedIps { ipv4: vip.is_ipv4(), link_local: false };
            if vip.is_ipv6() {
                self.neigh.insert((network.vni, *vip), mac);
            }
            self.fdb.insert(
                (network.vni, mac),
                FdbEntry { target: FdbTarget::Service { named }, derived, router: false, services: true },
            );
            self.vips.insert((network.vni, *vip), entry);
        }
    }

    /// Adds a network's gateway, which each node provides for its own containers. `services` says whether it routes to
    /// the services of other networks.
    fn add_gateway(&mut self, network: &Network, services: bool, dns_device: Option<Ifindex>) {
        let (routing, server) = (network.gateway_mac(), dns_device.filter(|_| network.dns));
        // In a network that has no gateway otherwise, its addresses serve only DNS.
        let Some(mac) = routing.or_else(|| server.and(derived_mac(&network.gateways))) else { return };
        let derived = DerivedIps::of(mac, &network.gateways);
        let derived_ips: Vec<IpAddr> = derived.ips(mac).collect();
        for ip in network.gateways.iter().filter(|ip| !derived_ips.contains(ip)) {
            self.neigh.insert((network.vni, *ip), mac);
        }
        let target = server.map_or(FdbTarget::Gateway, |server| FdbTarget::DnsGateway { server });
        let entry = FdbEntry { target, derived, router: routing.is_some(), services };
        // An endpoint that was given this MAC address keeps it.
        self.fdb.entry((network.vni, mac)).or_insert(entry);
        if let Some(server) = server {
            let (target, derived) = (FdbTarget::Dns { server }, DerivedIps::default());
            let entry = FdbEntry { target, derived, router: false, services: false };
            self.fdb.entry((network.vni, overlay_common::dns::SERVER_MAC)).or_insert(entry);
        }
    }
}

/// An endpoint's port with its allowed sources, and no further feature.
fn plain_port(network: &Network, endpoint: &Endpoint) -> Port {
    let own = endpoint.ips.iter().copied().chain([IpAddr::from(endpoint.mac.link_local())]);
    Port {
        vni: network.vni,
        macs: endpoint.macs().collect(),
        allowed: own.map(IpNet::from).chain(endpoint.allowed_ips.iter().copied()).collect(),
        allow_ra: endpoint.allow_ra,
        allow_dhcp_server: false,
        external_clients: false,
        egress: false,
        direct: false,
        translated: network.is_translated(),
        policy: PortPolicy::default(),
        host_end: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::sample::without_endpoints;

    #[test]
    fn a_network_has_the_first_gateway_of_each_family() {
        let gateways = |list: &str| {
            let text =
                without_endpoints().replace("gateways = [\"10.1.0.254\"]", &format!("gateways = [{list}]"));
            let net = net(
                &Cluster::parse(&text).expect("valid").networks["blue"],
                &super::super::tests::underlay(),
            );
            (net.gateway_v4.map(|ip| ip.to_string()), net.gateway_v6.map(|ip| ip.to_string()))
        };
        let (v4, v6) = (Some("10.1.0.254".to_owned()), Some("fd00:1::fe".to_owned()));
        assert_eq!(gateways(""), (None, None));
        assert_eq!(gateways("\"10.1.0.254\""), (v4.clone(), None));
        assert_eq!(gateways("\"fd00:1::fe\""), (None, v6.clone()));
        let many = "\"fd00:1::fe\", \"10.1.0.254\", \"10.1.0.253\", \"fd00:1::fd\"";
        assert_eq!(gateways(many), (v4, v6));
    }
}
