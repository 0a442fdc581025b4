//! Converts between table entries and map values.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};
use overlay_common::{
    Ip16, MacAddr, Vni,
    map::{self, Prefix, Slice},
    policy::Lists,
    probe::NodeId,
    vxlan,
};
use overlay_model::{
    datapath::DatapathError,
    tables::{
        Anchors, DerivedIps, FdbEntry, FdbTarget, Ifindex, Net, NodeEntry, Port, Vtep,
        event::NextHop,
        policy::{PolicyId, PortPolicy},
    },
};

use super::errors::unsupported;

pub(super) fn node(entry: &NodeEntry) -> map::NodeConfig {
    let vteps = (entry.vtep_v4, entry.vtep_v6);
    let mut config = map::NodeConfig::new(vteps, entry.underlay.0, entry.udp_port);
    let index = |anchor: Option<Ifindex>| anchor.map_or(0, |ifindex| ifindex.0);
    (config.anchor_v4, config.anchor_v6) = (index(entry.anchors.v4), index(entry.anchors.v6));
    config.mac = entry.mac;
    config.alias = entry.alias.octets();
    config.id = entry.id.to_bits();
    for (slot, uplink) in config.uplinks.iter_mut().zip(&entry.uplinks) {
        *slot = uplink.0;
    }
    let shared_vni = if entry.shared_vni { map::NodeConfig::SHARED_VNI } else { 0 };
    let direct = if entry.direct { map::NodeConfig::DIRECT } else { 0 };
    let balances = if entry.balances { map::NodeConfig::BALANCES } else { 0 };
    let local = if entry.balances_local { map::NodeConfig::BALANCES_LOCAL } else { 0 };
    config.flags =
        shared_vni | direct | balances | local | if entry.shared { map::NodeConfig::SHARED } else { 0 };
    config
}

/// Decodes `CONFIG`; `None` if it was never written.
pub(super) fn decode_node(config: map::NodeConfig) -> Option<NodeEntry> {
    let (vtep_v4, vtep_v6) = config.vteps();
    let device = |index: u32| (index != 0).then_some(Ifindex(index));
    (config.udp_port() != 0).then(|| NodeEntry {
        vtep_v4,
        vtep_v6,
        underlay: Ifindex(config.underlay),
        mac: config.mac,
        alias: config.alias.into(),
        id: NodeId::from_bits(config.id),
        udp_port: config.udp_port(),
        anchors: Anchors { v4: device(config.anchor_v4), v6: device(config.anchor_v6) },
        uplinks: config.uplinks.into_iter().filter_map(device).collect(),
        shared: config.flags & map::NodeConfig::SHARED != 0,
        shared_vni: config.flags & map::NodeConfig::SHARED_VNI != 0,
        direct: config.flags & map::NodeConfig::DIRECT != 0,
        balances: config.flags & map::NodeConfig::BALANCES != 0,
        balances_local: config.flags & map::NodeConfig::BALANCES_LOCAL != 0,
    })
}

/// Encodes a network. `slice` is its range of `FDB_V4`.
pub(super) fn net(net: &Net, slice: Slice) -> map::Net {
    let shared_vni = if net.shared_vni { map::Net::SHARED_VNI } else { 0 };
    let direct = if net.direct { map::Net::DIRECT } else { 0 };
    let translated = if net.translated { map::Net::TRANSLATED } else { 0 };
    let flags = shared_vni | direct | translated | if net.encrypted { map::Net::ENCRYPTED } else { 0 };
    let wireguard = net.wireguard.map_or(0, |ifindex| ifindex.0);
    let mut value =
        map::Net::new(flags).with_gateways(net.gateway_v4, net.gateway_v6).with_wireguard(wireguard);
    if let Some(subnet) = net.subnet {
        (value.subnet, value.prefix_len) = (subnet.network().into(), subnet.prefix_len());
    }
    value.slice = slice;
    value
}

