//! The state machine of a tracked connection, and its timeouts.
//!
//! It follows flags only. `sequence` decides whether a FIN or RST counts.

mod pending;

use crate::{
    header::protocol,
    map::{ConntrackConfig, map_type},
    tcp,
};

/// A time since boot (`CLOCK_MONOTONIC`) or a duration, in whole seconds.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Seconds(pub u32);

impl Seconds {
    /// A timeout that never ends.
    pub const NEVER: Self = Self(u32::MAX);

    /// The time since an earlier one. Another CPU may have read the clock later, which gives 0.
    #[must_use]
    #[inline(always)]
    pub const fn since(self, earlier: Self) -> Self {
        Self(self.0.saturating_sub(earlier.0))
    }
}

/// How long the later fragments of a datagram follow its first one.
pub const FRAGMENT_TIMEOUT: Seconds = Seconds(3);

map_type! {
    /// How long a connection may be idle, by state. An established TCP connection of a local client never expires.
    pub struct Timeouts {
        /// TCP, before the handshake is complete.
        pub handshake: Seconds,
        /// TCP, after a FIN in each direction or a RST.
        pub closed: Seconds,
        /// TCP, after a FIN in one direction.
        pub half_closed: Seconds,
        /// TCP, while data or a FIN has got no reply. Linux retransmits at least every 120 s (`TCP_RTO_MAX`).
        pub unacknowledged: Seconds,
        /// Established TCP of an external client.
        pub external: Seconds,
        /// UDP and SCTP before the first reply, and ICMP echo.
        pub udp_unreplied: Seconds,
        /// UDP and SCTP after a reply.
        pub udp: Seconds,
    } size 28, align 4
}

impl Timeouts {
    /// The timeouts of `nf_conntrack`, with kube-proxy's value for `half_closed`.
    pub const DEFAULT: Self = Self {
        handshake: Seconds(60),
        closed: Seconds(10),
        half_closed: Seconds(60 * 60),
        unacknowledged: Seconds(300),
        external: Seconds(5 * 24 * 60 * 60),
        udp_unreplied: Seconds(30),
        udp: Seconds(120),
    };
}

map_type! {
    /// The state of a connection. The two directions may update it concurrently, so each field is written by itself.
    pub struct Progress {
        /// When the last packet was seen.
        pub seen: Seconds,
        /// `Progress::NEW` or one of the following constants.
        pub state: u8,
        /// For the original and the reply direction: `tcp::FIN` if it has sent one. In the state `RESET`, also `tcp::ACK`
        /// if it has sent anything since. The original's top two bits count unanswered SYNs, at most one a second.
        /// Before another flow than TCP is established, the reply's top two bits count its unanswered requests.
        pub sent: [u8; 2],
        /// 1 or 2 if the last data or FIN of the original or the reply direction has got no reply; else 0.
        pub awaiting: u8,
    } size 8, align 4
}

/// The unit of the count of SYNs in `Progress::sent`.
const SYN_COUNT: u8 = 0x40;

/// What the state machine needs to know of a packet.
#[derive(Clone, Copy, Debug)]
pub struct Segment {
    /// The transport protocol.
    pub protocol: u8,
    /// The TCP flags; 0 for other protocols.
    pub flags: u8,
    /// Whether it travels in the reply direction.
    pub is_reply: bool,
}

impl Progress {
    /// State: only the client has sent.
    pub const NEW: u8 = 0;
    /// State: the backend has replied.
    pub const REPLIED: u8 = 1;
    /// State: the handshake is complete, a UDP flow has a reply, or a DNS client has sent again after one.
    pub const ESTABLISHED: u8 = 2;
    /// State: both directions have sent a FIN.
    pub const CLOSED: u8 = 3;
    /// State: one direction has sent a RST.
    pub const RESET: u8 = 4;

    /// The state before a connection's first packet.
    #[inline(always)]
    pub const fn new(now: Seconds) -> Self {
        Self { seen: now, state: Self::NEW, sent: [0; 2], awaiting: 0 }
    }

