//! Translation: a bulk TCP flow moves to a TCP connection between the hosts' own addresses. See
//! `overlay_common::translation`.
//!
//! A program cannot allocate a packet. So a reply is the rewritten segment that it answers, and any other message is a
//! clone of a container's segment, which is recirculated to its port and rewritten there.
//!
//! Only the programs `full_*` translate.
//!
//! 1. `translation::send` runs before encapsulation, for TCP of a port that has sent a GSO packet. It rewrites the
//!    segment, or leaves it to VXLAN.
//! 2. `translation::offer` sees the VXLAN packets that the slow path finds malformed, and `receive` the segments of
//!    host connections. It restores the frame that VXLAN would have carried, and goes to `deliver`.
//! 3. `guard` drops unmarked segments of a host connection (`segment_from_host`).
//!
//! `bpf/src/translation.rs` polls host connections, compares their paths with VXLAN, deletes old entries, and
//! switches the programs.

mod close;
pub(crate) mod guard;
pub(crate) mod message;
pub(crate) mod offer;
mod parse;
mod quiet;
pub(crate) mod receive;
mod rewrite;
pub(crate) mod send;

use overlay_common::{
    Ip16,
    map::NodeConfig,
    translation::{BulkFlow, FlowKey, Translation},
};

use crate::{context::Bulk, maps};

/// This node's VTEP address in the family of another's.
#[inline(always)]
const fn own_vtep<'c>(config: &'c NodeConfig, peer: &Ip16) -> &'c Ip16 {
    if peer.is_v4() { &config.vtep_v4 } else { &config.vtep_v6 }
}

/// The last host connection of the flow in `Bulk::key`. Writes its key to `Bulk::host`.
#[inline(always)]
fn connection_of(bulk: &mut Bulk, flow: &BulkFlow) -> Option<&'static mut Translation> {
    if flow.host.ports == 0 {
        return None;
    }
    overlay_common::copy(&mut bulk.host, &flow.host);
    maps::translation(&bulk.host).filter(|translation| is_same(&translation.flow, &bulk.key))
}

/// Like `==`, without a branch for each field.
#[inline(always)]
const fn is_same(one: &FlowKey, other: &FlowKey) -> bool {
    let ((a, b), (c, d)) = (one.src.halves(), one.dst.halves());
    let ((e, f), (g, h)) = (other.src.halves(), other.dst.halves());
    (a ^ e) | (b ^ f) | (c ^ g) | (d ^ h) | ((one.ports ^ other.ports) | (one.ifindex ^ other.ifindex)) as u64
        == 0
}
