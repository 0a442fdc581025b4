//! Anti-spoofing for multicast from a VTEP. A node checks its own containers, but an external VXLAN device checks
//! nothing.

use aya_ebpf::{bindings::__sk_buff, programs::TcContext};
use network_types::ip::Ipv6Hdr;
use overlay_common::{
    DropReason, Ip16,
    header::{Eth, ethertype, icmpv6, protocol},
    map::Fdb,
};

use super::{
    recipients::{self, Recipients},
    replicate::DONE,
};
use crate::{
    dhcp::{DHCP_V4, DHCP_V6},
    inner,
    maps::{self, Network},
    neigh_remote,
    packet::{ETH, Packet},
};

/// Checks a frame from the VTEP whose address is `high` and `low`. Returns `DONE` or a `DropReason` number. A separate
/// BPF function, like `replicate`.
#[unsafe(export_name = "multicast_check")]
#[inline(never)]
pub(super) extern "C" fn check_source(skb: *mut __sk_buff, vni: u64, high: u64, low: u64) -> i64 {
    let ctx = TcContext::new(skb);
    match step(Packet::new(&ctx), vni as u32, Ip16::from_halves(high, low)) {
        Ok(()) => DONE,
        Err(reason) => reason as i64,
    }
}

#[inline(always)]
fn step(pkt: Packet<'_>, vni: u32, vtep: Ip16) -> Result<(), DropReason> {
    match recipients::read(pkt)? {
        // A node sends IGMP and MLD on behalf of its containers, from its own address.
        (_, Recipients::Agent) => Ok(()),
        (pkt, Recipients::All | Recipients::Listeners(_)) => check(pkt, maps::network(vni)?, vtep),
    }
}

/// Checks that a remote endpoint may send this multicast frame, as `from_container` does for local ones.
#[inline(always)]
fn check(pkt: Packet<'_>, network: Network<'_>, vtep: Ip16) -> Result<(), DropReason> {
    let eth = pkt.at::<Eth>(0)?;
    let (mac, kind) = (eth.src.word(), u16::from_ne_bytes(eth.ethertype));
    let is_router = if vtep == Ip16::ZERO {
        // The anchor decapsulated this GSO packet, so its VTEP is unknown. Router advertisements are never GSO packets.
        false
    } else {
        let (fdb, is_external) = neigh_remote::remote_endpoint(network, vtep, mac)?;
        if !is_external {
            return Ok(());
        }
        fdb.flags() & Fdb::ROUTER != 0
    };
    if kind == u16::from_ne_bytes(ethertype::IPV4) {
        let (_, ip) = inner::ipv4(pkt)?;
        if ip.protocol == protocol::UDP && DHCP_V4.is_server_message(ip.ports) {
            return Err(DropReason::RogueDhcp);
        }
        return Ok(());
    }
    if kind != u16::from_ne_bytes(ethertype::IPV6) {
        return Ok(());
    }
    let (pkt, ip) = inner::ipv6(pkt)?;
    if ip.protocol == protocol::UDP && DHCP_V6.is_server_message(ip.ports) {
        return Err(DropReason::RogueDhcp);
    }
    if ip.protocol != protocol::ICMPV6 {
        return Ok(());
    }
    let pkt = pkt.pull(ip.transport + 2)?;
    match pkt.at::<[u8; 2]>(ip.transport)?[0] {
        icmpv6::ROUTER_ADVERTISEMENT | icmpv6::REDIRECT if !is_router => Err(DropReason::RogueRa),
        // `neigh_remote` has checked ND messages without extension headers; the rest are invalid (RFC 6980).
        icmpv6::NEIGHBOUR_SOLICITATION | icmpv6::NEIGHBOUR_ADVERTISEMENT
            if ip.transport != ETH + size_of::<Ipv6Hdr>() =>
        {
            Err(DropReason::Malformed)
        }
        _ => Ok(()),
    }
}
