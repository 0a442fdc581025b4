//! Keeps the policy's verdict on each connection of a port, so that replies pass and the rules are walked only once.
//!
//! Such a connection has one entry without a twin, whose key has the endpoint as its source. It is judged again after the
//! agent has changed any rule or set.

mod entry;

use overlay_common::{
    DropReason, Ip16, MacAddr,
    header::{Eth, ethertype, icmpv6, protocol},
    map::{Connection, ConnectionKey, Event, Fdb, Port},
    policy::Service,
    tcp,
};

use super::{Tracking, parse};
use crate::{
    context::Context,
    events, helpers,
    maps::{self, Network},
    packet::Packet,
    policy::{ALLOWED, AUDITED, DENIED, Query, judge},
    stage::{self, DONE, Outcome, Skb},
};

/// The outcomes of `find` other than `ALLOWED`. `Context::query` is ready for each.
/// The packet belongs to no connection, and opens none.
const SINGLE: Outcome = -1;
/// The packet is the first of a connection.
const NEW: Outcome = -2;
/// The packet belongs to a connection that the endpoint opened or accepted before the last change of the rules.
const OUTDATED_EGRESS: Outcome = -3;
const OUTDATED_INGRESS: Outcome = -4;
/// The packet is of a TCP connection whose SYN was not seen. By its ports, the endpoint is the client, the server, or either.
const UNSEEN_EGRESS: Outcome = -5;
const UNSEEN_INGRESS: Outcome = -6;
const UNSEEN_EITHER: Outcome = -7;
/// The outcome of `find_fast` for a packet that needs `find`.
const UNUSUAL: Outcome = -8;

/// Checks a packet that the endpoint of a port sends or receives.
#[inline(always)]
pub(crate) fn check(pkt: &Packet<'_>, ifindex: u32, is_inbound: bool) -> Result<(), DropReason> {
    stage::result(run(pkt.skb(), ifindex.into(), is_inbound.into())).map(drop)
}

#[unsafe(export_name = "policy_check")]
#[inline(never)]
extern "C" fn run(skb: Skb, ifindex: u64, is_inbound: u64) -> Outcome {
    match stages(skb, ifindex, is_inbound) {
        Ok(DENIED) if is_inbound != 0 => DropReason::PolicyIngress as Outcome,
        Ok(DENIED) => DropReason::PolicyEgress as Outcome,
        Ok(_) => DONE,
        Err(reason) => reason as Outcome,
    }
}

#[inline(always)]
fn stages(skb: Skb, ifindex: u64, is_inbound: u64) -> Result<Outcome, DropReason> {
    let mut found = find_fast(skb, ifindex, is_inbound);
    if found == UNUSUAL {
        let has_flow = stage::result(parse::parse(skb, ifindex, is_inbound))? == DONE;
        found = find(skb, has_flow.into(), is_inbound);
    }
    if found == ALLOWED {
        return Ok(ALLOWED);
    }
    let found = stage::result(found)?;
    let is_outdated = matches!(found, OUTDATED_EGRESS | OUTDATED_INGRESS);
    let is_ingress = match found {
        SINGLE | NEW => is_inbound,
        OUTDATED_EGRESS | UNSEEN_EGRESS => 0,
        _ => 1,
    };
    let is_own_node =
        is_ingress != 0 && !is_outdated && stage::result(own_node(skb, ifindex, is_inbound))? == ALLOWED;
    let mut verdict = if is_own_node {
        ALLOWED
    } else {
        stage::result(judge(ifindex, is_ingress, u64::from(!is_outdated)))?
    };
    if found == UNSEEN_EITHER && verdict != DENIED {
        stage::result(ask_about_egress())?;
        verdict = stage::result(judge(ifindex, 0, 1))?;
    }
    // A reply to the node's address may be for a client that it masquerades. The peer's next packet will tell.
    let found = if is_own_node && is_inbound == 0 { SINGLE } else { found };
    stage::result(record(found, u64::from(verdict != DENIED), is_inbound, is_ingress, is_own_node.into()))?;
    if verdict != ALLOWED || maps::port(ifindex as u32)?.flags & Port::RECORD != 0 {
        let flag = |is_set: bool, flag: u32| u32::from(is_set) * flag;
        let reason = if is_ingress != 0 { DropReason::PolicyIngress } else { DropReason::PolicyEgress };
        let event = Event::POLICY
            | reason as u32
            | flag(verdict == DENIED, Event::DROPPED)
            | flag(verdict == AUDITED, Event::AUDITED)
            | flag(is_ingress != 0, Event::INGRESS)
            | flag(is_ingress != is_inbound, Event::REPLY)
            | flag(is_outdated, Event::KNOWN)
            | flag(is_own_node, Event::OWN_NODE);
        events::report(skb, event.into(), 0, ifindex);
    }
    Ok(verdict)
}

