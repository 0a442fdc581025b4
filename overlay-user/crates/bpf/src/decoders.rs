//! Map value round trips for the fuzz targets: each value is decoded and encoded again.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use overlay_common::{
    MacAddr,
    map::{self, Slice},
    vxlan,
};
use overlay_model::tables::{Anchors, Ifindex, NodeEntry};

use super::{codec, link, read};

/// Round-trips a `CONFIG` value.
pub fn node(config: map::NodeConfig) -> Option<map::NodeConfig> {
    codec::decode_node(config).map(|entry| codec::node(&entry))
}

/// Round-trips a `NETS` value.
pub fn net(net: map::Net) -> map::Net {
    codec::net(&codec::decode_net(net), net.slice)
}

/// Round-trips a `PORTS` value.
pub fn port(port: &map::Port) -> Option<map::Port> {
    codec::decode_port(port).and_then(|decoded| codec::port(&decoded, Slice::NONE).ok())
}

/// Round-trips an `FDB` value, using a VTEP's IPv4 address as its index.
pub fn fdb(fdb: map::Fdb) -> Option<map::Fdb> {
    let decoded = codec::decode_fdb(fdb, |index| Some(Ipv4Addr::from_bits(index).into()))?;
    let index = |vtep: IpAddr| if let IpAddr::V4(vtep) = vtep { Some(vtep.to_bits()) } else { None };
    codec::fdb(&decoded, index).ok()
}

/// Round-trips a `VTEPS` value.
pub fn vtep(vtep: &vxlan::Vtep) -> vxlan::Vtep {
    let node = NodeEntry {
        alias: overlay_common::alias::NONE,
        id: overlay_common::probe::NodeId::NONE,
        vtep_v4: Some(Ipv4Addr::LOCALHOST),
        vtep_v6: Some(Ipv6Addr::LOCALHOST),
        underlay: Ifindex(1),
        mac: MacAddr::ZERO,
        udp_port: 4789,
        anchors: Anchors::default(),
        shared: false,
        shared_vni: false,
        direct: false,
        balances: false,
        balances_local: false,
        uplinks: [].into(),
    };
    codec::vtep(&node, vtep.addr.to_ip(), &codec::decode_vtep(vtep, None))
}

/// Decodes a `NEIGH` entry into its IP and MAC address.
pub fn neigh(key: map::NeighKey, neigh: map::Neigh) -> Option<(IpAddr, MacAddr)> {
    read::decode_neigh(key, [neigh; _]).map(|((_, ip), mac)| (ip, mac))
}

/// Parses the ifindex and program ID of a tcx link from its `/proc/self/fdinfo` entry.
pub fn link(fdinfo: &str) -> Option<(u32, u32)> {
    link::parse_fdinfo(fdinfo, "tcx")
}
