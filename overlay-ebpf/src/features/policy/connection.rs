//! Keeps the policy's verdict on each connection of a port, so that replies pass and the rules are walked only once.
//!
//! Such a connection has one entry without a twin, whose key has the endpoint as its source. It is evaluated again after the
//! agent has changed any rule or set.

use overlay_common::{
    DropReason, Ip16, MacAddr,
    header::{Eth, ethertype, icmpv6, protocol},
    map::{Connection, ConnectionKey, Event, Fdb, Port},
    policy::Service,
    tcp,
};

use super::{
    entry::Standing,
    pickup::pick_up,
    rules::{Ruling, evaluate},
};
use crate::{
    context::{Context, ContextCell, Tracking},
    features::{
        conntrack::parse::{self, Parsed},
        events,
    },
    helpers,
    maps::{self, Network},
    packet::Skb,
    stage::{stage, stage_enum},
};

stage_enum!(
    /// The other end of an endpoint's connection.
    enum Peer {
        /// The endpoint's own node, from which health checks come.
        OwnNode,
        Other,
    }
);

stage!(
    /// Checks a packet that the endpoint of a port sends or receives.
    #[symbol(policy_check)]
    pub(crate) fn check(
        pkt: &Skb,
        cx: &mut ContextCell,
        ifindex: u32,
        is_inbound: bool,
    ) -> Result<(), DropReason> {
        let standing = match find_fast(pkt, cx, ifindex, is_inbound)? {
            Some(standing) => standing,
            None => {
                let direction = if is_inbound { ConnectionKey::INBOUND } else { ConnectionKey::OUTBOUND };
                let parsed = parse::packet(pkt, cx, ifindex, direction)?;
                find(pkt, cx, parsed, is_inbound)?
            }
        };
        if standing == Standing::Allowed {
            return Ok(());
        }
        if standing == Standing::ErrorReply {
            return report_error_reply(pkt, cx, ifindex, is_inbound);
        }
        let standing = if standing == Standing::Unseen { pick_up(pkt, cx, is_inbound)? } else { standing };
        match decide(pkt, cx, ifindex, is_inbound, standing)? {
            Ruling::Allowed | Ruling::Audited => Ok(()),
            Ruling::Denied => Err(denial(is_inbound)),
        }
    }
);

/// Tells a recording that a connection may have been refused.
#[inline(always)]
fn report_error_reply(
    pkt: &Skb,
    cx: &mut ContextCell,
    ifindex: u32,
    is_inbound: bool,
) -> Result<(), DropReason> {
    if maps::port(ifindex)?.flags & Port::RECORD != 0 {
        let side = u32::from(!is_inbound) * Event::INGRESS;
        let event = Event::POLICY | Event::KNOWN | Event::REPLY | Event::ERROR_REPLY | side;
        events::report(pkt, cx, event, 0, ifindex);
    }
    Ok(())
}

#[inline(always)]
const fn denial(is_ingress: bool) -> DropReason {
    if is_ingress { DropReason::PolicyIngress } else { DropReason::PolicyEgress }
}

/// Evaluates the rules for a packet, and stores and reports the result.
#[inline(always)]
fn decide(
    pkt: &Skb,
    cx: &mut ContextCell,
    ifindex: u32,
    is_inbound: bool,
    standing: Standing,
) -> Result<Ruling, DropReason> {
    let is_outdated = matches!(standing, Standing::OutdatedEgress | Standing::OutdatedIngress);
    let is_ingress = match standing {
        Standing::Allowed | Standing::ErrorReply | Standing::Single | Standing::New | Standing::Unseen => {
            is_inbound
        }
        Standing::OutdatedEgress | Standing::UnseenEgress => false,
        Standing::OutdatedIngress | Standing::UnseenIngress | Standing::UnseenEither => true,
    };
    let is_own_node = is_ingress && !is_outdated && peer(pkt, cx, ifindex, is_inbound)? == Peer::OwnNode;
    let mut ruling =
        if is_own_node { Ruling::Allowed } else { evaluate(cx, ifindex, is_ingress, !is_outdated)? };
    if standing == Standing::UnseenEither && ruling != Ruling::Denied {
        ask_about_egress(cx)?;
        ruling = evaluate(cx, ifindex, false, true)?;
    }
    // A guess of the direction is not kept.
    let is_known = !matches!(standing, Standing::Single | Standing::UnseenEither);
    // A reply to the node's address may be for a client that it masquerades. The peer's next packet will tell.
    if is_known && (is_inbound || !is_own_node) {
        let flags = (u16::from(is_ingress) * Connection::ACCEPTED)
            | (u16::from(is_own_node) * Connection::OWN_NODE)
            | (u16::from(standing != Standing::New) * Connection::PICKED_UP);
        record(cx, ruling, is_outdated, is_inbound != is_ingress, flags)?;
    }
    if ruling != Ruling::Allowed || maps::port(ifindex)?.flags & Port::RECORD != 0 {
        let flag = |is_set: bool, flag: u32| u32::from(is_set) * flag;
        let event = Event::POLICY
            | denial(is_ingress) as u32
            | flag(ruling == Ruling::Denied, Event::DROPPED)
            | flag(ruling == Ruling::Audited, Event::AUDITED)
            | flag(is_ingress, Event::INGRESS)
            | flag(is_ingress != is_inbound, Event::REPLY)
            | flag(is_outdated, Event::KNOWN)
            | flag(is_own_node, Event::OWN_NODE);
        events::report(pkt, cx, event, 0, ifindex);
    }
    Ok(ruling)
}

