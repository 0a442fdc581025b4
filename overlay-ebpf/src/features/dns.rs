//! Passes DNS queries for a network's gateway or `dns::SERVER_MAC` to the DNS server, and its replies back. See `overlay_common::dns`.
//!
//! Policies apply to neither. The server's device has one queue, so a rate limit keeps a container from filling it.

use overlay_common::{
    DropReason, dns,
    header::{Eth, Ports, protocol},
    map::{Event, dns_rate_slot},
};

use crate::{
    context::{Context, ContextCell},
    features::{deliver, events},
    maps,
    packet::{ETH, Skb},
    stage::{stage, stage_enum},
    verdict::{Dropped, Verdict},
};

stage_enum!(
    /// What a packet for the gateway itself is.
    pub(crate) enum Kind {
        /// A query, which has been rewritten for the server.
        Query,
        Other,
    }
);

stage!(
    /// Rewrites a packet for the gateway or the server in `Context::hop`, if it is a query.
    #[symbol(dns_query)]
    pub(crate) fn rewrite_query(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Kind, DropReason> {
        let Context { flow, hop, .. } = cx.get()?;
        if hop.fdb.to() == 0
            || !matches!(flow.protocol, protocol::UDP | protocol::TCP)
            || pkt.read::<Ports>(flow.transport()).is_none_or(|ports| ports.dst != dns::PORT.to_be_bytes())
        {
            return Ok(Kind::Other);
        }
        let port = pkt.ifindex();
        if !maps::is_within_burst(dns_rate_slot(port), dns::BURST * dns::COST) {
            return Err(DropReason::DnsFlood);
        }
        maps::charge_rate(dns_rate_slot(port), 1, dns::COST);
        pkt.at_mut::<Eth>(0)?.dst = dns::port_mac(port);
        Ok(Kind::Query)
    }
);

/// Sends a rewritten query to the server.
#[inline(always)]
pub(crate) fn send_query(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
    pkt.redirect(cx.get()?.hop.fdb.to())
}

/// Handles a frame from the server: a reply for the port that it names, or the report of a denied query.
#[inline(always)]
pub(crate) fn from_server(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, Dropped> {
    pkt.pull(ETH).map_err(Dropped::without_vni)?;
    let eth = pkt.at::<Eth>(0).map_err(Dropped::without_vni)?;
    let port = dns::port_of(eth.src).ok_or(DropReason::NoPort).map_err(Dropped::without_vni)?;
    let vni = maps::port(port).map_err(Dropped::without_vni)?.vni();
    if eth.dst == dns::SERVER_MAC {
        report_denial(pkt, cx, port).map_err(Dropped::without_vni)?;
        return Err(Dropped { vni, reason: DropReason::PolicyEgress });
    }
    maps::refund_rate(dns_rate_slot(port), dns::COST);
    deliver::reply_to(pkt, port).map_err(Dropped::without_vni)
}

/// Counts and reports a denied query like a packet that the port's rules have dropped.
#[inline(always)]
fn report_denial(pkt: &Skb, cx: &mut ContextCell, port: u32) -> Result<(), DropReason> {
    let counter = pkt.copy(pkt.len().wrapping_sub(size_of::<u64>())).ok_or(DropReason::Malformed)?;
    let query = &mut cx.get()?.query;
    query.counter = u64::from_ne_bytes(counter);
    maps::count_hit(&query.counter);
    events::report(pkt, cx, Event::POLICY | Event::DROPPED | DropReason::PolicyEgress as u32, 0, port);
    Ok(())
}
