//! Multicast and broadcast: every listener gets a copy, and nobody else does.
//!
//! `MCAST_GROUPS` lists the listeners. A copy for a local port is transmitted on its device, so that the container's stack
//! classifies it as multicast (`eth_type_trans`). A copy for a VTEP is recirculated to the sender's port with a mark
//! that names the VTEP, and is encapsulated there like any other frame. Frames from a VTEP are replicated to local
//! ports only (split horizon).
//!
//! IGMP and MLD messages go to the agent, which tracks memberships and announces them to the other nodes. They are not
//! forwarded: a host that receives another's report may suppress its own (RFC 4541 section 2.1.1).
//!
//! 1. The destination selects the recipients: the whole network (broadcast, 224.0.0.0/24, `ff02::1`), the group's
//!    members, or the agent (IGMP, MLD). The map `MCAST_GROUPS` lists local ports and VTEPs separately. A network with
//!    multicast turned off has no broadcast entry there, and its frames other than ARP and neighbour discovery are
//!    dropped (`bum`).
//! 2. The sender's rate limit, in the map `MCAST_RATES`, is checked (`too_many_copies`).
//!
//! The programs pass IGMP and MLD messages to the agent through the ring buffer `MCAST_SNOOPED`. `agent/multicast.rs`
//! feeds them to the state machine `multicast::Machine`, and transmits its queries and reports. The resulting listeners
//! become part of the desired tables, and so reach `MCAST_GROUPS`.

mod recipients;
mod replicate;
mod snoop;
mod source_check;

use overlay_common::{DropReason, Ip16, map::Port};

use self::{
    replicate::{Audience, rate_slot, select_group, send_copies},
    source_check::check_source,
};
use crate::{context::ContextCell, features::policy, maps, packet::Skb, verdict::Verdict};

/// Handles a multicast frame from a container.
#[inline(always)]
pub(crate) fn from_container(
    pkt: &mut Skb,
    cx: &mut ContextCell,
    port: &Port,
) -> Result<Verdict, DropReason> {
    dispatch(pkt, cx, port.vni(), pkt.ifindex(), Ip16::ZERO)
}

/// Handles a decapsulated multicast frame from a VTEP.
#[inline(always)]
pub(crate) fn from_vtep(
    pkt: &mut Skb,
    cx: &mut ContextCell,
    vni: u32,
    vtep: Ip16,
) -> Result<Verdict, DropReason> {
    let (high, low) = vtep.halves();
    if maps::has_multicast(vni) {
        check_source(pkt, vni, high, low)?;
    }
    dispatch(pkt, cx, vni, 0, vtep)
}

/// Replicates or snoops a frame. The sender is the port `ifindex` or, if that is 0, `vtep`.
#[inline(always)]
fn dispatch(
    pkt: &mut Skb,
    cx: &mut ContextCell,
    vni: u32,
    ifindex: u32,
    vtep: Ip16,
) -> Result<Verdict, DropReason> {
    policy::describe(pkt, cx)?;
    let (high, low) = vtep.halves();
    match select_group(pkt, cx, vni)? {
        Audience::Agent => snoop::submit(pkt, vni, ifindex, high, low)?,
        audience @ (Audience::All | Audience::Listeners) => {
            send_copies(pkt, cx, vni, ifindex, rate_slot(ifindex, vtep), audience)?;
        }
    }
    Ok(Verdict::Copied)
}

/// Maps the result of replication. If an ARP or ND request has nobody to go to, its address counts as unknown.
#[expect(clippy::wildcard_enum_match_arm, reason = "only two reasons are remapped")]
#[inline(always)]
pub(crate) fn request_result(
    result: Result<Verdict, DropReason>,
    is_request: bool,
) -> Result<Verdict, DropReason> {
    result.map_err(|reason| match reason {
        DropReason::NoListener | DropReason::Bum if is_request => DropReason::UnknownNeigh,
        other => other,
    })
}
