//! The gateway of a network, which every node is for its own containers: the way out never crosses to another host.
//!
//! It answers pings, and sends packets on to the networks that its own is joined with, as a router does: their TTL falls, and
//! who sends what cannot go on is told why (RFC 1812 section 5). What answers a guest goes back to the node by which he came
//! (`service::guest`). The entry of the FDB that its MAC address has says that a
//! frame is for it, so others pay nothing for it. What it does is in functions of their own (`steps`), as with services.

mod echo;
mod onward;
mod refuse;
mod steps;
mod straight;

use overlay_common::{
    Counter, DropReason,
    header::{Eth, protocol},
    map::{Fdb, Port},
};

use self::steps::{ANSWERED, ASKED, GUEST, Outcome};
pub(crate) use self::straight::straight;
use crate::{Verdict, helpers, inner::Flow, maps, packet::Packet, service};

/// What became of a packet for the gateway.
pub(crate) enum Routed<'a> {
    /// It goes on in the network of this VNI, to this station.
    On(Packet<'a>, u32, Fdb),
    /// It was answered.
    Answered(Verdict),
}

/// Takes what a container sends to the gateway of its network.
#[inline(always)]
pub(crate) fn from_container<'a>(
    pkt: Packet<'a>,
    port: &Port,
    flow: &Flow,
) -> Result<Routed<'a>, DropReason> {
    let vni = port.vni();
    let route =
        |back| steps::route(pkt.skb(), u64::from(vni), u64::from(flow.protocol), flow.transport as u64, back);
    let mut outcome = route(0);
    if outcome == GUEST {
        outcome = route(ASKED | service::way_back(&pkt));
    }
    if let Some((vni, mut fdb)) = steps::goes_on(outcome) {
        if fdb.delivery() == Fdb::PEER {
            // Delivery needs all its flags.
            fdb = maps::fdb(maps::network(vni)?, pkt.at::<Eth>(0)?.dst)?;
        }
        maps::count(Counter::Routed);
        return Ok(Routed::On(pkt, vni, fdb));
    }
    let mut pkt = pkt;
    let counter = if outcome == ANSWERED {
        Counter::PingAnswered
    } else {
        // An error is told only of what went wrong here, and never of an error (RFC 1812 section 4.3.2.7).
        let reason = reason_of(outcome);
        if !steps::is_told(outcome) {
            return Err(reason);
        }
        pkt = service::as_sent(pkt)?;
        if steps::refuse(pkt.skb(), u64::from(vni), outcome) != ANSWERED {
            return Err(reason);
        }
        maps::count_drop(vni, reason);
        Counter::Refused
    };
    let ifindex = pkt.ifindex();
    let verdict = helpers::redirect(pkt, ifindex)?;
    maps::count(counter);
    Ok(Routed::Answered(verdict))
}

/// Whether a protocol is that of pings.
#[inline(always)]
const fn is_icmp(protocol: u8) -> bool {
    matches!(protocol, protocol::ICMP | protocol::ICMPV6)
}

/// The reason that a step says.
#[inline(always)]
fn reason_of(outcome: Outcome) -> DropReason {
    use DropReason::{ForGateway, Malformed, NoRoute, NotEncrypted, NotRouted, TooBig, TtlExceeded};
    let reasons = [NotRouted, TtlExceeded, ForGateway, TooBig, NotEncrypted, NoRoute, Malformed];
    DropReason::said(outcome & steps::REASON, reasons)
}