    /// Updates the state for a packet. `needs_only_reply`: see the method of `Connection`.
    #[inline(always)]
    pub const fn advance(&mut self, segment: Segment, needs_only_reply: bool, now: Seconds) {
        let Segment { protocol, flags, is_reply } = segment;
        if is_reply {
            self.sent[0] &= SYN_COUNT - 1;
        } else if self.state == Self::ESTABLISHED && tcp::is_syn(flags) && self.unanswered_syns() < 2 {
            self.sent[0] += SYN_COUNT * (self.unanswered_syns() == 0 || now.0 != self.seen.0) as u8;
            // If it opens another connection, an earlier FIN must not close that.
            self.sent = [self.sent[0] & !tcp::FIN, self.sent[1] & !tcp::FIN];
        }
        self.seen = now;
        if flags & tcp::RST != 0 {
            (self.state, self.sent) = (Self::RESET, [0; 2]);
            return;
        }
        // A retransmitted SYN-ACK does not show that its sender has accepted the connection.
        let sent = if self.state == Self::RESET {
            (tcp::ACK | flags & tcp::FIN) * (flags & tcp::SYN == 0) as u8
        } else {
            flags & tcp::FIN
        };
        // Not an index: `is_reply` may come from an XOR, whose range the verifier of Linux 6.1 does not know.
        self.sent = (u16::from_le_bytes(self.sent) | (sent as u16) << (8 * is_reply as u32)).to_le_bytes();
        let both = self.sent[0] & self.sent[1];
        let is_ack = match protocol {
            protocol::TCP => flags & (tcp::SYN | tcp::ACK) == tcp::ACK,
            protocol::ICMP | protocol::ICMPV6 => false,
            _ => true,
        };
        self.state = match self.state {
            _ if both & tcp::FIN != 0 => Self::CLOSED,
            // The receiver ignored the RST, for example because it was outside the window.
            Self::RESET if both != 0 => Self::ESTABLISHED,
            Self::NEW if is_reply && needs_only_reply => Self::ESTABLISHED,
            Self::NEW if is_reply => Self::REPLIED,
            Self::REPLIED if !is_reply && is_ack => Self::ESTABLISHED,
            state => state,
        };
        self.awaiting = self.awaiting_after(segment);
        if protocol != protocol::TCP {
            self.count_request(is_reply);
        }
    }

    /// In an incomplete table, takes the client's ACK for proof that the backend has replied: the SYN-ACK may have passed the
    /// programs of the previous table.
    #[inline(always)]
    pub const fn infer_reply(&mut self, segment: Segment, generation: u32) {
        // Bit 0 of each. Branches would cost the verifier of Linux 6.1 thousands of instructions.
        let is_incomplete = (generation / ConntrackConfig::INCOMPLETE) as u8;
        let is_ack = (segment.flags / tcp::ACK) & !(segment.flags / tcp::SYN) & !(segment.is_reply as u8);
        let is_handshake = !(self.state / Self::ESTABLISHED) & !(self.state / Self::RESET);
        self.state |= is_incomplete & is_ack & is_handshake & Self::REPLIED;
    }

