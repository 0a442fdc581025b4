//! A network's distributed gateway. Every node is the gateway for its own containers, so egress never crosses to
//! another host.
//!
//! It replies to pings and forwards to routed networks as a router does: it decrements the TTL and sends ICMP errors
//! for packets that it cannot forward (RFC 1812 section 5). Replies to an external client return to the host where the
//! request entered. The gateway's MAC has its own FDB delivery type, so the gateway adds no cost to other frames.
//!
//! 1. `route` finds the destination in the same network or, through `ROUTES`, in a routed one. A ping of the gateway
//!    gets its reply here.
//! 2. The TTL is decremented, the MAC addresses are rewritten, and the frame is sent with the destination network's
//!    VNI. A node with an endpoint in one of two routed networks is therefore a member of both.
//! 3. A packet that cannot be forwarded becomes an ICMP error (`not_routed`, `ttl_exceeded`, `too_big`, `for_gateway`).

mod echo;
mod fast_path;
mod reject;
mod route;

use overlay_common::{Counter, DropReason, icmp::Error};

pub(crate) use self::{
    fast_path::route_fast,
    route::{Unforwarded, forward, route},
};
use crate::{
    context::{Context, ContextCell},
    features::events,
    maps,
    packet::Skb,
    stage::stage,
};

stage!(
    /// Rewrites a packet that `route` does not forward into an echo reply or an ICMP error.
    #[symbol(gateway_reply)]
    pub(crate) fn reply(pkt: &mut Skb, cx: &mut ContextCell, cause: Unforwarded) -> Result<(), DropReason> {
        let Context { flow, source, hop, event, .. } = cx.get()?;
        let (reason, error) = match cause {
            Unforwarded::ForGateway if echo::may_be_request(pkt, flow)? => {
                echo::reply(pkt, flow)?;
                maps::count(Counter::PingAnswered);
                return Ok(());
            }
            Unforwarded::ForGateway => (DropReason::ForGateway, Error::NO_PORT),
            Unforwarded::NoHost => (DropReason::NotRouted, Error::NO_HOST),
            Unforwarded::TtlExceeded => (DropReason::TtlExceeded, Error::TIME_EXCEEDED),
            Unforwarded::TooBig => (DropReason::TooBig, Error::too_big(hop.mtu)),
            Unforwarded::NoRoute => (DropReason::NotRouted, Error::NO_ROUTE),
        };
        events::reject(pkt, event, (source.vni, reason), |pkt| {
            reject::reply(pkt, source.vni, error).map_err(|_| reason)
        })?;
        maps::count(Counter::Refused);
        Ok(())
    }
);
