//! IGMP and MLD snooping: passes the messages to the agent.

use aya_ebpf::{bindings::__sk_buff, programs::TcContext};
use overlay_common::{
    DropReason, Ip16,
    map::{rate_limit, snoop_rate_slot},
};

use super::replicate::{DONE, rate_slot};
use crate::{maps, packet::Packet};

/// Queues a message for the agent without blocking. The arguments identify the sender, as for `replicate`.
#[unsafe(export_name = "multicast_snoop")]
#[inline(never)]
pub(super) extern "C" fn snoop(skb: *mut __sk_buff, vni: u64, ifindex: u64, high: u64, low: u64) -> i64 {
    let vtep = Ip16::from_halves(high, low);
    let slot = snoop_rate_slot(rate_slot(ifindex as u32, vtep));
    if !maps::is_within_rate(slot) {
        return DropReason::TooManyCopies as i64;
    }
    let ctx = TcContext::new(skb);
    let pkt = Packet::new(&ctx);
    maps::charge_rate(slot, rate_limit::messages(pkt.len()), rate_limit::MESSAGE);
    let Some(message) = maps::message() else { return DropReason::Unheard as i64 };
    message.header.vtep = vtep;
    (message.header.vni, message.header.ifindex) = (vni as u32, ifindex as u32);
    match pkt.copy_whole(&mut message.frame) {
        Some(len) if maps::submit(message, len) => DONE,
        _ => DropReason::Unheard as i64,
    }
}
