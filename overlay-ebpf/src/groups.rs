//! Frames to groups: each who listens gets a copy, and nobody else.
//!
//! `GROUPS` says who listens. A copy for a port leaves by its device, where its container's stack knows it as sent to a
//! group (`eth_type_trans`). A copy for a VTEP comes round again to the port that the frame is from, with a mark that says to
//! whom it goes: there it gets its outer header as any other frame. What a VTEP sent is copied to ports only, so no frame
//! comes back to a VTEP.
//!
//! IGMP and MLD messages go to the agent, which learns from them and tells the other nodes what it has learned. They go no
//! further: a host that hears another's report may keep its own back (RFC 4541 section 2.1.1).

mod guard;
mod hear;
mod spread;
mod to;

use overlay_common::{DropReason, Ip16, map::Port};

use self::{
    guard::guard,
    hear::hear,
    spread::{DONE, FOR_AGENT, spread},
};
use crate::{Verdict, maps, packet::Packet};

/// Takes a frame to a group that a container sends.
#[inline(always)]
pub(crate) fn from_container(pkt: &Packet<'_>, port: &Port) -> Result<Verdict, DropReason> {
    copy(pkt, port.vni(), pkt.ifindex(), Ip16::ZERO)
}

/// Takes one that a VTEP sent, without its outer header.
#[inline(always)]
pub(crate) fn from_vtep(pkt: &Packet<'_>, vni: u32, vtep: Ip16) -> Result<Verdict, DropReason> {
    let (high, low) = vtep.halves();
    if maps::has_multicast(vni) {
        let outcome = guard(pkt.skb(), u64::from(vni), high, low);
        if outcome != DONE {
            return Err(reason_of(outcome));
        }
    }
    copy(pkt, vni, 0, vtep)
}

#[inline(always)]
fn copy(pkt: &Packet<'_>, vni: u32, ifindex: u32, vtep: Ip16) -> Result<Verdict, DropReason> {
    let ((high, low), vni, ifindex) = (vtep.halves(), u64::from(vni), u64::from(ifindex));
    let mut outcome = spread(pkt.skb(), vni, ifindex, high, low);
    if outcome == FOR_AGENT {
        outcome = hear(pkt.skb(), vni, ifindex, high, low);
    }
    if outcome == DONE { Ok(Verdict::Copied) } else { Err(reason_of(outcome)) }
}

/// Asks for an address that the tables do not have, whoever may have others than they know.
#[inline(always)]
pub(crate) fn ask(pkt: &Packet<'_>, port: &Port) -> Result<Verdict, DropReason> {
    asked(from_container(pkt, port))
}

/// The result of such a question: where there is nobody to ask, the address is unknown.
#[expect(clippy::wildcard_enum_match_arm, reason = "two of all reasons")]
#[inline(always)]
pub(crate) fn asked(result: Result<Verdict, DropReason>) -> Result<Verdict, DropReason> {
    result.map_err(|reason| match reason {
        DropReason::NoListener | DropReason::Bum => DropReason::UnknownNeigh,
        other => other,
    })
}

/// The reason that a step says.
#[inline(always)]
const fn reason_of(outcome: i64) -> DropReason {
    use DropReason::{Bum, Malformed, NoListener, RogueDhcp, RogueRa, SpoofedMac, TooManyCopies, Unheard};
    DropReason::said(
        outcome,
        [Bum, NoListener, TooManyCopies, Unheard, Malformed, SpoofedMac, RogueRa, RogueDhcp],
    )
}
