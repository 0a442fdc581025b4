//! The programs: one function per hook, and the mapping from results to TC and XDP verdicts.
//!
//! Transmit: `from_container` runs on the container's veth (port lookup, anti-spoofing, ARP and ND, FDB lookup). It
//! delivers into a local peer's namespace, or encapsulates and redirects to the underlay device.
//!
//! Receive: `from_underlay` runs on the underlay device (outer headers, VTEP membership, FDB lookup), decapsulates, and
//! delivers into the container's namespace. Packets that need the kernel's own decapsulation go through the host stack
//! to the anchor, our fallback vxlan device, and on to `from_anchor`. With XDP enabled, `xdp_underlay` decapsulates
//! fast-path packets first, and may balance published ports (`bypass` has the TC side of that).
//!
//! `to_underlay` runs on the underlay's egress and drops VXLAN for our networks that these programs did not build.
//! `from_l3` and `to_l3` replace the two underlay programs on devices without Ethernet headers (WireGuard, GRE, PPP).
//!
//! Between nodes whose path allows it, a network with direct routing leaves the outer headers out (`direct`).
//!
//! A node that translates bulk TCP (`translation`) or balances published ports in TC (`bypass`) runs the programs `full_*` in
//! place of four of these. They are separate, so that other nodes neither verify nor run that code.
//!
//! On encrypted networks, `from_container` redirects the encapsulated frame to our WireGuard device. On the receiving
//! node `from_wireguard` replaces `from_underlay`.

mod from_anchor;
mod from_container;
mod from_underlay;
mod to_underlay;
mod xdp_underlay;

use aya_ebpf::{
    bindings::{TC_ACT_REDIRECT, TC_ACT_SHOT, TC_ACT_UNSPEC, xdp_action},
    programs::{TcContext, XdpContext},
};
use overlay_common::{
    DropReason,
    map::{Fdb, Port},
    mark,
};

use crate::{
    context::ContextCell,
    features::{deliver, dns, events, trace},
    maps,
    packet::{ETH, Skb},
    stage::Handle,
    verdict::{Dropped, Verdict, XdpVerdict},
};

/// A frame from a container: TC ingress of the host side of an endpoint's veth.
#[inline(always)]
pub fn from_container(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_container::run::<false>(pkt, cx);
    finish(pkt, cx, result)
}

/// A frame from a container with a netkit device, before it reaches the host side of the pair. Frames that this program
/// passes go on to `from_container`.
#[inline(always)]
pub fn from_netkit(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_container::run_netkit::<false>(pkt, cx);
    finish(pkt, cx, result)
}

/// Drops a container's frames if `from_container` has been detached. Attached after it on the same hook.
///
/// The host stack would drop most of them, but it accepts a datagram from 0.0.0.0 to 255.255.255.255 on any device
/// (`ip_route_input_slow`).
#[inline(always)]
pub fn unguarded(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter::<Skb>(ctx.skb.skb);
    let vni = maps::port(pkt.ifindex()).map_or(0, Port::vni);
    finish(pkt, cx, Err(Dropped { vni, reason: DropReason::Unguarded }))
}

/// A frame from the underlay: TC ingress of the underlay device.
#[inline(always)]
pub fn from_underlay(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_underlay::run::<false>(pkt, cx);
    finish(pkt, cx, result)
}

/// A frame decapsulated by the anchor: TC ingress of that device.
#[inline(always)]
pub fn from_anchor(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_anchor::run(pkt, cx);
    finish(pkt, cx, result)
}

/// A frame from the DNS server: TC ingress of its device.
#[inline(always)]
pub fn from_dns(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = dns::from_server(pkt, cx);
    finish(pkt, cx, result)
}

/// A frame leaving through the underlay: TC egress of the underlay device.
#[inline(always)]
pub fn to_underlay(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = to_underlay::run::<ETH, false>(pkt);
    finish(pkt, cx, result)
}

/// A packet from an underlay without Ethernet headers: TC ingress of its device.
#[inline(always)]
pub fn from_l3(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_underlay::run_l3(pkt, cx);
    finish(pkt, cx, result)
}