pub(super) fn decode_net(net: map::Net) -> Net {
    let subnet = Ipv4Net::new(net.subnet.into(), net.prefix_len).ok().filter(|_| net.prefix_len != 0);
    Net {
        encrypted: net.flags & map::Net::ENCRYPTED != 0,
        wireguard: net.wireguard().map(Ifindex),
        shared_vni: net.flags & map::Net::SHARED_VNI != 0,
        direct: net.flags & map::Net::DIRECT != 0,
        translated: net.flags & map::Net::TRANSLATED != 0,
        subnet,
        gateway_v4: net.gateway_v4().map(Ipv4Addr::from),
        gateway_v6: net.gateway_v6().map(Ip16::octets).map(Ipv6Addr::from),
    }
}

pub(super) fn member(net: map::Net) -> map::Member {
    let encrypted = net.flags & map::Net::ENCRYPTED != 0;
    map::Member { flags: if encrypted { map::Member::ENCRYPTED } else { 0 }, slice: net.slice }
}

/// The `MEMBERS` value, under VNI 0, that marks a VTEP as part of the cluster.
pub(super) const CLUSTER: map::Member = map::Member { flags: 0, slice: Slice::NONE };

/// Builds a VTEP's outer header template. It is unrouted if this node has no address of that family or no next hop.
pub(super) fn vtep(node: &NodeEntry, addr: IpAddr, vtep: &Vtep) -> vxlan::Vtep {
    let routed = vtep.next_hop.as_ref().and_then(|hop| routed(node, addr, vtep.is_alias, route(hop)));
    let mut template = routed.unwrap_or(vxlan::Vtep::unrouted(addr.into()));
    template.other = vtep.secondary.map_or(Ip16::ZERO, Ip16::from);
    if vtep.external {
        template.flags |= vxlan::Vtep::EXTERNAL;
    }
    if template.is_routed() && multipath(vtep).is_some() {
        template.flags |= vxlan::Vtep::MULTIPATH;
    }
    let is_on_link = vtep.next_hop.as_ref().is_some_and(|hop| hop.node_mac(addr).is_ok());
    if template.is_routed() && is_on_link && !vtep.external {
        template.flags |= vxlan::Vtep::ON_LINK;
    }
    if vtep.is_alias {
        template.flags |= vxlan::Vtep::ALIAS;
    }
    if vtep.keyed {
        template.flags |= vxlan::Vtep::KEYED;
    }
    template
}

fn routed(node: &NodeEntry, addr: IpAddr, is_alias: bool, route: vxlan::Route) -> Option<vxlan::Vtep> {
    match addr {
        IpAddr::V4(remote) if is_alias => Some(vxlan::Vtep::v4(node.alias, remote, node.udp_port, route)),
        IpAddr::V4(remote) => Some(vxlan::Vtep::v4(node.vtep_v4?, remote, node.udp_port, route)),
        IpAddr::V6(remote) => Some(vxlan::Vtep::v6(node.vtep_v6?, remote, node.udp_port, route)),
    }
}

fn route(hop: &NextHop) -> vxlan::Route {
    let NextHop { ifindex, via, mac, source_mac, inner_mtu, .. } = *hop;
    vxlan::Route { ifindex: ifindex.0, next_hop: via, src_mac: source_mac, dst_mac: mac, inner_mtu }
}

/// The `MULTIPATH` value of a VTEP, if its route has several next hops.
pub(super) fn multipath(vtep: &Vtep) -> Option<vxlan::Multipath> {
    let hops = vtep.next_hop.as_ref().map(|hop| &hop.multipath).filter(|hops| !hops.is_empty())?;
    Some(vxlan::Multipath::new(hops.iter().map(|(device, via)| vxlan::Via::new(device.0, *via))))
}

pub(super) fn decode_vtep(vtep: &vxlan::Vtep, multipath: Option<&vxlan::Multipath>) -> Vtep {
    let (source_mac, dst) = vtep.macs();
    let mac = (vtep.flags & vxlan::Vtep::NEXT_HOP_MAC != 0).then_some(dst);
    let decode = |via: &vxlan::Via| (Ifindex(via.ifindex), via.addr());
    let (ifindex, via) = decode(&vtep.via);
    let multipath = multipath.into_iter().flat_map(vxlan::Multipath::hops).map(decode).collect();
    let hop = NextHop { ifindex, via, mac, source_mac, inner_mtu: vtep.inner_mtu, multipath };
    Vtep {
        next_hop: vtep.is_routed().then_some(hop),
        secondary: (vtep.other != Ip16::ZERO).then(|| vtep.other.to_ip()),
        external: vtep.flags & vxlan::Vtep::EXTERNAL != 0,
        keyed: vtep.is_keyed(),
        is_alias: vtep.flags & vxlan::Vtep::ALIAS != 0,
    }
}