    /// The state of a connection of which two tables have each seen some packets.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        if let Some(closed) = [self, other].into_iter().find(|progress| progress.is_closed()) {
            return closed;
        }
        let sent = [0, 1].map(|side| self.sent[side] | other.sent[side] & tcp::FIN);
        Self {
            seen: self.seen.max(other.seen),
            state: if sent[0] & sent[1] & tcp::FIN == 0 { self.state.max(other.state) } else { Self::CLOSED },
            sent,
            // One table may have seen the data and the other its ACK. Data without one is sent again.
            awaiting: if self.awaiting == other.awaiting { self.awaiting } else { 0 },
        }
    }

    /// The value of `awaiting` after a packet. A bare ACK, such as a window update, expects no reply.
    #[inline(always)]
    pub const fn awaiting_after(&self, segment: Segment) -> u8 {
        let own = 1 + segment.is_reply as u8;
        if segment.flags & (tcp::PSH | tcp::FIN) != 0 || self.awaiting == own { own } else { 0 }
    }

    /// Whether the connection has not expired, and a packet with these TCP flags changes nothing but `awaiting`.
    #[inline(always)]
    pub const fn is_steady(&self, flags: u8, now: Seconds) -> bool {
        self.state == Self::ESTABLISHED
            && self.seen.0 == now.0
            && self.sent[0] | self.sent[1] | flags & (tcp::SYN | tcp::FIN | tcp::RST) == 0
    }

    #[inline(always)]
    const fn unanswered_syns(self) -> u8 {
        self.sent[0] / SYN_COUNT
    }

    /// Whether a SYN may give the connection another backend. An established one keeps it for as long as it answers,
    /// even if it has left the service: the SYN may be forged, or part of a scan.
    #[inline(always)]
    pub const fn may_reopen(self, now: Seconds) -> bool {
        let idle = self.idle(now).0;
        self.state != Self::ESTABLISHED
            || self.unanswered_syns() >= 2 && idle >= 1
            || self.awaiting == 1 && idle >= 2
    }

    /// Whether the connection is closed or reset.
    #[inline(always)]
    pub const fn is_closed(self) -> bool {
        self.state >= Self::CLOSED
    }

    /// Whether the last packet was a RST.
    #[inline(always)]
    pub const fn is_just_reset(self) -> bool {
        self.state == Self::RESET && self.sent[0] | self.sent[1] == 0
    }

    /// Whether a FIN or a RST has been seen.
    #[inline(always)]
    pub const fn is_closing(self) -> bool {
        self.is_closed() || (self.sent[0] | self.sent[1]) & tcp::FIN != 0
    }

    /// The time since the last packet.
    #[inline(always)]
    pub const fn idle(self, now: Seconds) -> Seconds {
        now.since(self.seen)
    }

    /// How long the connection may stay idle in this state.
    #[inline(always)]
    pub const fn timeout(self, protocol: u8, is_external: bool, timeouts: &Timeouts) -> Seconds {
        match (protocol, self.state) {
            (protocol::TCP, Self::NEW | Self::REPLIED) => timeouts.handshake,
            (protocol::TCP, Self::ESTABLISHED) if self.awaiting != 0 => timeouts.unacknowledged,
            (protocol::TCP, Self::ESTABLISHED) if self.is_closing() => timeouts.half_closed,
            (protocol::TCP, Self::ESTABLISHED) if is_external => timeouts.external,
            (protocol::TCP, Self::ESTABLISHED) => Seconds::NEVER,
            (protocol::TCP, _) => timeouts.closed,
            (protocol::ICMP | protocol::ICMPV6, _) | (_, Self::NEW) => timeouts.udp_unreplied,
            _ => timeouts.udp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tcp::{ACK, FIN, PSH, RST, SYN};

    const T: Timeouts = Timeouts::DEFAULT;
    const HANDSHAKE: [(bool, u8); 3] = [(false, SYN), (true, SYN | ACK), (false, ACK)];

    /// The timeout of a local client's connection after these packets, each given as (is a reply, flags).
    fn timeout(protocol: u8, is_picked_up: bool, packets: &[&[(bool, u8)]]) -> Seconds {
        let mut progress = Progress::new(Seconds(0));
        for &(is_reply, flags) in packets.iter().copied().flatten() {
            progress.advance(Segment { protocol, flags, is_reply }, is_picked_up, Seconds(1));
        }
        progress.timeout(protocol, false, &T)
    }

    fn after_handshake(packets: &[(bool, u8)]) -> Seconds {
        timeout(protocol::TCP, false, &[&HANDSHAKE, packets])
    }

    #[test]
    fn only_a_complete_handshake_establishes_a_connection() {
        let syn_flood = [(false, SYN), (true, SYN | ACK), (false, SYN), (true, SYN | ACK)];
        assert_eq!(timeout(protocol::TCP, false, &[&syn_flood]), T.handshake);
        assert_eq!(timeout(protocol::TCP, false, &[&[(false, SYN), (false, ACK)]]), T.handshake);
        assert_eq!(after_handshake(&[]), Seconds::NEVER);
        assert_eq!(timeout(protocol::TCP, true, &[&[(false, PSH | ACK), (true, ACK)]]), Seconds::NEVER);
    }

    #[test]
    fn a_connection_whose_peer_is_gone_expires() {
        assert_eq!(after_handshake(&[(false, PSH | ACK), (false, ACK)]), T.unacknowledged);
        assert_eq!(after_handshake(&[(true, FIN | ACK)]), T.unacknowledged);
        assert_eq!(after_handshake(&[(false, PSH | ACK), (true, ACK)]), Seconds::NEVER);
        assert_eq!(after_handshake(&[(true, PSH | ACK), (false, ACK), (false, ACK)]), Seconds::NEVER);
    }

    #[test]
    fn two_fins_or_a_reset_close_a_connection() {
        assert_eq!(after_handshake(&[(false, FIN | ACK), (true, ACK)]), T.half_closed);
        assert_eq!(after_handshake(&[(false, FIN | ACK), (true, FIN | ACK), (false, ACK)]), T.closed);
        assert_eq!(after_handshake(&[(true, RST), (false, PSH | ACK), (false, PSH | ACK)]), T.closed);
    }

    #[test]
    fn a_syn_reopens_an_established_connection_only_if_its_backend_is_silent() {
        let mut progress = Progress { state: Progress::ESTABLISHED, ..Progress::new(Seconds(0)) };
        let mut may_reopen_after = |is_reply, flags, at| {
            progress.advance(Segment { protocol: protocol::TCP, flags, is_reply }, false, Seconds(at));
            progress.may_reopen(Seconds(at + 2))
        };
        assert!(!may_reopen_after(false, SYN, 10) && !may_reopen_after(false, SYN, 10));
        assert!(!may_reopen_after(true, ACK, 10) && !may_reopen_after(false, SYN, 11));
        assert!(may_reopen_after(false, SYN, 12));
        assert!(!may_reopen_after(true, ACK, 12) && may_reopen_after(false, PSH | ACK, 12));
    }

    #[test]
    fn a_packet_of_a_steady_connection_changes_only_what_is_awaited() {
        let established = Progress { state: Progress::ESTABLISHED, ..Progress::new(Seconds(1)) };
        assert!(established.is_steady(PSH | ACK, Seconds(1)) && !established.is_steady(ACK, Seconds(2)));
        for (flags, is_reply) in (0..=u8::MAX).flat_map(|flags| [(flags, false), (flags, true)]) {
            for (awaiting, sent) in
                [(0, [0, 0]), (1, [0, 0]), (2, [0, 0]), (0, [SYN_COUNT, 0]), (0, [0, FIN])]
            {
                let before = Progress { sent, awaiting, ..established };
                let (segment, mut after) = (Segment { protocol: protocol::TCP, flags, is_reply }, before);
                after.advance(segment, false, Seconds(1));
                let steady = Progress { awaiting: before.awaiting_after(segment), ..before };
                assert!(!before.is_steady(flags, Seconds(1)) || after == steady, "{before:?} {segment:?}");
            }
        }
    }

    #[test]
    fn packets_that_two_tables_have_seen_add_up() {
        let seen = |packets: &[(bool, u8)]| {
            let mut progress = Progress::new(Seconds(0));
            for &(is_reply, flags) in HANDSHAKE.iter().chain(packets) {
                progress.advance(Segment { protocol: protocol::TCP, flags, is_reply }, false, Seconds(1));
            }
            progress
        };
        for (one, other, expected) in [
            ((false, PSH | ACK), (true, ACK), Seconds::NEVER),
            ((false, PSH | ACK), (false, PSH | ACK), T.unacknowledged),
            ((false, FIN | ACK), (true, ACK), T.half_closed),
            ((false, FIN | ACK), (true, FIN | ACK), T.closed),
            ((false, RST), (true, ACK), T.closed),
        ] {
            for merged in [seen(&[one]).merge(seen(&[other])), seen(&[other]).merge(seen(&[one]))] {
                assert_eq!(merged.timeout(protocol::TCP, false, &T), expected, "{one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn traffic_in_both_directions_revives_a_reset_connection() {
        assert_eq!(after_handshake(&[(false, RST), (true, ACK), (false, ACK)]), Seconds::NEVER);
    }

    #[test]
    fn a_fin_that_revives_a_reset_connection_counts() {
        assert_eq!(after_handshake(&[(false, RST), (true, FIN | ACK), (false, ACK)]), T.half_closed);
        assert_eq!(after_handshake(&[(false, RST), (true, FIN | ACK), (false, FIN | ACK)]), T.closed);
    }

    #[test]
    fn a_handshake_does_not_revive_a_reset_connection() {
        assert_eq!(
            timeout(protocol::TCP, false, &[&[(false, SYN), (false, RST)], &HANDSHAKE[1..]]),
            T.closed
        );
    }

    #[test]
    fn a_reply_extends_the_timeout_of_udp_but_not_of_an_echo() {
        assert_eq!(timeout(protocol::UDP, false, &[&[(false, 0); 2]]), T.udp_unreplied);
        assert_eq!(timeout(protocol::UDP, false, &[&[(false, 0), (true, 0)]]), T.udp);
        assert_eq!(timeout(protocol::ICMP, false, &[&[(false, 0), (true, 0), (false, 0)]]), T.udp_unreplied);
    }
}
