//! The slow path for frames from the underlay: parses the outer headers, checks the sender, and decapsulates.

use network_types::{
    ip::{Ipv4Hdr, Ipv6Hdr},
    vxlan::VxlanHdr,
};
use overlay_common::{
    Counter, DropReason, MacAddr, Vni, copy,
    header::{Eth, Header as _, ethertype, protocol},
    map::{Fdb, Member, NodeConfig},
    mark::{self, Anchored},
    vxlan::{self, OuterV4, OuterV6},
};

use crate::{
    Verdict,
    context::Context,
    decap, helpers,
    inner::MAX_OFFSET,
    maps,
    maps::Network,
    neigh_remote::{self, Sender},
    outer::{self, Outer},
    packet::{ETH, Family, Packet},
    probe,
    stage::{self, Outcome, Skb},
};

/// The frame goes on to the host's stack.
pub(super) const PASS: Outcome = -1;
/// A redirect helper has accepted the frame.
pub(super) const REDIRECTED: Outcome = -2;
/// The decapsulated frame is for the endpoint in `Context::hop`.
pub(super) const DELIVER: Outcome = -3;
/// Like `DELIVER`, but the kernel must parse its EtherType again.
pub(super) const DELIVER_UNPARSED: Outcome = -4;
/// The decapsulated frame is multicast from the VTEP in `Context::outer`.
pub(super) const REPLICATE: Outcome = -5;
/// Like `REPLICATE`, for an ARP or ND request for an address that is not in the tables.
pub(super) const FLOOD_REQUEST: Outcome = -6;
/// The frame is a path probe, whose outer headers are in `Context::outer`.
pub(super) const PROBE: Outcome = -7;
/// The frame is not another vxlan device's.
const NOT_FOREIGN: Outcome = -8;

/// Decides about a frame from the underlay device. `Context::hop` gets the VNI to count it under.
#[unsafe(export_name = "receive_plain")]
#[inline(never)]
pub(super) extern "C" fn plain(skb: Skb) -> Outcome {
    stage::run(skb, receive::<false>)
}

/// Like `plain`, for a frame that arrived through WireGuard.
#[unsafe(export_name = "receive_decrypted")]
#[inline(never)]
pub(super) extern "C" fn decrypted(skb: Skb) -> Outcome {
    stage::run(skb, receive::<true>)
}

/// Returns `PASS` for the frames of a vxlan device that has the VNI of one of our networks, and else `NOT_FOREIGN`.
///
/// The other headers need no check: whatever else looks like such a frame is the host's traffic too.
#[unsafe(export_name = "receive_shared_vni")]
#[inline(never)]
pub(super) extern "C" fn shared_vni(skb: Skb) -> Outcome {
    stage::run(skb, |pkt, _| {
        let inner = match pkt.copy::<Eth>(0) {
            Some(eth) if eth.ethertype == ethertype::IPV6 => OuterV6::LEN,
            _ => OuterV4::LEN,
        };
        let (Some(header), Some(eth)) = (pkt.copy::<VxlanHdr>(inner - VxlanHdr::LEN), pkt.copy::<Eth>(inner))
        else {
            return Ok(NOT_FOREIGN);
        };
        let vni = vxlan::vni_of(&header);
        Ok(match maps::net(vni) {
            Some(net) if maps::is_foreign_frame(vni, net, &eth) => PASS,
            _ => NOT_FOREIGN,
        })
    })
}

/// Handles a path probe. Returns `PASS` or `REDIRECTED`.
#[unsafe(export_name = "receive_probe")]
#[inline(never)]
pub(super) extern "C" fn path_probe(skb: Skb) -> Outcome {
    stage::run(skb, |pkt, context| {
        let outer = Outer {
            inner: context.outer.inner & MAX_OFFSET,
            ip_len: context.outer.ip_len & MAX_OFFSET,
            ..context.outer
        };
        probe::run(pkt, &outer)
            .map(|verdict| if matches!(verdict, Verdict::Pass) { PASS } else { REDIRECTED })
    })
}

#[inline(always)]
fn receive<const DECRYPTED: bool>(pkt: Packet<'_>, context: &mut Context) -> Result<Outcome, DropReason> {
    context.hop.vni = 0;
    let Some((pkt, outer)) = outer::read(pkt)? else { return Ok(PASS) };
    if is_foreign_vni(outer.vni) {
        return Ok(PASS);
    }
    match maps::member(outer.vni, outer.src) {
        Ok(member) => {
            (context.hop.vni, context.outer.src) = (outer.vni, outer.src);
            frame::<DECRYPTED>(pkt, &outer, member, &mut context.hop.fdb)
        }
        Err(DropReason::UnknownVni) if !DECRYPTED && outer.vni == Vni::ANCHOR => {
            context.outer = outer;
            Ok(PROBE)
        }
        Err(reason) => {
            // An unknown VNI has no network to count the drop under.
            if reason == DropReason::VtepNotInVni {
                context.hop.vni = outer.vni;
            }
            Err(reason)
        }
    }
}

/// Whether a VNI may belong to another vxlan device that shares our UDP port.
#[inline(always)]
fn is_foreign_vni(vni: u32) -> bool {
    let shared = maps::config().is_ok_and(|config| config.flags & NodeConfig::SHARED != 0);
    shared && vni != Vni::ANCHOR && !maps::is_net(vni)
}

