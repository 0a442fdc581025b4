//! The state machine of a host connection.

mod handshake;
mod poll;

pub use self::poll::Micros;
use super::{
    BulkFlow, Ending, FlowKey, Frame, Losses, Message, Millis, Segment, is_after, is_just_before,
    wire::{self, Kind},
};
use crate::map::map_type;

/// Segments are translated for this long, plus the round-trip time, after the last one from the other node. It is below
/// TCP's shortest retransmission timeout, so the retransmission finds both directions back in VXLAN.
const LEASE: Millis = Millis(150);
/// How long a message may go unanswered.
const TIMEOUT: Millis = Millis(1000);
/// A connection is closed after this time without a segment from the other node.
pub const IDLE: Millis = Millis(10_000);
/// How long a closed connection still delivers the segments that were in flight.
const LINGER: Millis = Millis(500);
/// The length of a TCP header with timestamps.
const TIMESTAMPED_LEN: u8 = 32;
/// How far the numbers of a data segment may be from the last ones: more than any TCP has in flight.
const MAX_DISTANCE: u32 = 1 << 28;

map_type! {
    /// The value of `TRANSLATIONS`: a host connection, and the flow that it carries.
    pub struct Translation {
        /// The flow. It never changes.
        pub flow: FlowKey,
        /// The frames that this node translates. They are set before the handshake.
        pub outbound: Frame,
        /// Likewise for the other node.
        pub inbound: Frame,
        losses: Losses,
        /// While `is_timing`, when the ping of `poll` was sent; afterwards its round-trip time.
        delay: Micros,
        reserved: u32,
        /// The other node's index in `VTEPS`.
        pub vtep_index: u32,
        /// This node's initial sequence number, plus 1.
        first: u32,
        /// The sequence number after the last byte that it has translated.
        translated: u32,
        /// The other node's highest sequence number on this connection, which a firewall has therefore seen.
        seen: u32,
        /// When the other node last sent, or the handshake last advanced.
        heard: Millis,
        /// When a message was sent that awaits its reply.
        asked: Millis,
        /// When the container last sent new data.
        advanced: Millis,
        closed: Millis,
        rtt: Millis,
        state: u8,
        ending: u8,
        is_timing: u8,
        /// 1 from a retransmission timeout until the other node says what it has received.
        is_in_doubt: u8,
    } size 160, align 8
}

/// What becomes of a container's segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sending {
    /// It is translated.
    Translate,
    /// It goes in VXLAN.
    Tunnel,
    /// It goes in VXLAN, and a message is sent.
    Post(Message),
    /// It goes in VXLAN, and the connection ends.
    End(Ending),
}

/// What becomes of a segment of a host connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiving {
    /// The container gets it.
    Deliver,
    /// It is a message that needs no reply.
    Consume,
    /// It is a message that needs this reply.
    Reply(Message),
    /// It ends the connection.
    End(Ending),
    /// It does not fit the connection.
    Stray,
}

// The states of the node that has made the offer alternate with those of the other.
const OFFERED: u8 = 0;
const INVITED: u8 = 1;
const AGREED: u8 = 2;
const ACCEPTED: u8 = 3;
const SYN_SENT: u8 = 4;
const SYN_RECEIVED: u8 = 5;
const PINGED: u8 = 6;
const ESTABLISHED: u8 = 7;

impl Translation {
    /// Whether the handshake is complete, or was when the connection closed.
    #[inline(always)]
    pub const fn is_established(&self) -> bool {
        self.state == ESTABLISHED
    }

    /// Whether it has not ended.
    #[inline(always)]
    pub const fn is_open(&self) -> bool {
        self.closed.0 == Millis::NONE.0
    }

    /// The sequence number after the last byte that the container has sent.
    #[inline(always)]
    pub const fn sent(&self) -> u32 {
        self.losses.sent
    }

    /// The bytes that the container has sent since the offer, on either path. They wrap around.
    pub const fn bytes(&self) -> u32 {
        self.losses.sent.wrapping_sub(self.first)
    }

    /// Whether it has carried enough without loss to show that its path works.
    #[inline(always)]
    pub const fn is_clean(&self) -> bool {
        self.losses.is_clean()
    }

    /// The time since the other node last sent.
    #[inline(always)]
    pub const fn idle(&self, now: Millis) -> Millis {
        now.since(self.heard)
    }

    /// How an open connection ends if it has timed out.
    #[inline(always)]
    pub const fn timeout(&self, now: Millis) -> Option<Ending> {
        if self.state == ESTABLISHED {
            if self.asked.0 != Millis::NONE.0 && now.since(self.asked).0 > TIMEOUT.0 {
                return Some(Ending::Stalled);
            }
            return if self.idle(now).0 > IDLE.0 { Some(Ending::Finished) } else { None };
        }
        match self.state {
            _ if self.idle(now).0 <= TIMEOUT.0 => None,
            OFFERED => Some(Ending::NotAccepted),
            SYN_SENT => Some(Ending::Blocked),
            PINGED => Some(Ending::HalfOpen),
            // The flow may have paused, and the other node reports its own failures.
            _ => Some(Ending::Finished),
        }
    }

    /// Whether its ports may be used again: it has ended `time_wait` ago, at the latest by its timeout.
    pub const fn is_expired(&self, time_wait: Millis, now: Millis) -> bool {
        if self.is_open() {
            self.idle(now).0 > IDLE.0 + time_wait.0
        } else {
            now.since(self.closed).0 > time_wait.0
        }
    }

