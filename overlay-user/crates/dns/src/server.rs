//! The server without I/O: it takes frames and the responses of other servers, and queues frames and queries to forward.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    time::{Duration, Instant},
};

use hickory_proto::{
    op::{Header, Message, ResponseCode},
    serialize::binary::BinDecodable as _,
};

use crate::{
    answer::{Answer, Request, encode, shorten},
    failures::Failures,
    frame::{self, Payload, Peer, Ticket},
    names::Names,
    refusal::Refusal,
    tcp::Connections,
    zone::{Client, Zone},
};

/// How long a query waits for the zone to know its container. Resolvers retry after 4 s or more.
const START_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits on the queries that wait, for the zone or for another server: those of one client, and all.
const MAX_OF_CLIENT: usize = 512;
const MAX_WAITING: usize = 2048;
/// Every IPv4 host accepts packets of this size (RFC 791), and no larger one fits the device.
const MTU_RANGE: (u16, u16) = (576, 1500);
/// The IPv6 and UDP headers.
const UDP_OVERHEAD: u16 = 48;

#[derive(Default)]
pub(crate) struct Server {
    pub(crate) names: Names,
    /// The host's resolvers.
    pub(crate) resolvers: Vec<SocketAddr>,
    connections: Connections,
    /// The queries of containers that the zone does not know yet, oldest first.
    early: VecDeque<(Instant, Query)>,
    /// How many queries of each port are early or being forwarded.
    waiting: BTreeMap<u32, usize>,
    turn: usize,
    pub(crate) failures: Failures,
    /// The frames to send.
    pub(crate) frames: Vec<Vec<u8>>,
    /// The queries to forward, each with the resolvers that its client may use. Each must come back to `forwarded`.
    pub(crate) forwards: Vec<(Query, Vec<SocketAddr>)>,
    /// The queries for Docker's resolver in their sandboxes. Each must come back to `forwarded` too.
    pub(crate) relays: Vec<Query>,
    /// The responses for sandboxes. Each ticket is listed once, also if its query gets no response.
    pub(crate) responses: Vec<(Ticket, Option<Vec<u8>>)>,
}

/// A query that has no response yet.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) peer: Peer,
    pub(crate) is_tcp: bool,
    pub(crate) bytes: Vec<u8>,
    request: Request,
    /// Our response, which applies unless Docker's resolver has an answer.
    fallback: Option<Box<Message>>,
}

impl Server {
    pub(crate) fn zone(&self) -> &Zone {
        &self.names.zone
    }

    pub(crate) fn set_zone(&mut self, zone: Zone, now: Instant) {
        self.names.set_zone(zone);
        self.tick(now);
    }

    /// Whether `tick` has nothing to do.
    pub(crate) fn has_no_timers(&self) -> bool {
        self.early.is_empty() && self.connections.is_empty()
    }

