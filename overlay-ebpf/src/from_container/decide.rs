//! The slow path's forwarding decision for a checked frame: connection table, service, route and path MTU. Only then is
//! the frame rewritten, so an ICMP error quotes it as it was sent.

use overlay_common::{
    DropReason,
    header::Eth,
    map::{Connection, Fdb, Port},
    mark,
};

use super::Decision;
use crate::{
    conntrack::{self, Outbound},
    context::{Context, Hop, Source},
    encap, gateway,
    inner::Flow,
    maps::{self, Network},
    packet::{ETH, Packet},
    service,
    stage::{self, DONE, Outcome, Skb},
    too_big,
};

/// The frame exceeds `Hop::mtu`.
const TOO_BIG: Outcome = -2;

/// Decides about a frame, and rewrites it accordingly.
#[inline(always)]
pub(super) fn slow_path(pkt: &Packet<'_>, port: &Port, flow: &Flow) -> Result<Decision, DropReason> {
    let mac = pkt.at::<Eth>(0)?.dst;
    let fdb = if mac.is_multicast() {
        let Some(to) = mark::parse_copy(pkt.mark()) else { return Ok(Decision::Replicate) };
        Fdb::remote(to.vtep_index, if to.encrypted { Fdb::ENCRYPTED } else { 0 })
    } else {
        maps::fdb(Network::of(port), mac)?
    };
    let context = maps::context()?;
    (context.flow, context.source, context.hop) = (*flow, Source::of(port), Hop::to(port.vni(), fdb));
    let may_be_tracked = conntrack::may_be_tracked(pkt, flow, fdb);
    if stage::result(unicast(pkt.skb(), u64::from(may_be_tracked), u64::from(fdb.delivery())))? != DONE {
        return Ok(Decision::Reply);
    }
    let hop = &maps::context()?.hop;
    Ok(Decision::Forward(hop.vni, hop.fdb))
}

/// Runs the stages for a frame to the FDB entry in `Context::hop`. Returns `DONE`, or `gateway::REPLY` if the frame has
/// become a reply.
#[unsafe(export_name = "decide_unicast")]
#[inline(never)]
extern "C" fn unicast(skb: Skb, may_be_tracked: u64, delivery: u64) -> Outcome {
    stages(skb, may_be_tracked != 0, delivery as u8).unwrap_or_else(|reason| reason as Outcome)
}

#[inline(always)]
fn stages(skb: Skb, may_be_tracked: bool, delivery: u8) -> Result<Outcome, DropReason> {
    let tracked = if may_be_tracked { conntrack::outbound(skb, delivery)? } else { Outbound::Untracked };
    let is_tracked = match tracked {
        Outbound::Untracked => false,
        Outbound::Tracked => true,
        Outbound::Rejected => return stage::result(service::reject(skb)).map(|_| gateway::REPLY),
    };
    match stage::result(next_hop(skb, u64::from(is_tracked)))? {
        DONE => {}
        TOO_BIG => return stage::result(too_big::reply(skb)).map(|_| gateway::REPLY),
        outcome => return stage::result(gateway::reply(skb, outcome)),
    }
    if is_tracked {
        conntrack::translate(skb)?;
    }
    stage::result(rewrite(skb))
}

/// Completes `Context::hop`. Returns `DONE`, `TOO_BIG` or an outcome for `gateway::reply`.
#[unsafe(export_name = "decide_hop")]
#[inline(never)]
extern "C" fn next_hop(skb: Skb, is_tracked: u64) -> Outcome {
    stage::run(skb, |pkt, context| {
        let Context { flow, source, hop, tracking, .. } = context;
        let connection = (is_tracked != 0).then(|| tracking.connection());
        match connection {
            Some(connection) if connection.has(Connection::HAIRPIN) => hairpin(pkt, source.network(), hop),
            _ if hop.fdb.delivery() == Fdb::GATEWAY => gateway::route(&pkt, flow, connection, hop),
            Some(connection) => {
                hop.dst = connection.mac.word();
                hop.fdb = maps::fdb_of_word(source.network(), hop.dst)?;
                bridge(&pkt, flow, hop)
            }
            None => bridge(&pkt, flow, hop),
        }
    })
}

/// Checks a hop within the sender's network.
#[inline(always)]
fn bridge(pkt: &Packet<'_>, flow: &Flow, hop: &mut Hop) -> Result<Outcome, DropReason> {
    match hop.fdb.delivery() {
        Fdb::UNDERLAY => {
            hop.mtu = encap::path_mtu(hop.vni, hop.fdb)?;
            if encap::fits(pkt, flow, hop.mtu) {
                Ok(DONE)
            } else if mark::parse_copy(pkt.mark()).is_some() {
                // Multicast senders get no ICMP error.
                Err(DropReason::TooBig)
            } else {
                Ok(TOO_BIG)
            }
        }
        Fdb::PEER if hop.fdb.to() == pkt.ifindex() => Err(DropReason::Hairpin),
        Fdb::PEER => Ok(DONE),
        _ => Err(DropReason::UnknownMac),
    }
}

/// Returns a frame to its own port, whose endpoint is the backend or, as the host, forwards to it.
#[inline(always)]
fn hairpin(mut pkt: Packet<'_>, network: Network<'_>, hop: &mut Hop) -> Result<Outcome, DropReason> {
    let eth = pkt.at::<Eth>(0)?;
    (hop.dst, hop.src) = (eth.src.word(), eth.dst.word());
    let host = maps::fdb_of_word(network, hop.dst).map_or(0, |own| own.flags() & Fdb::HOST);
    // Without the other flags, delivery does not translate the frame a second time.
    hop.fdb = Fdb::local(pkt.ifindex()).with_flags(host);
    // To the host it is a new packet, and no namespace boundary clears the mark.
    pkt.set_mark(0);
    Ok(DONE)
}

/// Applies `Context::hop` to the frame.
#[unsafe(export_name = "rewrite_hop")]
#[inline(never)]
extern "C" fn rewrite(skb: Skb) -> Outcome {
    stage::run(skb, |pkt, Context { flow, hop, .. }| {
        if hop.is_routed {
            hop.forward(pkt, flow.family)?;
        } else {
            hop.write_macs(pkt.pull(ETH)?.at_mut::<Eth>(0)?);
        }
        Ok(DONE)
    })
}