stage!(
    /// Classifies the packet's peer.
    #[symbol(policy_own_node)]
    fn peer(pkt: &Skb, cx: &mut ContextCell, ifindex: u32, is_inbound: bool) -> Result<Peer, DropReason> {
        let Context { query, .. } = cx.get()?;
        let is_own_node = if is_inbound {
            is_from_own_node(pkt)
        } else {
            let network = Network::of(maps::port(ifindex)?);
            let peer = maps::neigh(network, query.peer).and_then(|found| maps::fdb(network, found.0));
            peer.is_ok_and(|fdb| fdb.flags() & Fdb::HOST != 0)
        };
        Ok(if is_own_node { Peer::OwnNode } else { Peer::Other })
    }
);

/// Whether a socket of this host sent the packet. Its source address would not tell, because the host masquerades others.
#[inline(always)]
pub(super) fn is_from_own_node(pkt: &Skb) -> bool {
    pkt.has_socket() && maps::port(pkt.ifindex()).is_ok_and(|port| port.host_end != 0)
}

stage!(
    /// `parse` and `find` in one step; `None` if the packet is not one for the fast path.
    #[symbol(policy_find_fast)]
    fn find_fast(
        pkt: &Skb,
        cx: &mut ContextCell,
        ifindex: u32,
        is_inbound: bool,
    ) -> Result<Option<Standing>, DropReason> {
        let Context { tracking, query, .. } = cx.get()?;
        let key = &mut tracking.packet.both().0.key;
        if parse::read_fast(pkt, key, &mut tracking.headers, is_inbound).is_none() {
            return Ok(None);
        }
        (key.ifindex, key.direction) = (ifindex, ConnectionKey::POLICY);
        key.via = MacAddr::from_word(helpers::zero());
        (tracking.generation, tracking.now) = (maps::conntrack_config()?.generation, maps::seconds());
        let found = tracking.packet.both().0.load(maps::port_tracking(ifindex).has_external != 0);
        if found.is_some_and(|stored| tracking.advance_steady(stored, is_inbound)) {
            return Ok(Some(Standing::Allowed));
        }
        query.peer = tracking.key().dst;
        tracking.find_verdict(found, query, is_inbound).map(Some)
    }
);

stage!(
    /// Passes a packet of a connection that is known to be allowed, or else says what to evaluate.
    #[symbol(policy_find)]
    pub(super) fn find(
        pkt: &Skb,
        cx: &mut ContextCell,
        parsed: Parsed,
        is_inbound: bool,
    ) -> Result<Standing, DropReason> {
        let Context { tracking, query, .. } = cx.get()?;
        let eth = pkt.at::<Eth>(0)?;
        let is_multicast = eth.dst.is_multicast();
        query.service = Service::NONE;
        match eth.ethertype {
            ethertype::IPV4 | ethertype::IPV6 => {}
            ethertype::ARP => return Ok(Standing::Allowed),
            _ => {
                query.peer = Ip16::from_halves(helpers::zero(), 0);
                return Ok(Standing::Single);
            }
        }
        tracking.orient(is_inbound);
        let (key, headers) = (tracking.key(), &tracking.headers);
        query.peer = if headers.is_error() && is_inbound { headers.error_src } else { key.dst };
        if parsed == Parsed::NoFlow && headers.is_error() {
            return Ok(Standing::Single);
        }
        if parsed == Parsed::NoFlow && is_link_control(pkt, tracking, is_multicast) {
            return Ok(Standing::Allowed);
        }
        if headers.is_later_fragment() {
            query.service.is_unknown = is_multicast;
            return Ok(if !is_multicast && tracking.has_first_fragment() {
                Standing::Allowed
            } else {
                Standing::Single
            });
        }
        if is_multicast {
            query.service = tracking.service(is_inbound);
            return Ok(Standing::Single);
        }
        let found = tracking.packet.both().0.load(tracking.has_external);
        tracking.find_verdict(found, query, is_inbound)
    }
);

/// Whether a packet is neighbour discovery, IGMP or MLD, without which an endpoint would be cut off.
#[inline(always)]
fn is_link_control(pkt: &Skb, tracking: &Tracking, is_multicast: bool) -> bool {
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

stage!(
    /// Turns the query to the connection's other possible orientation.
    #[symbol(policy_turn)]
    fn ask_about_egress(cx: &mut ContextCell) -> Result<(), DropReason> {
        let Context { tracking, query, .. } = cx.get()?;
        query.service = tracking.service(false);
        Ok(())
    }
);

stage!(
    /// Stores the ruling on a connection; `flags` are those of a new entry. A denied packet makes none.
    #[symbol(policy_record)]
    fn record(
        cx: &mut ContextCell,
        ruling: Ruling,
        is_outdated: bool,
        is_reply: bool,
        flags: u16,
    ) -> Result<(), DropReason> {
        let (tracking, is_allowed) = (&mut cx.get()?.tracking, ruling != Ruling::Denied);
        if is_outdated {
            let this = tracking.packet.both().0;
            match this.load(true) {
                Some(stored) if is_allowed => tracking.advance_verdict(stored, is_reply)?,
                // The entry stays for a while, so that the other side's packets open no connection of their own.
                Some(_) if this.is_assured => this.demote(),
                _ => {}
            }
        } else if is_allowed && tracking.headers.flags & tcp::RST == 0 {
            tracking.open_verdict(is_reply, flags)?;
        }
        tracking.record_fragment(is_allowed);
        Ok(())
    }
);
