//! A network's distributed gateway. Every node is the gateway for its own containers, so egress never crosses to
//! another host.
//!
//! It replies to pings and forwards to routed networks as a router does: it decrements the TTL and sends ICMP errors
//! for packets that it cannot forward (RFC 1812 section 5). Replies to an external client return to the host where the
//! request entered. The gateway's MAC has its own FDB delivery type, so the gateway adds no cost to other frames.

mod echo;
mod fast_path;
mod reject;
mod route;

use overlay_common::{Counter, DropReason, header::protocol, icmp::Error};

pub(crate) use self::{fast_path::route_fast, route::route};
use crate::{
    context::Context,
    events, maps,
    stage::{self, Outcome, Skb},
};

/// The packet has been rewritten into a reply to its sender.
pub(crate) const REPLY: Outcome = -10;

/// The packets that `route` does not forward, but leaves to `reply`.
const FOR_GATEWAY: Outcome = -11;
const NO_ROUTE: Outcome = -12;
const NO_HOST: Outcome = -13;
const TTL_EXCEEDED: Outcome = -14;
/// The packet exceeds `Hop::mtu`.
const TOO_BIG: Outcome = -15;

/// Rewrites a packet into an echo reply or an ICMP error, given the outcome of `route`.
#[unsafe(export_name = "gateway_reply")]
#[inline(never)]
pub(crate) extern "C" fn reply(skb: Skb, outcome: Outcome) -> Outcome {
    stage::run(skb, |pkt, Context { flow, source, hop, event, .. }| {
        let (reason, error) = match outcome {
            FOR_GATEWAY if echo::may_be_request(&pkt, flow)? => {
                echo::reply(pkt, flow)?;
                maps::count(Counter::PingAnswered);
                return Ok(REPLY);
            }
            FOR_GATEWAY => (DropReason::ForGateway, Error::NO_PORT),
            NO_HOST => (DropReason::NotRouted, Error::NO_HOST),
            TTL_EXCEEDED => (DropReason::TtlExceeded, Error::TIME_EXCEEDED),
            TOO_BIG => (DropReason::TooBig, Error::too_big(hop.mtu)),
            _ => (DropReason::NotRouted, Error::NO_ROUTE),
        };
        events::reject(pkt, event, (source.vni, reason), |pkt| {
            reject::reply(pkt, source.vni, error).map(drop).map_err(|_| reason)
        })?;
        maps::count(Counter::Refused);
        Ok(REPLY)
    })
}

/// Whether a protocol is ICMP or ICMPv6.
#[inline(always)]
const fn is_icmp(protocol: u8) -> bool {
    matches!(protocol, protocol::ICMP | protocol::ICMPV6)
}
