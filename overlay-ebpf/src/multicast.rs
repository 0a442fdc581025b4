//! Multicast and broadcast: every listener gets a copy, and nobody else does.
//!
//! `MCAST_GROUPS` lists the listeners. A copy for a local port is transmitted on its device, so that the container's stack
//! classifies it as multicast (`eth_type_trans`). A copy for a VTEP is recirculated to the sender's port with a mark
//! that names the VTEP, and is encapsulated there like any other frame. Frames from a VTEP are replicated to local
//! ports only (split horizon).
//!
//! IGMP and MLD messages go to the agent, which tracks memberships and announces them to the other nodes. They are not
//! forwarded: a host that receives another's report may suppress its own (RFC 4541 section 2.1.1).

mod recipients;
mod replicate;
mod snoop;
mod source_check;

use overlay_common::{
    DropReason, Ip16,
    map::{GroupKey, Port},
};

use self::{
    replicate::{FOR_AGENT, replicate},
    snoop::snoop,
    source_check::check_source,
};
use crate::{Verdict, conntrack, maps, packet::Packet, stage};

/// Whether ARP and ND for addresses that are not in the tables are replicated in a network.
#[inline(always)]
pub(crate) fn floods_neigh(vni: u32) -> bool {
    maps::has_multicast(vni)
        || maps::listener(&GroupKey::new(vni, GroupKey::UNKNOWN_NEIGH, false, 0)).is_some()
}

/// Handles a multicast frame from a container.
#[inline(always)]
pub(crate) fn from_container(pkt: &Packet<'_>, port: &Port) -> Result<Verdict, DropReason> {
    dispatch(pkt, port.vni(), pkt.ifindex(), Ip16::ZERO)
}

/// Handles a decapsulated multicast frame from a VTEP.
#[inline(always)]
pub(crate) fn from_vtep(pkt: &Packet<'_>, vni: u32, vtep: Ip16) -> Result<Verdict, DropReason> {
    let (high, low) = vtep.halves();
    if maps::has_multicast(vni) {
        stage::result(check_source(pkt.skb(), u64::from(vni), high, low))?;
    }
    dispatch(pkt, vni, 0, vtep)
}

#[inline(always)]
fn dispatch(pkt: &Packet<'_>, vni: u32, ifindex: u32, vtep: Ip16) -> Result<Verdict, DropReason> {
    let ((high, low), vni, ifindex) = (vtep.halves(), u64::from(vni), u64::from(ifindex));
    stage::result(conntrack::policy::describe(pkt.skb()))?;
    let mut outcome = replicate(pkt.skb(), vni, ifindex, vtep);
    if outcome == FOR_AGENT {
        outcome = snoop(pkt.skb(), vni, ifindex, high, low);
    }
    stage::result(outcome).map(|_| Verdict::Copied)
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
