//! The overlay's BPF programs: one function per hook, and the mapping from results to TC and XDP verdicts.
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
//! On encrypted networks, `from_container` redirects the encapsulated frame to our WireGuard device. On the receiving
//! node `from_wireguard` replaces `from_underlay`.
//!
//! The programs parse, look up and forward. The only state that they learn is the connection table (`conntrack`).
#![no_std]
#![cfg_attr(target_arch = "bpf", feature(asm_experimental_arch))]

mod bypass;
mod conntrack;
mod context;
mod decap;
mod deliver;
mod dhcp;
mod direct;
mod encap;
mod events;
mod fast_path;
mod fib;
mod from_anchor;
mod from_container;
mod from_underlay;
mod gateway;
mod helpers;
mod icmp_error;
mod inner;
mod maps;
mod multicast;
mod nd_message;
mod neigh;
mod neigh_remote;
mod outer;
pub mod packet;
mod policy;
mod probe;
mod service;
mod stage;
mod to_underlay;
mod too_big;
mod trace;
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

use crate::packet::{ETH, Packet};

/// The verdict for a frame that is not dropped.
#[must_use]
enum Verdict {
    /// Not ours: continue with the next program or the host stack.
    Pass,
    /// A redirect helper has accepted the frame.
    Redirected,
    /// Replicated to its listeners or passed to the agent; the original is consumed.
    Copied,
}

/// A drop, with the labels that it is counted under.
struct Dropped {
    /// VNI in host order; 0 if the network is unknown.
    vni: u32,
    reason: DropReason,
}

impl Dropped {
    /// A drop before the frame's network is known.
    const fn without_vni(reason: DropReason) -> Self {
        Self { vni: 0, reason }
    }
}

/// A frame from a container: TC ingress of the host side of an endpoint's veth.
#[inline(always)]
pub fn from_container(ctx: &TcContext) -> i32 {
    finish(ctx, from_container::run(ctx))
}

/// A frame from a container with a netkit device, before it reaches the host side of the pair. Frames that this program
/// passes go on to `from_container`.
#[inline(always)]
pub fn from_netkit(ctx: &TcContext) -> i32 {
    finish(ctx, from_container::run_netkit(ctx))
}

/// Drops a container's frames if `from_container` has been detached. Attached after it on the same hook.
///
/// The host stack would drop most of them, but it accepts a datagram from 0.0.0.0 to 255.255.255.255 on any device
/// (`ip_route_input_slow`).
#[inline(always)]
pub fn unguarded(ctx: &TcContext) -> i32 {
    let vni = maps::port(Packet::new(ctx).ifindex()).map_or(0, Port::vni);
    finish(ctx, Err(Dropped { vni, reason: DropReason::Unguarded }))
}

/// A frame from the underlay: TC ingress of the underlay device.
#[inline(always)]
pub fn from_underlay(ctx: &TcContext) -> i32 {
    finish(ctx, from_underlay::run(ctx))
}

/// A frame decapsulated by the anchor: TC ingress of that device.
#[inline(always)]
pub fn from_anchor(ctx: &TcContext) -> i32 {
    finish(ctx, from_anchor::run(ctx))
}

/// A frame leaving through the underlay: TC egress of the underlay device.
#[inline(always)]
pub fn to_underlay(ctx: &TcContext) -> i32 {
    finish(ctx, to_underlay::run::<ETH>(ctx))
}

/// A packet from an underlay without Ethernet headers: TC ingress of its device.
#[inline(always)]
pub fn from_l3(ctx: &TcContext) -> i32 {
    finish(ctx, from_underlay::run_l3(ctx))
}

/// A packet leaving through an underlay without Ethernet headers: TC egress of its device.
#[inline(always)]
pub fn to_l3(ctx: &TcContext) -> i32 {
    finish(ctx, to_underlay::run::<0>(ctx))
}

/// A packet decrypted by our WireGuard device: TC ingress of that device.
#[inline(always)]
pub fn from_wireguard(ctx: &TcContext) -> i32 {
    finish(ctx, from_underlay::run_decrypted(ctx))
}

/// Transmits a frame that the agent passes in with `BPF_PROG_RUN`. For a container, the mark is the ifindex to transmit
/// on. For a VTEP, the mark is that of a multicast copy, and the priority is the ifindex of the port to recirculate it
/// to.
#[inline(always)]
pub fn send(ctx: &TcContext) -> i32 {
    let mut pkt = Packet::new(ctx);
    let (mark, port) = (pkt.mark(), pkt.priority());
    let is_sent = if mark::parse_copy(mark).is_some() {
        pkt.set_priority(0);
        helpers::send_copy_ingress(&pkt, port)
    } else {
        deliver::copy(&pkt, Fdb::local(mark))
    };
    if is_sent { 0 } else { TC_ACT_SHOT }
}

/// A frame from the underlay, before an skb exists: XDP on the underlay device.
#[inline(always)]
pub fn xdp_underlay(ctx: &XdpContext) -> u32 {
    match xdp_underlay::run(ctx) {
        // Decapsulated or not, the frame continues to TC.
        Ok(xdp_underlay::Action::Pass) => xdp_action::XDP_PASS,
        Ok(xdp_underlay::Action::Transmit) => xdp_action::XDP_TX,
        Err(Dropped { vni, reason }) => {
            maps::count_drop(vni, reason);
            events::dropped_in_xdp(&packet::xdp::Frame::new(ctx), vni, reason);
            xdp_action::XDP_DROP
        }
    }
}

/// Maps a result to a TC action, and counts and reports drops.
#[inline(always)]
fn finish(ctx: &TcContext, result: Result<Verdict, Dropped>) -> i32 {
    let sampled = trace::is_sampled();
    match result {
        // Not TC_ACT_OK: a later program on the same hook must see the frame too.
        Ok(Verdict::Pass) => {
            if sampled {
                trace::passed(ctx);
            }
            TC_ACT_UNSPEC
        }
        Ok(Verdict::Redirected) => {
            if sampled {
                trace::forwarded(ctx);
            }
            TC_ACT_REDIRECT
        }
        Ok(Verdict::Copied) => {
            if sampled {
                trace::forwarded(ctx);
            }
            TC_ACT_SHOT
        }
        Err(Dropped { vni, reason }) => {
            if sampled {
                trace::dropped(ctx, vni, reason);
            }
            maps::count_drop(vni, reason);
            events::dropped(&Packet::new(ctx), vni, reason);
            TC_ACT_SHOT
        }
    }
}