    /// Ends it, and returns whether the other node or a firewall may need a `Message::Reset`.
    #[inline(always)]
    pub const fn close(&mut self, ending: Ending, now: Millis) -> bool {
        (self.ending, self.closed) = (ending as u8, now);
        self.state >= SYN_SENT || matches!(ending, Ending::Rewritten)
    }

    /// Records a segment of its flow, and returns whether that is a retransmission.
    #[inline(always)]
    pub const fn record(&mut self, segment: &Segment, now: Millis) -> bool {
        let before = self.losses.sent;
        let is_repeat = self.losses.send(segment);
        if self.losses.sent != before {
            self.advanced = now;
        }
        is_repeat
    }

    /// Decides about a segment of its flow without a SYN, FIN or RST. `is_bulk`: it is a GSO packet.
    #[inline(always)]
    pub const fn send(
        &mut self,
        flow: &mut BulkFlow,
        segment: &Segment,
        is_bulk: bool,
        now: Millis,
    ) -> Sending {
        let (lease, is_repeat) = (LEASE.0 + self.rtt.0, self.record(segment, now));
        if self.connect(now) {
            return Sending::Post(Message::Syn);
        }
        if self.state != ESTABLISHED || self.is_in_doubt != 0 {
            return Sending::Tunnel;
        }
        if is_repeat {
            if !is_just_before(segment.seq, self.translated) || is_just_before(segment.seq, self.first) {
                return Sending::Tunnel;
            }
            self.losses.lose(segment);
            return match self.losses.judge(&flow.losses) {
                Some(ending) => Sending::End(ending),
                // A receiver that waits for a CPU causes a timeout too.
                None if now.since(self.advanced).0 > lease => {
                    (self.is_in_doubt, self.asked) = (1, now);
                    Sending::Post(Message::Ping)
                }
                None => Sending::Tunnel,
            };
        }
        // A middlebox may remove or misjudge SACK blocks, since the handshake has not negotiated them.
        if segment.len == 0 && segment.header_len > TIMESTAMPED_LEN {
            return Sending::Tunnel;
        }
        let is_live = self.idle(now).0 < lease;
        // A firewall drops the acknowledgement of data that it has not seen.
        if is_live && !is_after(segment.ack, self.seen) {
            self.translated = self.losses.sent;
            Sending::Translate
        } else if (is_live || is_bulk) && self.asked.0 == Millis::NONE.0 {
            self.asked = now;
            Sending::Post(Message::Ping)
        } else if is_live && segment.len != 0 {
            Sending::Post(Message::Pong)
        } else {
            Sending::Tunnel
        }
    }

    /// Decides about a segment from the other node.
    #[inline(always)]
    pub const fn receive(&mut self, segment: &Segment, now: Millis) -> Receiving {
        let kind = wire::kind(segment);
        let fits = is_near(segment.seq, self.seen) && is_near(segment.ack, self.losses.sent);
        if !self.is_open() {
            let is_in_flight = fits && self.is_established() && now.since(self.closed).0 < LINGER.0;
            return match kind {
                Kind::Data if is_in_flight => Receiving::Deliver,
                Kind::Data => Receiving::Stray,
                Kind::Syn | Kind::Ping | Kind::Pong | Kind::End(_) => Receiving::Consume,
            };
        }
        if let Some(ending) = self.timeout(now) {
            return Receiving::End(ending);
        }
        match kind {
            Kind::End(ending) => Receiving::End(ending),
            Kind::Syn => self.receive_syn(segment, now),
            _ if self.state < SYN_RECEIVED => Receiving::Stray,
            Kind::Data if !fits || self.state == SYN_RECEIVED => Receiving::Stray,
            Kind::Ping | Kind::Pong if self.is_in_doubt != 0 && is_after(self.translated, segment.ack) => {
                Receiving::End(Ending::Stalled)
            }
            Kind::Data | Kind::Ping | Kind::Pong => {
                self.is_in_doubt &= matches!(kind, Kind::Data) as u8;
                if self.asked.0 != Millis::NONE.0 {
                    (self.rtt, self.asked) = (now.since(self.asked), Millis::NONE);
                }
                if is_after(segment.end(), self.seen) {
                    self.seen = segment.end();
                }
                (self.state, self.heard) = (ESTABLISHED, now);
                match kind {
                    Kind::Ping => Receiving::Reply(Message::Pong),
                    Kind::Pong => Receiving::Consume,
                    Kind::Data | Kind::Syn | Kind::End(_) => Receiving::Deliver,
                }
            }
        }
    }

    /// The TCP header of a message.
    #[inline(always)]
    pub const fn segment(&self, message: Message) -> Segment {
        let seq = match message {
            Message::Syn | Message::SynAck => self.first.wrapping_sub(1),
            Message::Offer | Message::Accept => self.first,
            // The window of a SYN is not scaled, so a firewall admits no gap yet.
            Message::Ping | Message::Pong | Message::Reset if self.state != ESTABLISHED => self.first,
            // The pong then shows whether the last byte has arrived.
            Message::Ping if self.is_in_doubt != 0 => self.translated.wrapping_sub(1),
            Message::Ping | Message::Pong | Message::Reset => self.losses.sent,
        };
        wire::message(message, seq, self.seen, self.ending)
    }
}

#[inline(always)]
const fn is_near(one: u32, other: u32) -> bool {
    one.wrapping_sub(other).wrapping_add(MAX_DISTANCE) < 2 * MAX_DISTANCE
}
