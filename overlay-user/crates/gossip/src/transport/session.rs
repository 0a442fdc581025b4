//! The transport protocol without I/O: it maps input bytes and the time to output bytes.
//!
//! A datagram is accepted only if it is addressed to this socket's session and comes from a session that was verified
//! at its source address. A node that does not know its peer's session starts a handshake:
//!
//! ```text
//! A: Hello   to no session   A's cookie
//! B: Reply   to A            both cookies   B stores no state
//! A: Confirm to B            B's cookie     A has verified B, and sends its queued message
//!                                           B has verified A
//! ```
//!
//! A cookie is valid for one address and a few seconds, so replayed datagrams cannot establish a session, even after
//! the socket was reopened or the session evicted. A datagram addressed to another session also triggers a hello, which
//! is how a peer learns that this socket was reopened.

use std::{
    hash::{BuildHasher as _, RandomState},
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use super::{
    body::{Body, Payload},
    counters::{Counters, Rejection},
    crypto::Security,
    fragment::{self, Fragment, Reassembler},
    hellos::Hellos,
    key,
    layout::Session,
    limit::Limit,
    peers::Peers,
};

/// Minimum lifetime of a cookie in seconds; the maximum is twice that.
pub(super) const COOKIE_SECS: u64 = 4;
/// Maximum number of replies to hellos per second.
pub(super) const MAX_REPLIES: u32 = 1024;
/// Maximum number of hellos per second triggered by datagrams for another session.
pub(super) const MAX_CHALLENGES: u32 = 256;
/// Minimum interval between hellos to a peer.
const HELLO_INTERVAL: Duration = Duration::from_millis(200);
/// Minimum interval between pings to a peer.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Longer round-trip times are discarded as implausible.
pub(super) const MAX_RTT: Duration = Duration::from_secs(10);

/// The result of receiving a datagram.
#[derive(Debug, Default)]
pub(super) struct Received {
    /// The message that it completed.
    pub(super) message: Option<Vec<u8>>,
    /// Datagrams to send back.
    pub(super) replies: Vec<Vec<u8>>,
    /// The measured round-trip time.
    pub(super) rtt: Option<Duration>,
}

/// The protocol state of one socket.
#[derive(Debug)]
pub(super) struct Core {
    security: Security,
    counters: Arc<Counters>,
    session: Session,
    /// The number of the next datagram.
    counter: u64,
    /// The number of the next message.
    number: u32,
    /// The secret hash key for cookies.
    cookies: RandomState,
    peers: Peers,
    reassembler: Reassembler,
    hellos: Hellos,
    reply_limit: Limit,
    challenge_limit: Limit,
    /// The destination and time of the last challenge.
    last_challenge: Option<(SocketAddr, Duration)>,
}

impl Core {
    /// Starts a session with a random ID.
    pub(super) fn new(security: Security, counters: Arc<Counters>) -> io::Result<Self> {
        Ok(Self::with_session(security, counters, Session(key::random()?)))
    }

    /// Starts a session with the given ID, which must never have been used before.
    pub(super) fn with_session(security: Security, counters: Arc<Counters>, session: Session) -> Self {
        Self {
            security,
            counters,
            session,
            counter: 0,
            number: 0,
            cookies: RandomState::new(),
            peers: Peers::default(),
            reassembler: Reassembler::default(),
            hellos: Hellos::new(),
            reply_limit: Limit::per_second(MAX_REPLIES),
            challenge_limit: Limit::per_second(MAX_CHALLENGES),
            last_challenge: None,
        }
    }

    /// Returns the datagrams for a message, or a hello if the peer's session is unknown.
    pub(super) fn send(&mut self, now: Duration, to: SocketAddr, message: &[u8]) -> Vec<Vec<u8>> {
        if message.is_empty() || message.len() > fragment::MAX_MESSAGE {
            self.counters.unsent();
            return Vec::new();
        }
        let peer = self.peers.peer(now, to);
        let mut datagrams = Vec::new();
        if let Some(session) = peer.session {
            let is_due = peer.pinged.is_none_or(|pinged| now.saturating_sub(pinged) >= PING_INTERVAL);
            if is_due {
                peer.pinged = Some(now);
                let stamp = now.as_micros() as u64;
                datagrams.extend(self.encrypt(session, Payload::Ping { stamp }));
            }
            self.encrypt_message(session, message, &mut datagrams);
            return datagrams;
        }
        let is_due = peer.last_hello.is_none_or(|sent_at| now.saturating_sub(sent_at) >= HELLO_INTERVAL);
        if is_due {
            peer.last_hello = Some(now);
            datagrams.extend(self.hello(now, to));
        }
        for _ in 0..self.peers.enqueue(now, to, message) {
            self.counters.unsent();
        }
        datagrams
    }

    /// Processes and counts a datagram.
    pub(super) fn receive(&mut self, now: Duration, from: SocketAddr, datagram: &mut [u8]) -> Received {
        let mut received = Received::default();
        self.counters.received(datagram.len());
        match self.process(now, from, datagram, &mut received) {
            Ok(()) => self.counters.opened(),
            Err(reason) => self.counters.refused(reason, from),
        }
        received
    }

    fn process(
        &mut self,
        now: Duration,
        from: SocketAddr,
        datagram: &mut [u8],
        received: &mut Received,
    ) -> Result<(), Rejection> {
        let length = datagram.len();
        let security = self.security.clone();
        let opened = security.decrypt(datagram)?;
        // One of our own datagrams, reflected.
        if opened.from == self.session {
            return Err(Rejection::Replayed);
        }
        if let Payload::Hello { cookie } = opened.body.payload {
            if !self.hellos.is_fresh(opened.from, opened.counter) {
                return Err(Rejection::Replayed);
            }
            if !self.reply_limit.take(now) {
                return Err(Rejection::RateLimited);
            }
            let reply = Payload::Reply { echo: cookie, cookie: self.cookie(now, from) };
            received.replies.extend(self.encrypt(opened.from, reply));
            return Ok(());
        }
        if opened.body.to != self.session {
            return Err(self.challenge(now, from, length, received));
        }
        let needs_session =
            matches!(opened.body.payload, Payload::Ping { .. } | Payload::Pong { .. } | Payload::Data(_));
        if needs_session && !self.peers.is_verified(now, from, opened.from) {
            return Err(self.challenge(now, from, length, received));
        }
        if let Payload::Reply { echo, .. } | Payload::Confirm { echo } = opened.body.payload
            && !self.is_cookie(now, from, echo)
        {
            return Err(Rejection::OtherSession);
        }
        // Check for replay last. If a datagram for another session, or a copy from another address, advanced the
        // window, the genuine datagram would be rejected.
        if !self.peers.is_fresh(opened.from, opened.counter) {
            return Err(Rejection::Replayed);
        }
        match opened.body.payload {
            Payload::Hello { .. } => {}
            Payload::Reply { cookie, .. } => {
                self.peers.establish(now, from, opened.from, opened.counter);
                received.replies.extend(self.encrypt(opened.from, Payload::Confirm { echo: cookie }));
                self.flush(now, from, opened.from, received);
            }
            Payload::Confirm { .. } => {
                self.peers.establish(now, from, opened.from, opened.counter);
                self.flush(now, from, opened.from, received);
            }
            payload @ (Payload::Ping { .. } | Payload::Pong { .. } | Payload::Data(_)) => {
                self.handle_payload(now, opened.from, payload, received);
            }
        }
        Ok(())
    }

    /// Handles a payload from a verified peer.
    fn handle_payload(
        &mut self,
        now: Duration,
        from: Session,
        payload: Payload<'_>,
        received: &mut Received,
    ) {
        match payload {
            Payload::Ping { stamp } => received.replies.extend(self.encrypt(from, Payload::Pong { stamp })),
            Payload::Pong { stamp } => {
                let rtt = now.checked_sub(Duration::from_micros(stamp));
                received.rtt = rtt.filter(|rtt| *rtt <= MAX_RTT);
            }
            Payload::Data(part) => received.message = self.reassemble(now, from, &part),
            Payload::Hello { .. } | Payload::Reply { .. } | Payload::Confirm { .. } => {}
        }
    }

    fn reassemble(&mut self, now: Duration, from: Session, part: &Fragment<'_>) -> Option<Vec<u8>> {
        let reassembled = self.reassembler.insert(now, from, part);
        self.counters.unfinished(reassembled.dropped);
        reassembled.message
    }

    /// Whether `echo` is a recent cookie for `address`.
    fn is_cookie(&self, now: Duration, address: SocketAddr, echo: u64) -> bool {
        let former = now.saturating_sub(Duration::from_secs(COOKIE_SECS));
        echo == self.cookie(now, address) || echo == self.cookie(former, address)
    }

    /// Sends the queued message.
    fn flush(&mut self, now: Duration, from: SocketAddr, session: Session, received: &mut Received) {
        if let Some(message) = self.peers.dequeue(now, from) {
            self.encrypt_message(session, &message, &mut received.replies);
        }
    }

    /// Sends a hello in response to a datagram of an unknown session, but never more bytes than were received.
    fn challenge(
        &mut self,
        now: Duration,
        from: SocketAddr,
        length: usize,
        received: &mut Received,
    ) -> Rejection {
        let just_now = self
            .last_challenge
            .is_some_and(|(sender, at)| sender == from && now.saturating_sub(at) < HELLO_INTERVAL);
        if length >= self.security.control_len() && !just_now && self.challenge_limit.take(now) {
            self.last_challenge = Some((from, now));
            received.replies.extend(self.hello(now, from));
        }
        Rejection::OtherSession
    }

    fn hello(&mut self, now: Duration, to: SocketAddr) -> Option<Vec<u8>> {
        let cookie = self.cookie(now, to);
        self.encrypt(Session::UNKNOWN, Payload::Hello { cookie })
    }

    /// The current cookie for an address.
    fn cookie(&self, now: Duration, address: SocketAddr) -> u64 {
        self.cookies.hash_one((now.as_secs() / COOKIE_SECS, address))
    }

    fn encrypt_message(&mut self, to: Session, message: &[u8], datagrams: &mut Vec<Vec<u8>>) {
        let number = self.number;
        self.number = number.wrapping_add(1);
        for part in fragment::split(number, message) {
            datagrams.extend(self.encrypt(to, Payload::Data(part)));
        }
    }

    fn encrypt(&mut self, to: Session, payload: Payload<'_>) -> Option<Vec<u8>> {
        let counter = self.counter;
        self.counter += 1;
        self.security.encrypt(self.session, counter, &Body { to, payload })
    }

    /// The sizes of the peer tables and of the reassembly queue.
    #[cfg(test)]
    pub(super) fn size(&self) -> ((usize, usize, usize), (usize, usize)) {
        (self.peers.size(), self.reassembler.size())
    }
}
