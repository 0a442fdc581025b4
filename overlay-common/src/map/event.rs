//! `EVENTS`: drops, audited denials and recorded flows, for `overlay flows`.

use super::map_type;
use crate::conntrack::Seconds;

/// Size of the ring buffer `EVENTS`: room for more than a thousand events.
pub const EVENT_RING_BYTES: u32 = 1 << 18;
/// How much of its frame an event has: enough for the ports of TCP in IPv6 in VXLAN over IPv6.
pub const EVENT_FRAME_BYTES: usize = 160;
/// Number of rate limits on each CPU.
pub const EVENT_RATE_SLOTS: u32 = 61;
/// Maximum number of events per second, rate limit and CPU.
pub const EVENTS_PER_SECOND: u32 = 200;
/// The same limit while the ring buffer is nearly full, so that a flood leaves room for other events.
const EVENTS_PER_SECOND_NEARLY_FULL: u32 = 2;

map_type! {
    /// The header of an event. The start of its frame follows it.
    pub struct EventHeader {
        /// With `Event::POLICY`: the counter of the rule that decided.
        pub rule: u64,
        /// When it happened, in nanoseconds of `CLOCK_MONOTONIC`.
        pub time_ns: u64,
        /// The length of the whole frame.
        pub len: u32,
        /// VNI in host order; 0 with `Event::POLICY`, and if the network is unknown.
        pub vni: u32,
        /// With `Event::POLICY` the port whose connection it is, and else the device of the program.
        pub ifindex: u32,
        /// What happened.
        pub event: Event,
    } size 32, align 8
}

/// What happened to a packet: a `DropReason` in the lowest byte, and flags.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Event(pub u32);

impl Event {
    /// It was dropped.
    pub const DROPPED: u32 = 1 << 8;
    /// A policy in audit mode would have dropped it.
    pub const AUDITED: u32 = 1 << 9;
    /// It was evaluated at a port that tracks its connections.
    pub const POLICY: u32 = 1 << 10;
    /// The port's endpoint is the connection's server.
    pub const INGRESS: u32 = 1 << 11;
    /// It comes from the connection's server.
    pub const REPLY: u32 = 1 << 12;
    /// Its connection was evaluated before.
    pub const KNOWN: u32 = 1 << 13;
    /// Its client is a socket of this host.
    pub const OWN_NODE: u32 = 1 << 14;
    /// It is the first reply of its connection, and a RST or an ICMP error.
    pub const ERROR_REPLY: u32 = 1 << 15;
    /// It is a sample of the directly routed packets, with the MAC addresses of the nodes.
    pub const DIRECT: u32 = 1 << 16;

    /// Whether any of these flags is set.
    #[inline(always)]
    pub const fn has(self, flags: u32) -> bool {
        self.0 & flags != 0
    }

    /// With `DROPPED` or `AUDITED`: the number of the `DropReason`.
    #[inline(always)]
    pub const fn reason(self) -> u32 {
        self.0 & 0xff
    }
}

/// A rate limit of events.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct EventRate {
    second: Seconds,
    count: u32,
}

impl EventRate {
    /// The rate limit of a kind of event. So a flood at one device, or for one reason, hides few other events.
    #[inline(always)]
    pub const fn slot(event: Event, vni: u32, ifindex: u32) -> u32 {
        let kind = event.0 & (Event::POLICY - 1);
        ifindex.wrapping_add(vni.wrapping_mul(7)).wrapping_add(kind.wrapping_mul(17)) % EVENT_RATE_SLOTS
    }

    /// Counts an event, and returns whether it is within the limit.
    #[inline(always)]
    pub const fn admit(&mut self, now: Seconds) -> bool {
        if self.second.0 != now.0 {
            (self.second, self.count) = (now, 0);
        }
        self.count = self.count.wrapping_add(1);
        self.count <= EVENTS_PER_SECOND
    }

    /// Whether the event that was just admitted is part of a burst, which may not use the last quarter of the ring buffer.
    #[inline(always)]
    pub const fn is_burst(&self) -> bool {
        self.count > EVENTS_PER_SECOND_NEARLY_FULL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_second_admits_its_share() {
        let mut rate = EventRate { second: Seconds(0), count: 0 };
        let admitted =
            [0, 0, 1].map(|second| (0..1000).filter(|_| rate.admit(Seconds(second))).count() as u32);
        assert_eq!(admitted, [EVENTS_PER_SECOND, 0, EVENTS_PER_SECOND]);
    }
}