/// A packet leaving through an underlay without Ethernet headers: TC egress of its device.
#[inline(always)]
pub fn to_l3(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = to_underlay::run::<0, false>(pkt);
    finish(pkt, cx, result)
}

/// A packet decrypted by our WireGuard device: TC ingress of that device.
#[inline(always)]
pub fn from_wireguard(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_underlay::run_decrypted(pkt, cx);
    finish(pkt, cx, result)
}

/// `from_container` with translation.
#[inline(always)]
pub fn full_container(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_container::run::<true>(pkt, cx);
    finish(pkt, cx, result)
}

/// `from_netkit` with translation.
#[inline(always)]
pub fn full_netkit(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_container::run_netkit::<true>(pkt, cx);
    finish(pkt, cx, result)
}

/// `from_underlay` with translation and load balancing.
#[inline(always)]
pub fn full_ingress(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = from_underlay::run::<true>(pkt, cx);
    finish(pkt, cx, result)
}

/// `to_underlay` with translation.
#[inline(always)]
pub fn full_egress(ctx: &TcContext) -> i32 {
    let (pkt, cx) = &mut enter(ctx.skb.skb);
    let result = to_underlay::run::<ETH, true>(pkt);
    finish(pkt, cx, result)
}

/// Transmits a frame that the agent passes in with `BPF_PROG_RUN`. For a container, the mark is the ifindex to transmit
/// on. For a VTEP, the mark is that of a multicast copy, and the priority is the ifindex of the port to recirculate it
/// to. A frame with `mark::TIMEOUT` is recirculated likewise.
#[inline(always)]
pub fn send(ctx: &TcContext) -> i32 {
    let (pkt, _) = &mut enter::<Skb>(ctx.skb.skb);
    let (mark, port) = (pkt.mark(), pkt.priority());
    let is_sent = if mark::parse_copy(mark).is_some() || mark == mark::TIMEOUT {
        pkt.set_priority(0);
        pkt.send_copy_ingress(port)
    } else {
        deliver::copy(pkt, Fdb::local(mark))
    };
    if is_sent { 0 } else { TC_ACT_SHOT }
}

/// A frame from the underlay, before an skb exists: XDP on the underlay device.
#[inline(always)]
pub fn xdp_underlay(ctx: &XdpContext) -> u32 {
    let (frame, cx) = &mut enter(ctx.ctx);
    match xdp_underlay::run(frame, cx) {
        Ok(XdpVerdict::Pass) => xdp_action::XDP_PASS,
        Ok(XdpVerdict::Transmit) => xdp_action::XDP_TX,
        Err(Dropped { vni, reason }) => {
            maps::count_drop(vni, reason);
            events::dropped_in_xdp(frame, cx, vni, reason);
            xdp_action::XDP_DROP
        }
    }
}

/// The packet and the context of one run of a program. All other code borrows these two.
#[inline(always)]
fn enter<H: Handle>(argument: *mut H::Raw) -> (H, ContextCell) {
    // SAFETY: each program calls this once, with its argument.
    let packet = unsafe { H::from_raw(argument) };
    // SAFETY: as above.
    (packet, unsafe { ContextCell::new() })
}

/// Maps a result to a TC action, and counts and reports drops.
#[inline(always)]
fn finish(pkt: &Skb, cx: &mut ContextCell, result: Result<Verdict, Dropped>) -> i32 {
    match result {
        Ok(verdict) => {
            trace::sample(pkt, Ok(verdict), 0);
            match verdict {
                // Not TC_ACT_OK: a later program on the same hook must see the frame too.
                Verdict::Pass => TC_ACT_UNSPEC,
                Verdict::Redirected => TC_ACT_REDIRECT,
                Verdict::Copied => TC_ACT_SHOT,
            }
        }
        Err(Dropped { vni, reason }) => {
            trace::sample(pkt, Err(reason), vni);
            maps::count_drop(vni, reason);
            events::dropped(pkt, cx, vni, reason);
            TC_ACT_SHOT
        }
    }
}
