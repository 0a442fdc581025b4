//! Multicast replication.

use core::ffi::c_void;

use aya_ebpf::{bindings::__sk_buff, helpers::bpf_loop, programs::TcContext};
use overlay_common::{
    Counter, DropReason, Ip16,
    map::{Fdb, GroupKey, MAX_PORTS, MAX_VTEPS, port_rate_slot, rate_limit, vtep_rate_slot},
    mark,
};

use super::recipients::{self, Recipients};
use crate::{
    deliver, helpers, maps,
    packet::Packet,
    policy,
    stage::{self, Outcome, Skb},
};

/// The frame has been handled. The other outcomes are `FOR_AGENT` and the `DropReason` numbers.
pub(super) const DONE: i64 = -1;
/// The frame is an IGMP or MLD message for the agent.
pub(super) const FOR_AGENT: i64 = -2;

/// The frame is for the group in `Context::group`, which is the whole network or else has joined listeners.
const TO_ALL: i64 = -3;
const TO_LISTENERS: i64 = -4;

/// Replicates a frame to its listeners. The sender is the port `ifindex` or, if that is 0, `vtep`.
#[inline(always)]
pub(super) fn replicate(skb: Skb, vni: u64, ifindex: u64, vtep: Ip16) -> Outcome {
    match select_group(skb, vni) {
        found @ (TO_ALL | TO_LISTENERS) => {
            send_copies(skb, vni, ifindex, rate_slot(ifindex as u32, vtep).into(), found)
        }
        outcome => outcome,
    }
}

/// The sender's rate limit slot in `MCAST_RATES`. The sender is a port or, if `ifindex` is 0, a VTEP.
#[inline(always)]
pub(super) const fn rate_slot(ifindex: u32, vtep: Ip16) -> u32 {
    if ifindex == 0 { vtep_rate_slot(vtep) } else { port_rate_slot(ifindex) }
}

/// Finds the frame's recipients. A stage of its own, because the walk along them needs the stack.
#[unsafe(export_name = "multicast_group")]
#[inline(never)]
extern "C" fn select_group(skb: Skb, vni: u64) -> Outcome {
    stage::run(skb, |pkt, context| {
        let outcome;
        (context.group, outcome) = if maps::has_multicast(vni as u32) {
            match recipients::read(pkt)?.1 {
                Recipients::Agent => return Ok(FOR_AGENT),
                Recipients::All => (GroupKey::ALL, TO_ALL),
                Recipients::Listeners(group) => (group, TO_LISTENERS),
            }
        } else if recipients::is_neigh(&pkt) && super::floods_neigh(vni as u32) {
            // Without multicast, this group is the whole network, so that it also carries announcements.
            (GroupKey::UNKNOWN_NEIGH, TO_ALL)
        } else {
            return Err(DropReason::Bum);
        };
        Ok(outcome)
    })
}

#[unsafe(export_name = "multicast_replicate")]
#[inline(never)]
extern "C" fn send_copies(skb: Skb, vni: u64, ifindex: u64, rate_slot: u64, found: Outcome) -> Outcome {
    walk_group(skb, vni as u32, ifindex as u32, rate_slot as u32, found)
        .unwrap_or_else(|reason| reason as Outcome)
}

#[inline(always)]
fn walk_group(skb: Skb, vni: u32, ifindex: u32, index: u32, found: Outcome) -> Result<Outcome, DropReason> {
    let cost = if found == TO_ALL { rate_limit::TO_ALL } else { rate_limit::TO_LISTENER };
    if !maps::is_within_rate(index) {
        return Err(DropReason::TooManyCopies);
    }
    if let Some(copies) = maps::copies() {
        *copies = 0;
    }
    let mut walk = Walk { skb, group: maps::context()?.group, vni, ifindex };
    run(&mut walk, MAX_PORTS, to_port);
    if ifindex != 0 {
        run(&mut walk, MAX_VTEPS, to_vtep);
    }
    match maps::copies() {
        Some(copies) if *copies != 0 => maps::charge_rate(index, *copies, cost),
        _ => return Err(DropReason::NoListener),
    }
    Ok(DONE)
}

/// Counts a copy.
#[inline(always)]
fn count() {
    if let Some(copies) = maps::copies() {
        *copies += 1;
    }
}

/// The `bpf_loop` context for walking a list of listeners.
#[repr(C)]
struct Walk {
    skb: *mut __sk_buff,
    group: Ip16,
    vni: u32,
    /// The sender's port; 0 for a VTEP.
    ifindex: u32,
}

/// The `bpf_loop` callback for each index of a list. Returns 1 past the end.
type Step = extern "C" fn(u64, *mut Walk) -> u64;

/// Walks a list of at most `max_len` entries.
#[inline(always)]
fn run(walk: &mut Walk, max_len: u32, step: Step) {
    // SAFETY: `walk` is live during the call, and the callback takes an index and this context.
    unsafe { bpf_loop(max_len, step as *mut c_void, core::ptr::from_mut(walk).cast(), 0) };
}

/// Sends a copy to the port at this index.
extern "C" fn to_port(index: u64, walk: *mut Walk) -> u64 {
    // SAFETY: `run` passes a live `Walk`.
    let walk = unsafe { &mut *walk };
    let Some(fdb) = maps::listener(&GroupKey::new(walk.vni, walk.group, false, index as u32)) else {
        return 1;
    };
    if fdb.delivery() == Fdb::PEER && fdb.to() != walk.ifindex {
        let ctx = TcContext::new(walk.skb);
        if let Err(reason) = policy::check_copy(walk.skb, walk.vni, fdb.to()) {
            maps::count_drop(walk.vni, reason);
        } else if deliver::copy(&Packet::new(&ctx), fdb) {
            maps::count(if walk.ifindex == 0 { Counter::FromUnderlay } else { Counter::ToLocal });
        } else {
            maps::count_drop(walk.vni, DropReason::KernelRefused);
        }
        count();
    }
    0
}

/// Recirculates a copy for the VTEP at this index to the sender's port.
extern "C" fn to_vtep(index: u64, walk: *mut Walk) -> u64 {
    // SAFETY: `run` passes a live `Walk`.
    let walk = unsafe { &mut *walk };
    let Some(fdb) = maps::listener(&GroupKey::new(walk.vni, walk.group, true, index as u32)) else {
        return 1;
    };
    if fdb.delivery() == Fdb::UNDERLAY {
        let ctx = TcContext::new(walk.skb);
        let mut pkt = Packet::new(&ctx);
        pkt.set_mark(mark::copy_to(fdb.to(), fdb.flags() & Fdb::ENCRYPTED != 0));
        if !helpers::send_copy_ingress(&pkt, walk.ifindex) {
            maps::count_drop(walk.vni, DropReason::KernelRefused);
        }
        count();
    }
    0
}
