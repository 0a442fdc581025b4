//! Keeps the policy's verdict on each connection of a port, so that replies pass and the rules are walked only once.
//!
//! Such a connection has one entry without a twin, whose key has the endpoint as its source. It is judged again after the
//! agent has changed any rule or set.

use overlay_common::{
    DropReason, Ip16,
    conntrack::{FRAGMENT_TIMEOUT, Progress, Segment},
    header::{Eth, ethertype, icmpv6, protocol},
    map::{Connection, ConnectionKey, Port},
    policy::Service,
    tcp,
};

use super::{Tracking, parse};
use crate::{
    context::Context,
    maps::{self, Added, Network, Stored},
    packet::Packet,
    policy::{ALLOWED, DENIED, Query, judge},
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

/// The start of the default `net.ipv4.ip_local_port_range`.
const FIRST_EPHEMERAL_PORT: u16 = 32768;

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
    let has_flow = stage::result(parse::parse(skb, ifindex, is_inbound))? == DONE;
    let found = stage::result(find(skb, has_flow.into(), is_inbound))?;
    if found == ALLOWED {
        return Ok(ALLOWED);
    }
    let is_outdated = matches!(found, OUTDATED_EGRESS | OUTDATED_INGRESS);
    let is_ingress = match found {
        SINGLE | NEW => is_inbound,
        OUTDATED_EGRESS | UNSEEN_EGRESS => 0,
        _ => 1,
    };
    let mut verdict = stage::result(judge(ifindex, is_ingress, u64::from(!is_outdated)))?;
    if found == UNSEEN_EITHER && verdict == ALLOWED {
        stage::result(ask_about_egress())?;
        verdict = stage::result(judge(ifindex, 0, 1))?;
    }
    stage::result(record(found, u64::from(verdict == ALLOWED), is_inbound, is_ingress))?;
    Ok(verdict)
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
    stage::run_without_packet(|context| {
        context.query.copies = copies;
        Ok(DONE)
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
                query.peer = Ip16::from_halves(crate::helpers::zero(), 0);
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
        tracking.find_verdict(query, is_inbound)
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
extern "C" fn record(found: Outcome, is_allowed: u64, is_inbound: u64, is_ingress: u64) -> Outcome {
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
                tracking.open_verdict(is_ingress != 0, is_reply, found != NEW)?;
            }
            _ => {}
        }
        tracking.record_fragment(is_allowed);
        Ok(DONE)
    })
}

impl Tracking {
    /// Turns the packet's key into its connection's.
    #[inline(always)]
    fn orient(&mut self, is_inbound: bool) {
        let key = &mut self.packet.both().0.key;
        key.direction = ConnectionKey::POLICY;
        if is_inbound {
            (key.src, key.dst) = (key.dst, key.src);
            // A later fragment has its datagram's ID there.
            if !self.headers.is_later_fragment() {
                (key.src_port, key.dst_port) = (key.dst_port, key.src_port);
            }
        }
    }

    /// What the connection is addressed to, if the endpoint is its server, or else its client.
    #[inline(always)]
    fn service(&self, is_ingress: bool) -> Service {
        let key = self.key();
        let port = u16::from_be_bytes(if is_ingress { key.src_port } else { key.dst_port });
        Service { port, protocol: key.protocol, is_unknown: false }
    }

    /// Whether the first fragment of this datagram has passed.
    #[inline(always)]
    fn has_first_fragment(&mut self) -> bool {
        let this = self.packet.both().0;
        maps::fragment(&this.key, &mut this.entry) && this.entry.progress.idle(self.now) <= FRAGMENT_TIMEOUT
    }