    /// Whether no query and no connection is open.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.connections.is_empty()
    }

    pub(crate) fn receive(&mut self, frame: &[u8], now: Instant) {
        let Some((peer, payload)) = frame::parse(frame) else { return };
        let own_ips = self.zone().clients.get(&peer.port).and_then(|client| client.host_ips.as_ref());
        if own_ips.is_some_and(|ips| !ips.contains(&peer.address.ip())) {
            return;
        }
        match payload {
            Payload::Udp(message) => self.accept(peer, false, message.to_vec(), now),
            Payload::Tcp { packet, is_syn } => {
                self.connections.receive(peer, (packet, is_syn), self.mtu(&peer), now, &mut self.frames);
                self.serve_connection(peer, now);
            }
        }
    }

    /// Answers the early queries that need not wait any longer, and runs the timers of TCP.
    pub(crate) fn tick(&mut self, now: Instant) {
        for (since, query) in std::mem::take(&mut self.early) {
            if self.is_known(&query.peer) || now >= since + START_TIMEOUT {
                self.end_wait(&query.peer);
                self.answer(query, now);
            } else {
                self.early.push_back((since, query));
            }
        }
        for peer in self.connections.peers() {
            self.serve_connection(peer, now);
        }
    }

    /// Passes on the response of another server; `None` if none has responded.
    pub(crate) fn forwarded(&mut self, mut query: Query, response: Option<Vec<u8>>, now: Instant) {
        self.end_wait(&query.peer);
        let has_answer =
            |bytes: &Vec<u8>| Header::from_bytes(bytes).is_ok_and(|header| header.counts.answers > 0);
        if let Some(fallback) = query.fallback.take()
            && !response.as_ref().is_some_and(has_answer)
        {
            return self.respond(&query, *fallback, now);
        }
        match response {
            Some(bytes) => {
                if let Ok(header) = Header::from_bytes(&bytes) {
                    self.record(&query, header.metadata.response_code, now);
                }
                self.send(query.peer, query.is_tcp, shorten(bytes, self.limit(&query), &query.request), now);
            }
            None => {
                let mut response = query.request.fail(ResponseCode::ServFail);
                // Docker chooses the upstream servers of a relayed query.
                if query.peer.ticket.is_none()
                    && let Some(client) = self.names.zone.clients.get(&query.peer.port)
                    && let Ok(resolvers) = self.names.resolvers(client, &self.resolvers)
                {
                    Refusal::Silent(&resolvers).add_to(&mut response);
                }
                self.respond(&query, response, now);
            }
        }
        if query.is_tcp && query.peer.ticket.is_none() {
            self.serve_connection(query.peer, now);
        }
    }

    fn serve_connection(&mut self, peer: Peer, now: Instant) {
        while let Some(message) = self.connections.next_query(&peer, now) {
            self.accept(peer, true, message, now);
        }
        self.connections.transmit(&peer, now, &mut self.frames);
    }

    pub(crate) fn accept(&mut self, peer: Peer, is_tcp: bool, bytes: Vec<u8>, now: Instant) {
        match Request::parse(&bytes) {
            Ok(request) if self.is_known(&peer) => {
                self.answer(Query { peer, is_tcp, bytes, request, fallback: None }, now);
            }
            Ok(request) => {
                if let Some(query) =
                    self.begin_wait(Query { peer, is_tcp, bytes, request, fallback: None }, now)
                {
                    self.early.push_back((now, query));
                }
            }
            Err(response) => {
                self.send(peer, is_tcp, response.and_then(|response| response.to_vec().ok()), now);
            }
        }
    }

    /// Whether the zone has a client's project and policies, on which the answers depend.
    fn is_known(&self, peer: &Peer) -> bool {
        self.zone().clients.get(&peer.port).is_some_and(|client| !client.is_starting)
    }

    fn answer(&mut self, query: Query, now: Instant) {
        let Some(client) = self.names.zone.clients.get(&query.peer.port) else {
            return self.respond(&query, query.request.fail(ResponseCode::ServFail), now);
        };
        // Not a counter: a client that alternates A and AAAA would get only every other address first.
        self.turn = self.turn.wrapping_mul(0x2c92_77b5).wrapping_add(1);
        let is_in_sandbox = query.peer.ticket.is_some();
        match query.request.answer(&self.names, client, self.turn >> 16) {
            Answer::Respond(response) if is_in_sandbox && self.may_be_shadowed(client, &query.request) => {
                self.relay(Query { fallback: Some(Box::new(response)), ..query }, now);
            }
            Answer::Forward(_) if is_in_sandbox && self.may_relay(client, &query.request) => {
                self.relay(query, now);
            }
            Answer::Respond(response) => self.respond(&query, response, now),
            Answer::Forward(_) if client.has_next_resolver => {
                self.respond(&query, query.request.fail(ResponseCode::ServFail), now);
            }
            Answer::Forward(otherwise) => match self.names.resolvers(client, &self.resolvers) {
                Ok(resolvers) => {
                    if let Some(query) = self.begin_wait(query, now) {
                        self.forwards.push((query, resolvers));
                    }
                }
                Err(refusal) => {
                    // The programs limit the rate of these reports, like that of all drops.
                    if let Refusal::Policy { resolver, rule: Some(rule) } = refusal {
                        self.frames.extend(query.peer.denial(resolver, rule.counter));
                    }
                    let mut response = query.request.fail(otherwise);
                    refusal.add_to(&mut response);
                    self.respond(&query, response, now);
                }
            },
        }
    }

    /// A name in a bridge of the container wins over that name in another project.
    fn may_be_shadowed(&self, client: &Client, request: &Request) -> bool {
        let is_own =
            |name: &str| self.names.is_of_project(client, client.links.get(name).map_or(name, |it| it));
        client.has_foreign_network && request.bare_name().is_some_and(|name| !is_own(&name))
    }

    /// Whether Docker's resolver may get a query. It asks the host's resolvers from the host, where no policy applies, but it asks
    /// the servers of `dns:` from the container. Only Docker's resolver knows the names in another driver's network.
    fn may_relay(&self, client: &Client, request: &Request) -> bool {
        let is_allowed =
            |resolver: &SocketAddr| client.resolvers.iter().any(|path| path.allows(resolver.ip()));
        client.has_next_resolver
            || client.has_foreign_network && request.bare_name().is_some()
            || self.resolvers.iter().all(is_allowed)
    }

    fn relay(&mut self, query: Query, now: Instant) {
        if let Some(query) = self.begin_wait(query, now) {
            self.relays.push(query);
        }
    }

    /// Counts a query as waiting, or refuses it. Half of the room is kept for the clients that use little of it.
    fn begin_wait(&mut self, query: Query, now: Instant) -> Option<Query> {
        let (own, all) = (
            self.waiting.get(&query.peer.port).copied().unwrap_or_default(),
            self.waiting.values().sum::<usize>(),
        );
        let limit = if all < MAX_WAITING / 2 { MAX_OF_CLIENT } else { MAX_OF_CLIENT / 16 };
        if own >= limit || all >= MAX_WAITING {
            self.respond(&query, query.request.fail(ResponseCode::Refused), now);
            return None;
        }
        self.waiting.insert(query.peer.port, own + 1);
        Some(query)
    }

    fn end_wait(&mut self, peer: &Peer) {
        if let Some(count @ 2..) = self.waiting.remove(&peer.port) {
            self.waiting.insert(peer.port, count - 1);
        }
    }

    fn respond(&mut self, query: &Query, response: Message, now: Instant) {
        self.record(query, response.metadata.response_code, now);
        self.send(query.peer, query.is_tcp, encode(response, self.limit(query)), now);
    }

    fn record(&mut self, Query { peer, request, .. }: &Query, code: ResponseCode, now: Instant) {
        let asks_next = || self.zone().clients.get(&peer.port).is_none_or(|client| client.has_next_resolver);
        if code == ResponseCode::NoError && self.failures.is_empty()
            || code == ResponseCode::ServFail && asks_next()
        {
            return;
        }
        match request.host_name() {
            Some(name) if code == ResponseCode::NoError => self.failures.succeed(peer.port, &name),
            Some(name) => self.failures.fail(peer.port, name, now),
            None => {}
        }
    }

    fn send(&mut self, peer: Peer, is_tcp: bool, message: Option<Vec<u8>>, now: Instant) {
        if let Some(ticket) = peer.ticket {
            self.responses.push((ticket, message));
        } else if is_tcp {
            self.connections.respond(&peer, message, now);
        } else {
            self.frames.extend(message.and_then(|message| peer.datagram(&message)));
        }
    }

    fn mtu(&self, peer: &Peer) -> u16 {
        self.zone().clients.get(&peer.port).map_or(0, |client| client.mtu).clamp(MTU_RANGE.0, MTU_RANGE.1)
    }

    /// The size of the longest response. The server sends no fragments.
    fn limit(&self, query: &Query) -> usize {
        if query.is_tcp { u16::MAX } else { query.request.udp_size.min(self.mtu(&query.peer) - UDP_OVERHEAD) }
            .into()
    }
}