/// Encodes a port. `slice` is its network's range of `FDB_V4`.
pub(super) fn port(port: &Port, slice: Slice) -> Result<map::Port, DatapathError> {
    let prefixes: Vec<_> = port.allowed.iter().map(|net| Prefix::new(net.addr(), net.prefix_len())).collect();
    let ra = if port.allow_ra { map::Port::ALLOW_RA } else { 0 };
    let dhcp = if port.allow_dhcp_server { map::Port::ALLOW_DHCP_SERVER } else { 0 };
    let external_clients = if port.external_clients { map::Port::INGRESS } else { 0 };
    let egress = if port.egress { map::Port::EGRESS } else { 0 };
    let direct = if port.direct { map::Port::DIRECT } else { 0 };
    let translated = if port.translated { map::Port::TRANSLATED } else { 0 };
    let flags = ra | dhcp | external_clients | egress | direct | translated;
    let mut value = map::Port::new(port.vni, &port.macs, &prefixes, flags)
        .ok_or_else(|| unsupported("a port with more MAC addresses or prefixes than a port holds"))?;
    value.slice = slice;
    if port.policy.is_tracked() {
        let list = |id: Option<PolicyId>| id.map_or(0, |id| id.0);
        value.policy = Lists { egress: list(port.policy.egress), ingress: list(port.policy.ingress) };
        value.flags |= map::Port::POLICY | if port.policy.is_recorded { map::Port::RECORD } else { 0 };
        value.flags |= if port.policy.is_audited { map::Port::AUDIT } else { 0 };
    }
    value.host_end = port.host_end.map_or(0, |device| device.0);
    Ok(value)
}

/// Decodes a port; `None` if its VNI is invalid, which means that something else wrote it.
pub(super) fn decode_port(port: &map::Port) -> Option<Port> {
    let (macs, prefixes) = port.allowed();
    let list = |id| (id != 0).then_some(PolicyId(id));
    Some(Port {
        vni: Vni::new(port.vni()).ok()?,
        macs: macs.collect(),
        allowed: prefixes.filter_map(|prefix| IpNet::new(prefix.parts().0, prefix.parts().1).ok()).collect(),
        allow_ra: port.flags & map::Port::ALLOW_RA != 0,
        allow_dhcp_server: port.flags & map::Port::ALLOW_DHCP_SERVER != 0,
        external_clients: port.flags & map::Port::INGRESS != 0,
        egress: port.flags & map::Port::EGRESS != 0,
        direct: port.flags & map::Port::DIRECT != 0,
        translated: port.flags & map::Port::TRANSLATED != 0,
        policy: PortPolicy {
            ingress: list(port.policy.ingress),
            egress: list(port.policy.egress),
            is_recorded: port.flags & map::Port::RECORD != 0,
            is_audited: port.flags & map::Port::AUDIT != 0,
        },
        host_end: (port.host_end != 0).then_some(Ifindex(port.host_end)),
    })
}

/// Encodes an FDB entry. `vtep_index` looks up a VTEP's index in `VTEPS`.
pub(super) fn fdb(
    entry: &FdbEntry,
    vtep_index: impl Fn(IpAddr) -> Option<u32>,
) -> Result<map::Fdb, DatapathError> {
    let ipv4 = if entry.derived.ipv4 { map::Fdb::HAS_IPV4 } else { 0 };
    let link_local = if entry.derived.link_local { map::Fdb::HAS_LINK_LOCAL } else { 0 };
    let services = if entry.services { map::Fdb::SERVICES } else { 0 };
    let router = if entry.router { map::Fdb::ROUTER } else { 0 };
    Ok(fdb_target(&entry.target, vtep_index)?.with_flags(ipv4 | link_local | services | router))
}