    #[inline(always)]
    fn find_verdict(&mut self, query: &mut Query, is_inbound: bool) -> Result<Outcome, DropReason> {
        let found = self.packet.both().0.load(true);
        self.has_entry = found.is_some();
        let (this, flags) = (self.packet.this(), self.headers.flags);
        let timeouts = &maps::conntrack_config()?.timeouts;
        if let Some(stored) = found.filter(|_| !this.entry.is_expired(this.key.protocol, timeouts, self.now))
        {
            let is_ingress = this.entry.has(Connection::ACCEPTED);
            let is_reply = is_ingress != is_inbound;
            if !(tcp::is_syn(flags) && (is_reply || this.entry.progress.is_closing())) {
                if this.entry.generation != self.generation {
                    query.peer = this.key.dst;
                    query.service = self.service(is_ingress);
                    return Ok(if is_ingress { OUTDATED_INGRESS } else { OUTDATED_EGRESS });
                }
                self.advance_verdict(stored, is_reply)?;
                self.record_fragment(true);
                return Ok(ALLOWED);
            }
        }
        if self.headers.is_error() {
            return Ok(SINGLE);
        }
        if this.key.protocol != protocol::TCP || tcp::is_syn(flags) {
            query.service = self.service(is_inbound);
            return Ok(NEW);
        }
        let (own, peer) = (self.service(true).port, self.service(false).port);
        query.service = self.service(own < FIRST_EPHEMERAL_PORT || peer >= FIRST_EPHEMERAL_PORT);
        Ok(match (own >= FIRST_EPHEMERAL_PORT, peer >= FIRST_EPHEMERAL_PORT) {
            (true, false) => UNSEEN_EGRESS,
            (false, true) => UNSEEN_INGRESS,
            _ => UNSEEN_EITHER,
        })
    }

    /// Updates the state of an allowed connection. If the table is full it stays in the LRU map.
    #[inline(always)]
    fn advance_verdict(&mut self, stored: Stored, is_reply: bool) -> Result<(), DropReason> {
        if self.headers.is_error() {
            return Ok(());
        }
        let (segment, this) = (Segment { is_reply, ..self.segment() }, self.packet.both().0);
        let (before, is_outdated) = (this.entry.progress, this.entry.generation != self.generation);
        this.entry.progress.advance(segment, this.entry.has(Connection::PICKED_UP), self.now);
        this.entry.generation = self.generation;
        let is_established = this.entry.progress.state == Progress::ESTABLISHED;
        if this.is_assured && !is_established {
            this.demote();
        } else if this.is_assured
            || !is_established
            || maps::reached_limit(maps::conntrack_config()?, &this.entry, segment.protocol != protocol::TCP)
                .is_some()
            || this.assure() != Added::Yes
        {
            stored.update(this.entry.id, before, this.entry.progress, is_outdated.then_some(self.generation));
        }
        Ok(())
    }

    /// Stores the entry of an allowed connection.
    #[inline(always)]
    fn open_verdict(
        &mut self,
        is_ingress: bool,
        is_reply: bool,
        is_picked_up: bool,
    ) -> Result<(), DropReason> {
        let (segment, this) = (Segment { is_reply, ..self.segment() }, self.packet.both().0);
        let port = maps::port(this.key.ifindex)?;
        // The agent flags the FDB entry before the port. Until then the endpoint's own packets are not seen.
        if port.flags & Port::POLICY == 0 {
            return Ok(());
        }
        if self.has_entry {
            this.delete();
        }
        let mut flags = Connection::POLICY | if is_picked_up { Connection::PICKED_UP } else { 0 };
        if is_ingress {
            flags |=
                Connection::ACCEPTED | if is_external(port, this.key.dst) { Connection::EXTERNAL } else { 0 };
        }
        this.entry.set_identity(&this.key, &self.headers.peer_mac, flags, self.now);
        this.entry.set_id(&this.key);
        this.entry.progress.advance(segment, is_picked_up, self.now);
        this.entry.generation = self.generation;
        if this.store() { Ok(()) } else { Err(DropReason::KernelRefused) }
    }
}

/// Whether an address is outside the overlay, so that its connections count against the external clients' quota.
#[inline(always)]
fn is_external(port: &Port, ip: Ip16) -> bool {
    match maps::route(port.vni(), ip) {
        Some(route) => route.next.is_unicast() && route.pod_mask == 0,
        None => maps::neigh(Network::of(port), ip).is_err(),
    }
}
