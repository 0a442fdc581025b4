//! The fast path, which most packets take: a few word comparisons replace parsing each header.
//!
//! It drops nothing. Any packet that is unusual or misses a lookup goes untouched to the slow path. For the packets
//! that it handles, the result is the same as there.

use aya_ebpf::Global;
use overlay_common::{
    DropReason, Ip16, ecn, entropy,
    fast_path::{FrameV4, FrameV6, Tunnel},
    header::{Header, Ports, protocol},
    map::{Fdb, Member, Port},
    vxlan::Encapsulated,
};

use crate::{
    conntrack,
    dhcp::{DHCP_V4, DHCP_V6, Dhcp},
    encap, gateway,
    inner::Flow,
    maps,
    maps::Network,
    packet::{Family, Packet},
};

/// 0 sends every packet along the slow path, so that tests can compare the two. Set at load time.
#[unsafe(no_mangle)]
static FAST_PATH: Global<u32> = Global::new(1);

/// Whether any packet takes the fast path.
#[inline(always)]
pub(crate) fn is_enabled() -> bool {
    FAST_PATH.load() != 0
}

/// Decides about a packet that has passed `check`. Returns the VNI and FDB entry to forward it to, for which it has then
/// been rewritten. Without `local`, only to other nodes.
#[inline(always)]
pub(crate) fn decide(
    pkt: &Packet<'_>,
    port: &Port,
    mac: u64,
    flow: &Flow,
    local: bool,
) -> Option<(u32, Fdb)> {
    let fdb = maps::fdb_of_word(Network::of(port), mac).ok()?;
    if !fdb.is_fast_path_remote() {
        if fdb.flags() & Fdb::SERVICES != 0 && conntrack::may_clash(pkt, flow) {
            return None;
        }
        match fdb.delivery() {
            Fdb::GATEWAY => return gateway::route_fast(pkt, port.vni(), flow, local),
            Fdb::PEER if local && fdb.to() != pkt.ifindex() => return Some((port.vni(), fdb)),
            Fdb::UNDERLAY if fdb.flags() & Fdb::ENCRYPTED == 0 => {}
            _ => return None,
        }
    }
    let vtep = maps::vtep(fdb.to()).ok()?;
    (vtep.is_routed() && encap::fits(pkt, flow, vtep.inner_mtu)).then_some((port.vni(), fdb))
}

/// The destination MAC and flow of a frame, if it qualifies for the fast path and passes the anti-spoofing checks.
#[inline(always)]
pub(crate) fn check(pkt: &Packet<'_>, port: &Port) -> Option<(u64, Flow)> {
    let frame = pkt.at::<FrameV4>(0).ok()?;
    if !is_enabled() || pkt.has_vlan_tag() || !frame.macs.is_from(&port.macs[0]) {
        return None;
    }
    let mac = frame.macs.dst();
    if let Some(protocol) = frame.protocol() {
        let addrs = [Ip16::v4(frame.from), Ip16::v4(frame.to)];
        let is_own = port.is_first(0, addrs[0]) && !may_be_dhcp(protocol, frame.ports, &DHCP_V4);
        return is_own.then(|| (mac, flow::<FrameV4>(Family::V4, addrs, frame.tos(), protocol, frame.ports)));
    }
    let frame = pkt.at::<FrameV6>(0).ok()?;
    let protocol = frame.protocol()?;
    let addrs = [Ip16::v6(frame.from), Ip16::v6(frame.to)];
    // The IPv6 address follows the port's IPv4 address, if it has one. An IPv4-mapped source would match that one.
    let is_own = !addrs[0].is_v4()
        && (port.is_first(1, addrs[0]) || port.is_first(0, addrs[0]))
        && !may_be_dhcp(protocol, frame.ports, &DHCP_V6);
    is_own.then(|| (mac, flow::<FrameV6>(Family::V6, addrs, frame.tos(), protocol, frame.ports)))
}

/// The flow of a packet; `H` covers its headers up to and including the ports.
#[inline(always)]
fn flow<H: Header>(family: Family, [src, dst]: [Ip16; 2], tos: u8, protocol: u8, ports: [u8; 4]) -> Flow {
    let hash = entropy::flow(src, dst, protocol, u32::from_ne_bytes(ports));
    Flow { family, tos, hash, protocol, transport: (H::LEN - Ports::LEN) as u16 }
}