/// Returns `ALLOWED` if the packet's peer is the endpoint's own node, from which health checks come.
#[unsafe(export_name = "policy_own_node")]
#[inline(never)]
extern "C" fn own_node(skb: Skb, ifindex: u64, is_inbound: u64) -> Outcome {
    stage::run(skb, |pkt, Context { query, .. }| {
        let is_own_node = if is_inbound != 0 {
            is_from_own_node(&pkt)
        } else {
            let network = Network::of(maps::port(ifindex as u32)?);
            let peer = maps::neigh(network, query.peer).and_then(|found| maps::fdb(network, found.0));
            peer.is_ok_and(|fdb| fdb.flags() & Fdb::HOST != 0)
        };
        Ok(if is_own_node { ALLOWED } else { DONE })
    })
}

/// Whether a socket of this host sent the packet. Its source address would not tell, because the host masquerades others.
#[inline(always)]
fn is_from_own_node(pkt: &Packet<'_>) -> bool {
    pkt.has_socket() && maps::port(pkt.ifindex()).is_ok_and(|port| port.host_end != 0)
}

/// Prepares `Context::query` for the copies of a multicast frame.
#[unsafe(export_name = "policy_describe")]
#[inline(never)]
pub(crate) extern "C" fn describe(skb: Skb) -> Outcome {
    let parsed = parse::parse(skb, 0, ConnectionKey::INBOUND.into());
    let copies = match stage::result(parsed).map(|parsed| find(skb, u64::from(parsed == DONE), 1)) {
        Ok(SINGLE) => Query::JUDGED,
        Ok(ALLOWED) => Query::EXEMPT,
        _ => Query::UNPARSED,
    };
    stage::run(skb, |pkt, context| {
        context.query.copies = if is_from_own_node(&pkt) { Query::EXEMPT } else { copies };
        Ok(DONE)
    })
}

/// `parse` and `find` in one step, for a fast-path packet.
#[unsafe(export_name = "policy_find_fast")]
#[inline(never)]
extern "C" fn find_fast(skb: Skb, ifindex: u64, is_inbound: u64) -> Outcome {
    stage::run(skb, |pkt, Context { tracking, query, .. }| {
        let key = &mut tracking.packet.both().0.key;
        if parse::read_fast(&pkt, key, &mut tracking.headers, is_inbound != 0).is_none() {
            return Ok(UNUSUAL);
        }
        (key.ifindex, key.direction) = (ifindex as u32, ConnectionKey::POLICY);
        key.via = MacAddr::from_word(helpers::zero());
        (tracking.generation, tracking.now) = (maps::conntrack_config()?.generation, maps::seconds());
        let found = tracking.packet.both().0.load(maps::port_tracking(ifindex as u32).has_external != 0);
        if found.is_some_and(|stored| tracking.advance_steady(stored, is_inbound != 0)) {
            return Ok(ALLOWED);
        }
        query.peer = tracking.key().dst;
        tracking.find_verdict(found, query, is_inbound != 0)
    })
}