/// Checks and decapsulates a frame from a member VTEP, and writes its destination to `fdb`.
#[inline(always)]
fn frame<const DECRYPTED: bool>(
    pkt: Packet<'_>,
    outer: &Outer,
    member: &Member,
    fdb: &mut Fdb,
) -> Result<Outcome, DropReason> {
    if !DECRYPTED && member.flags & Member::ENCRYPTED != 0 && pkt.mark() != mark::DECRYPTED {
        return Err(DropReason::NotEncrypted);
    }
    let eth = *pkt.at::<Eth>(outer.inner)?;
    if !MacAddr::is_unicast(eth.src) {
        return Err(DropReason::Malformed);
    }
    let is_neigh = neigh_remote::may_be_neigh(&pkt, outer.inner, &eth);
    if eth.dst.is_multicast() && !is_neigh && !maps::has_multicast(outer.vni) {
        return Err(DropReason::Bum);
    }
    let family = match eth.ethertype {
        ethertype::VLAN | ethertype::QINQ => return Err(DropReason::VlanTagged),
        ethertype::IPV4 => Family::V4,
        ethertype::IPV6 => Family::V6,
        _ => Family::Other,
    };
    let network = Network { vni: outer.vni, slice: &member.slice };
    let sender = Sender { network, vtep: outer.src, mac: eth.src, length: outer.end - outer.inner };
    *fdb = Fdb::NONE;
    if !eth.dst.is_multicast() {
        *fdb = maps::fdb(network, eth.dst)?;
        match fdb.delivery() {
            Fdb::PEER => {}
            // A node is the gateway only for its own containers.
            Fdb::GATEWAY => return Err(DropReason::ForGateway),
            _ => return Err(DropReason::SplitHorizon),
        }
    }
    if !is_neigh && needs_stack(&pkt, outer, family, *fdb) {
        return if DECRYPTED { to_underlay(pkt) } else { to_anchor(pkt, outer, family) };
    }
    let (pkt, has_protocol) = decap::strip(trim(pkt, outer.end)?, outer, eth, family)?;
    let target = if is_neigh { neigh_remote::check(pkt, sender, &eth)?.1 } else { None };
    if !eth.dst.is_multicast() {
        return Ok(if has_protocol { DELIVER } else { DELIVER_UNPARSED });
    }
    match target.map(|target| sender.port_of(target)) {
        None => Ok(REPLICATE),
        Some(Err(DropReason::UnknownNeigh)) => Ok(FLOOD_REQUEST),
        Some(port) => {
            *fdb = port?;
            // The endpoint's stack must classify the frame as multicast.
            Ok(DELIVER_UNPARSED)
        }
    }
}

/// Whether a frame must go through the anchor, because the tunnel state that `decap::strip` leaves in the skb would
/// break it.
///
/// For an endpoint that forwards, that is every IP frame, to avoid reordering. The exception is ICMPv6 and extension
/// headers that may hide it, which `neigh_remote` must check after decapsulation. For other endpoints it is non-TCP GSO
/// packets: the kernel drops UDP whose `gso_type` has tunnel bits (`udp_unexpected_gso`).
#[inline(always)]
fn needs_stack(pkt: &Packet<'_>, outer: &Outer, family: Family, fdb: Fdb) -> bool {
    let forwards = fdb.flags() & Fdb::FORWARDS != 0;
    let transport = match family {
        _ if !forwards && pkt.gso_size() == 0 => return false,
        Family::V4 => pkt.copy::<Ipv4Hdr>(outer.inner + ETH).map(|ip| ip.proto),
        Family::V6 => pkt.copy::<Ipv6Hdr>(outer.inner + ETH).map(|ip| ip.next_hdr),
        Family::Other => return false,
    };
    forwards || transport != Some(protocol::TCP)
}

/// Reinjects a decrypted frame at the underlay device for `from_underlay`. The host stack accepts the sender's address
/// on no other device.
#[inline(always)]
fn to_underlay(mut pkt: Packet<'_>) -> Result<Outcome, DropReason> {
    let config = maps::config()?;
    copy(&mut pkt.at_mut::<Eth>(0)?.dst, &config.mac);
    pkt.set_mark(mark::DECRYPTED);
    helpers::redirect_ingress(pkt, config.underlay).map(|_| REDIRECTED)
}

/// Passes a frame through the host stack to the anchor of its family. The VNI is rewritten, since the real one might
/// belong to another vxlan device.
#[inline(always)]
fn to_anchor(pkt: Packet<'_>, outer: &Outer, family: Family) -> Result<Outcome, DropReason> {
    let config = maps::config()?;
    if (if outer.is_v6() { config.anchor_v6 } else { config.anchor_v4 }) == 0 {
        return Err(DropReason::NoAnchor);
    }
    // The anchor would drop the same ECN combinations, but without counting the reason.
    decap::check_ecn(&pkt, outer.inner + ETH, outer.tos, family)?;
    let [_, a, b, c] = Vni::ANCHOR.to_be_bytes();
    // Clear the UDP checksum (RFC 768, RFC 6935), which the new VNI would invalidate.
    let pkt = pkt.store(outer.inner - VxlanHdr::LEN - 2, [0; 2])?;
    let pkt = pkt.store(outer.inner - 4, [a, b])?;
    let mut pkt = pkt.store(outer.inner - 2, [c, 0])?;
    pkt.set_mark(mark::ANCHOR);
    pkt.set_priority(Anchored::Frame(outer.vni).priority());
    maps::count(Counter::ToAnchor);
    Ok(PASS)
}

/// Trims Ethernet padding after the UDP datagram.
#[inline(always)]
fn trim(pkt: Packet<'_>, end: usize) -> Result<Packet<'_>, DropReason> {
    if pkt.len() == end { Ok(pkt) } else { pkt.resize(end) }
}
