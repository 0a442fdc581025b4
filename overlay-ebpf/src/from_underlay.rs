//! Frames from the underlay: checks that the sending VTEP belongs to the network, decapsulates, and delivers.

mod slow_path;

use aya_ebpf::programs::TcContext;
use overlay_common::{
    Counter, DropReason,
    map::{Fdb, NodeConfig},
};

use self::slow_path::{DELIVER, DELIVER_UNPARSED, FLOOD_REQUEST, PASS, PROBE, REDIRECTED, REPLICATE};
use crate::{
    Dropped, Verdict, bypass,
    context::Hop,
    deliver, direct, fast_path, maps, multicast, outer,
    packet::Packet,
    stage::{self, Outcome},
};

#[inline(always)]
pub(crate) fn run(ctx: &TcContext) -> Result<Verdict, Dropped> {
    let pkt = Packet::new(ctx);
    if let Some((vni, fdb)) = pkt.xdp_meta().and_then(|meta| meta.read()) {
        return deliver_from_xdp(pkt, fdb).map_err(|reason| Dropped { vni, reason });
    }
    match receive::<false>(pkt)? {
        Verdict::Pass => bypass::from_client(&Packet::new(ctx)),
        verdict @ (Verdict::Redirected | Verdict::Copied) => Ok(verdict),
    }
}

/// Entry point for L3 underlay devices. A packet that may be ours gets an Ethernet header, which the rest of the code
/// expects. The host stack tolerates it if the packet is passed on (`skb_reset_mac_len`).
#[inline(always)]
pub(crate) fn run_l3(ctx: &TcContext) -> Result<Verdict, Dropped> {
    let pkt = Packet::new(ctx);
    let Some(ethertype) = outer::to_vtep(&pkt) else { return Ok(Verdict::Pass) };
    receive::<false>(pkt.with_link_header(ethertype).map_err(Dropped::without_vni)?)
}

/// Entry point for packets decrypted by WireGuard, which has authenticated the source address. Nothing is passed to the
/// host stack: no firewall expects traffic from other nodes on this device.
#[inline(always)]
pub(crate) fn run_decrypted(ctx: &TcContext) -> Result<Verdict, Dropped> {
    let pkt = Packet::new(ctx);
    let not_vxlan = || Dropped::without_vni(DropReason::NotVxlan);
    let ethertype = outer::to_vtep(&pkt).ok_or_else(not_vxlan)?;
    match receive::<true>(pkt.with_link_header(ethertype).map_err(Dropped::without_vni)?)? {
        Verdict::Pass => Err(not_vxlan()),
        verdict @ (Verdict::Redirected | Verdict::Copied) => Ok(verdict),
    }
}

/// Handles a frame that may be VXLAN. `DECRYPTED`: it arrived through WireGuard.
#[inline(always)]
fn receive<const DECRYPTED: bool>(pkt: Packet<'_>) -> Result<Verdict, Dropped> {
    if let Some(to) = fast_path::received::<DECRYPTED>(&pkt) {
        let dropped = |reason| Dropped { vni: to.vni, reason };
        return deliver(fast_path::decapsulate(pkt, &to).map_err(dropped)?, to.fdb, true).map_err(dropped);
    }
    if !DECRYPTED && direct::is_enabled() {
        let outcome = direct::receive::check(pkt.skb());
        if outcome != direct::receive::NOT_DIRECT {
            return finish_direct(pkt, outcome);
        }
    }
    let shares_vni = maps::config().is_ok_and(|config| config.flags & NodeConfig::SHARED_VNI != 0);
    if !DECRYPTED && shares_vni && slow_path::shared_vni(pkt.skb()) == PASS {
        return Ok(Verdict::Pass);
    }
    let mut outcome = if DECRYPTED { slow_path::decrypted(pkt.skb()) } else { slow_path::plain(pkt.skb()) };
    if !DECRYPTED && outcome == PROBE {
        outcome = slow_path::path_probe(pkt.skb());
    }
    if outcome == PASS {
        return Ok(Verdict::Pass);
    }
    let context = maps::context().map_err(Dropped::without_vni)?;
    let (vni, fdb, vtep) = (context.hop.vni, context.hop.fdb, context.outer.src);
    let dropped = |reason| Dropped { vni, reason };
    let verdict = match stage::result(outcome).map_err(dropped)? {
        REDIRECTED => Ok(Verdict::Redirected),
        DELIVER | DELIVER_UNPARSED => deliver(pkt, fdb, outcome == DELIVER),
        REPLICATE | FLOOD_REQUEST => {
            multicast::request_result(multicast::from_vtep(&pkt, vni, vtep), outcome == FLOOD_REQUEST)
        }
        _ => Err(DropReason::KernelRefused),
    };
    verdict.map_err(dropped)
}

/// Acts on the outcome for a packet without outer headers.
#[inline(always)]
fn finish_direct(pkt: Packet<'_>, outcome: Outcome) -> Result<Verdict, Dropped> {
    let Hop { vni, fdb, .. } = maps::context().map_err(Dropped::without_vni)?.hop;
    let verdict = match stage::result(outcome) {
        Ok(direct::receive::ACCEPTED) => deliver(pkt, fdb, true),
        Ok(_) => stage::result(direct::probe::reply(pkt.skb())).map(|_| Verdict::Redirected),
        Err(reason) => Err(reason),
    };
    verdict.map_err(|reason| Dropped { vni, reason })
}

#[inline(always)]
fn deliver(pkt: Packet<'_>, fdb: Fdb, has_protocol: bool) -> Result<Verdict, DropReason> {
    let verdict = deliver::to_endpoint(pkt, fdb, has_protocol)?;
    maps::count(Counter::FromUnderlay);
    Ok(verdict)
}

/// Delivers a frame that `xdp_underlay` has decapsulated. Its skb was built afterwards and has no stale tunnel state.
#[inline(always)]
fn deliver_from_xdp(pkt: Packet<'_>, fdb: Fdb) -> Result<Verdict, DropReason> {
    // XDP does not see VLAN tags that the NIC has stripped.
    if pkt.has_vlan_tag() {
        return Err(DropReason::VlanTagged);
    }
    let verdict = deliver(pkt.finish_xdp_decap()?, fdb, true)?;
    maps::count(Counter::FromXdp);
    Ok(verdict)
}