fn fdb_target(
    target: &FdbTarget,
    vtep_index: impl Fn(IpAddr) -> Option<u32>,
) -> Result<map::Fdb, DatapathError> {
    match *target {
        FdbTarget::Local { ifindex, forwards, host, published, policy } => {
            let forwards = if forwards { map::Fdb::FORWARDS } else { 0 };
            let host = if host { map::Fdb::HOST } else { 0 };
            let published = if published { map::Fdb::PUBLISHED } else { 0 };
            Ok(map::Fdb::local(ifindex.0).with_flags(forwards | host | published).with_policy(policy))
        }
        FdbTarget::Remote { vtep, encrypted } => {
            let vtep_index = vtep_index(vtep).ok_or_else(|| {
                unsupported(&format!("an endpoint behind VTEP {vtep}, which is not installed"))
            })?;
            Ok(map::Fdb::remote(vtep_index, if encrypted { map::Fdb::ENCRYPTED } else { 0 }))
        }
        FdbTarget::Service { named } => Ok(map::Fdb::service(named)),
        FdbTarget::Gateway => Ok(map::Fdb::gateway()),
        FdbTarget::DnsGateway { server } => Ok(map::Fdb::dns_gateway(server.0)),
        FdbTarget::Dns { server } => Ok(map::Fdb::dns_server(server.0)),
    }
}

/// Decodes an FDB value; `None` if it refers to an unused VTEP index.
pub(super) fn decode_fdb(fdb: map::Fdb, vtep: impl Fn(u32) -> Option<IpAddr>) -> Option<FdbEntry> {
    let has = |flag| fdb.flags() & flag != 0;
    let target = match fdb.delivery() {
        map::Fdb::PEER => FdbTarget::Local {
            ifindex: Ifindex(fdb.to()),
            forwards: has(map::Fdb::FORWARDS),
            host: has(map::Fdb::HOST),
            published: has(map::Fdb::PUBLISHED),
            policy: fdb.has_policy(),
        },
        map::Fdb::SERVICE => FdbTarget::Service { named: fdb.to() == map::Fdb::NAMED },
        map::Fdb::GATEWAY if fdb.to() == 0 => FdbTarget::Gateway,
        map::Fdb::GATEWAY => FdbTarget::DnsGateway { server: Ifindex(fdb.to()) },
        map::Fdb::DNS => FdbTarget::Dns { server: Ifindex(fdb.to()) },
        _ => FdbTarget::Remote { vtep: vtep(fdb.to())?, encrypted: has(map::Fdb::ENCRYPTED) },
    };
    let derived = DerivedIps { ipv4: has(map::Fdb::HAS_IPV4), link_local: has(map::Fdb::HAS_LINK_LOCAL) };
    Some(FdbEntry { target, derived, router: has(map::Fdb::ROUTER), services: has(map::Fdb::SERVICES) })
}

/// The network and MAC address of an FDB key.
pub(super) fn decode_fdb_key(key: map::FdbKey) -> Option<(Vni, MacAddr)> {
    Some((Vni::new(key.vni).ok()?, key.mac))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_round_trips() {
        let (v4, v6) = (Ipv4Addr::new(10, 1, 0, 254), Ipv6Addr::new(0xfd00, 1, 0, 0, 0, 0, 0, 0xfe));
        let subnet = Ipv4Net::new_assert(Ipv4Addr::new(10, 1, 0, 0), 24);
        let slice = Slice { base: 1, len: 2, offset: 3 };
        for (gateway_v4, gateway_v6) in
            [(None, None), (Some(v4), None), (None, Some(v6)), (Some(v4), Some(v6))]
        {
            for (encrypted, subnet) in [(false, None), (true, Some(subnet))] {
                let wireguard = encrypted.then_some(Ifindex(7));
                let desired = Net {
                    encrypted,
                    wireguard,
                    shared_vni: encrypted,
                    direct: !encrypted,
                    translated: !encrypted,
                    subnet,
                    gateway_v4,
                    gateway_v6,
                };
                let written = net(&desired, slice);
                assert_eq!((decode_net(written), written.slice), (desired, slice));
            }
        }
    }
}