/// Whether a packet may be a DHCP server message.
#[inline(always)]
fn may_be_dhcp(protocol: u8, ports: [u8; 4], dhcp: &Dhcp) -> bool {
    protocol == protocol::UDP && dhcp.is_server_message(*Ports::of(&ports))
}

/// A fast-path packet from a VTEP to a local container.
pub(crate) struct Received {
    /// VNI in host order.
    pub(crate) vni: u32,
    /// Whether the outer header is IPv6.
    is_v6: bool,
    /// The inner family if it differs from the outer one, so that the kernel needs a decap flag.
    family: Family,
    pub(crate) fdb: Fdb,
}

/// Classifies a packet from the underlay; `None` if it needs the slow path. `DECRYPTED`: it arrived through WireGuard.
#[inline(always)]
pub(crate) fn received<const DECRYPTED: bool>(pkt: &Packet<'_>) -> Option<Received> {
    if !is_enabled() || !pkt.is_for_host() || pkt.has_vlan_tag() {
        return None;
    }
    let config = maps::config().ok()?;
    if let Some(tunnel) = Tunnel::v4(pkt.at(0).ok()?, pkt.len(), config) {
        return classify_inner::<DECRYPTED>(pkt, &tunnel, Family::V4);
    }
    classify_inner::<DECRYPTED>(pkt, &Tunnel::v6(pkt.at(0).ok()?, pkt.len(), config)?, Family::V6)
}

/// Classifies the inner packet of a tunnel of this family.
#[inline(always)]
fn classify_inner<const DECRYPTED: bool>(
    pkt: &Packet<'_>,
    tunnel: &Tunnel,
    outer: Family,
) -> Option<Received> {
    let frame = pkt.at::<FrameV4>(tunnel.inner).ok()?;
    let macs = frame.macs;
    let (family, tos, protocol) = if let Some(protocol) = frame.protocol() {
        (Family::V4, frame.tos(), protocol)
    } else {
        let frame = pkt.at::<FrameV6>(tunnel.inner).ok()?;
        (Family::V6, frame.tos(), frame.protocol()?)
    };
    // An outer ECN mark must be propagated to the inner packet (RFC 6040).
    let is_marked = tunnel.tos & ecn::MASK != ecn::NOT_ECT && (tunnel.tos ^ tos) & ecn::MASK != 0;
    // UDP GSO packets must be decapsulated by the host stack.
    let is_segmented = protocol != protocol::TCP && pkt.gso_size() != 0;
    if is_marked || is_segmented || !macs.has_unicast_src() || (family != outer && !Family::has_decap_flags())
    {
        return None;
    }
    let member = maps::membership(tunnel.vni, tunnel.src)?;
    let network = Network { vni: tunnel.vni, slice: &member.slice };
    let fdb = maps::fdb_of_word(network, macs.dst()).ok()?;
    let is_fast = (DECRYPTED || member.flags & Member::ENCRYPTED == 0)
        && fdb.delivery() == Fdb::PEER
        && fdb.flags() & (Fdb::FORWARDS | Fdb::HOST) == 0;
    let decap_family = if family == outer { Family::Other } else { family };
    is_fast.then_some(Received { vni: tunnel.vni, is_v6: outer == Family::V6, family: decap_family, fdb })
}

/// Decapsulates a packet.
#[inline(always)]
pub(crate) fn decapsulate<'a>(pkt: Packet<'a>, to: &Received) -> Result<Packet<'a>, DropReason> {
    if to.is_v6 { pop::<70>(pkt, to.family) } else { pop::<50>(pkt, to.family) }
}

/// Removes an outer header of `OUTER` bytes.
#[inline(always)]
fn pop<const OUTER: usize>(mut pkt: Packet<'_>, family: Family) -> Result<Packet<'_>, DropReason>
where
    Encapsulated<OUTER>: Header,
{
    // `shrink` keeps the first Ethernet header, so copy the inner one there.
    pkt.at_mut::<Encapsulated<OUTER>>(0)?.copy_eth_to_front();
    pkt.shrink(OUTER, family)
}