/// Passes a packet of a connection that is known to be allowed, or else says what to judge.
#[unsafe(export_name = "policy_find")]
#[inline(never)]
extern "C" fn find(skb: Skb, has_flow: u64, is_inbound: u64) -> Outcome {
    stage::run(skb, |pkt, Context { tracking, query, .. }| {
        let (is_inbound, eth) = (is_inbound != 0, pkt.at::<Eth>(0)?);
        let is_multicast = eth.dst.is_multicast();
        query.service = Service::NONE;
        match eth.ethertype {
            ethertype::IPV4 | ethertype::IPV6 => {}
            ethertype::ARP => return Ok(ALLOWED),
            _ => {
                query.peer = Ip16::from_halves(helpers::zero(), 0);
                return Ok(SINGLE);
            }
        }
        tracking.orient(is_inbound);
        let (key, headers) = (tracking.key(), &tracking.headers);
        query.peer = if headers.is_error() && is_inbound { headers.error_src } else { key.dst };
        if has_flow == 0 && headers.is_error() {
            return Ok(SINGLE);
        }
        if has_flow == 0 && is_link_control(&pkt, tracking, is_multicast) {
            return Ok(ALLOWED);
        }
        if headers.is_later_fragment() {
            query.service.is_unknown = is_multicast;
            return Ok(if !is_multicast && tracking.has_first_fragment() { ALLOWED } else { SINGLE });
        }
        if is_multicast {
            query.service = tracking.service(is_inbound);
            return Ok(SINGLE);
        }
        let found = tracking.packet.both().0.load(tracking.has_external);
        tracking.find_verdict(found, query, is_inbound)
    })
}

/// Whether a packet is neighbour discovery, IGMP or MLD, without which an endpoint would be cut off.
#[inline(always)]
fn is_link_control(pkt: &Packet<'_>, tracking: &Tracking, is_multicast: bool) -> bool {
    match tracking.key().protocol {
        protocol::IGMP => is_multicast,
        protocol::ICMPV6 if tracking.headers.is_v6() => {
            match pkt.copy::<[u8; 2]>(tracking.headers.transport()) {
                Some([icmpv6::ROUTER_SOLICITATION..=icmpv6::REDIRECT, _]) => true,
                Some([icmpv6::LISTENER_QUERY..=icmpv6::LISTENER_DONE | icmpv6::LISTENER_REPORT_V2, _]) => {
                    is_multicast
                }
                _ => false,
            }
        }
        _ => false,
    }
}

/// Turns the query to the connection's other possible orientation.
#[unsafe(export_name = "policy_turn")]
#[inline(never)]
extern "C" fn ask_about_egress() -> Outcome {
    stage::run_without_packet(|Context { tracking, query, .. }| {
        query.service = tracking.service(false);
        Ok(DONE)
    })
}

/// Stores the verdict on a packet for which `find` returned `found`. A denied packet makes no entry.
#[unsafe(export_name = "policy_record")]
#[inline(never)]
extern "C" fn record(
    found: Outcome,
    is_allowed: u64,
    is_inbound: u64,
    is_ingress: u64,
    is_own_node: u64,
) -> Outcome {
    stage::run_without_packet(|context| {
        let (tracking, is_allowed) = (&mut context.tracking, is_allowed != 0);
        let is_reply = is_inbound != is_ingress;
        match found {
            SINGLE => return Ok(DONE),
            OUTDATED_EGRESS | OUTDATED_INGRESS => {
                let this = tracking.packet.both().0;
                match this.load(true) {
                    Some(stored) if is_allowed => tracking.advance_verdict(stored, is_reply)?,
                    // The entry stays for a while, so that the other side's packets open no connection of their own.
                    Some(_) if this.is_assured => this.demote(),
                    _ => {}
                }
            }
            _ if is_allowed && tracking.headers.flags & tcp::RST == 0 => {
                let origin = if is_own_node != 0 { Connection::OWN_NODE } else { 0 };
                let start = if found == NEW { 0 } else { Connection::PICKED_UP };
                tracking.open_verdict(is_ingress != 0, is_reply, origin | start)?;
            }
            _ => {}
        }
        tracking.record_fragment(is_allowed);
        Ok(DONE)
    })
}
