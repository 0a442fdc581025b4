//! When a flow is worth a host connection, and when it loses too much there.

use super::{Ending, HostKey, Millis, Segment, is_after, is_just_before, requests::Requests};
use crate::{Ip16, copy, map::map_type};

/// A flow is offered after this many bytes.
pub const THRESHOLD_BYTES: u32 = 256 << 10;
/// Likewise for a flow that will probably go on, on a path that is known to work. Below that, the handshake costs more than it saves.
pub const EARLY_THRESHOLD_BYTES: u32 = 64 << 10;
/// A flow's losses are compared after this many episodes.
const SAMPLE_EPISODES: u32 = 16;
/// VXLAN counts as better only if it would be with this many more episodes, since a short sample may have none by chance.
const MARGIN_EPISODES: u64 = 4;
/// The bytes per loss episode that VXLAN is assumed to reach at most.
const LOSSLESS_BYTES: u64 = 16 << 20;
/// The first delay after a failure, and how often further ones double it.
const FIRST_DELAY: Millis = Millis(1000);
const MAX_DOUBLINGS: u32 = 6;
/// A flow or a failure is forgotten after this time.
const MEMORY: Millis = Millis(60_000);

map_type! {
    /// The key of `BULK_FLOWS`: a TCP flow as it leaves this node, after any NAT.
    pub struct FlowKey {
        /// The source address.
        pub src: Ip16,
        /// The destination address.
        pub dst: Ip16,
        /// The source port in the upper half and the destination port in the lower, in host order.
        pub ports: u32,
        /// Interface index of the endpoint's port, host order.
        pub ifindex: u32,
    } size 40, align 8
}

map_type! {
    /// Counts a sender's loss episodes as in RFC 6582: they limit its throughput, however many segments each has.
    pub struct Losses {
        bytes: u64,
        episodes: u32,
        /// The sequence number after the last byte sent.
        pub(super) sent: u32,
        /// `sent` when the last episode began.
        recover: u32,
        pad: u32,
    } size 24, align 8
}

impl Losses {
    /// Continues at a sequence number.
    #[inline(always)]
    pub(super) const fn resume(&mut self, seq: u32) {
        (self.sent, self.recover) = (seq, seq);
    }

    /// Starts a new sample.
    #[inline(always)]
    pub(super) const fn clear(&mut self) {
        (self.bytes, self.episodes) = (0, 0);
    }

    /// Records a segment, and returns whether it is a retransmission.
    #[inline(always)]
    pub(super) const fn send(&mut self, segment: &Segment) -> bool {
        let is_repeat = segment.len != 0 && is_after(self.sent, segment.seq);
        if is_after(segment.end(), self.sent) {
            self.sent = segment.end();
            self.bytes += segment.len as u64;
        }
        is_repeat
    }

    /// Records a retransmission. That of the last segment is a tail loss probe (RFC 8985), which a busy receiver causes too.
    #[inline(always)]
    pub(super) const fn lose(&mut self, segment: &Segment) {
        if !is_just_before(segment.seq, self.recover) && segment.end() != self.sent {
            self.recover = self.sent;
            self.episodes += 1;
        }
    }

    /// Whether the sample has more bytes than can be in flight, and too few episodes to end a connection.
    #[inline(always)]
    pub(super) const fn is_clean(&self) -> bool {
        self.bytes > LOSSLESS_BYTES / 2 * (self.episodes as u64 + 1)
    }

    /// Why a complete sample ends its connection, given the flow's losses in VXLAN. Otherwise the next sample starts.
    #[inline(always)]
    pub(super) const fn judge(&mut self, vxlan: &Self) -> Option<Ending> {
        if self.episodes < SAMPLE_EPISODES {
            return None;
        }
        // VXLAN is better if it carries this much per episode.
        let (bar, episodes) = (2 * self.bytes / SAMPLE_EPISODES as u64, vxlan.episodes as u64);
        self.clear();
        if bar >= LOSSLESS_BYTES || bar * episodes > vxlan.bytes {
            None
        } else if bar * (episodes + MARGIN_EPISODES) < vxlan.bytes {
            Some(Ending::Lossy)
        } else {
            Some(Ending::Comparing)
        }
    }
}

map_type! {
    /// Exponential backoff after failures.
    pub struct Backoff {
        failed: Millis,
        failures: u32,
    } size 8, align 4
}

impl Backoff {
    /// Before any failure.
    pub const NONE: Self = Self { failed: Millis::NONE, failures: 0 };

    #[inline(always)]
    const fn delay(self) -> u32 {
        FIRST_DELAY.0 << (self.failures & 7) >> 1
    }

    /// Whether it is too early to try again.
    #[inline(always)]
    pub const fn is_waiting(self, now: Millis) -> bool {
        self.failures != 0 && now.since(self.failed).0 < self.delay()
    }

    /// Records a failure. Those of concurrent attempts count once.
    #[inline(always)]
    pub const fn fail(&mut self, now: Millis) {
        if self.is_waiting(now) {
            return;
        }
        let failures = if now.since(self.failed).0 > self.delay() + MEMORY.0 { 0 } else { self.failures };
        *self = Self { failed: now, failures: failures + (failures <= MAX_DOUBLINGS) as u32 };
    }
}

map_type! {
    /// The value of `BULK_FLOWS`: a flow that has sent a GSO packet, or for which another node has made an offer.
    pub struct BulkFlow {
        /// Its last host connection.
        pub host: HostKey,
        /// Its losses in VXLAN.
        pub(super) losses: Losses,
        requests: Requests,
        /// When it last sent.
        active: Millis,
        /// Keeps it in VXLAN after its host connections have failed.
        pub backoff: Backoff,
        /// The sequence number from which its bytes count towards an offer.
        start: u32,
        /// The sequence number of its first GSO packet; 0 if that is unknown.
        first: u32,
    } size 80, align 8
}

impl BulkFlow {
    /// Makes this a flow whose next sequence number is `seq`.
    #[inline(always)]
    pub const fn open(&mut self, seq: u32, now: Millis) {
        (self.host.ports, self.backoff, self.first) = (0, Backoff::NONE, seq);
        self.requests.clear();
        self.losses.clear();
        self.resume(seq, now);
    }

    /// Gives it a new host connection.
    #[inline(always)]
    pub const fn connect(&mut self, host: &HostKey) {
        copy(&mut self.host, host);
        self.requests.wake();
    }

    /// Follows the sizes of its requests and responses. Precedes `send`. `is_bulk`: the segment is a GSO packet.
    #[inline(always)]
    pub const fn observe(&mut self, segment: &Segment, is_bulk: bool, now: Millis) {
        if self.is_quiet() {
            self.resume(segment.seq, now);
        }
        self.requests.send(segment, is_bulk, self.bytes() >= EARLY_THRESHOLD_BYTES);
    }

    /// Whether it has lately had only small requests and responses, which are cheaper in VXLAN.
    #[inline(always)]
    pub const fn is_quiet(&self) -> bool {
        self.requests.is_quiet()
    }

    /// Given its last segment, whether an early start would have been worth its handshake. `None` if it was too short for one.
    #[inline(always)]
    pub const fn was_long(&self, last: &Segment) -> Option<bool> {
        let bytes = last.end().wrapping_sub(self.first);
        if self.first != 0 && bytes >= EARLY_THRESHOLD_BYTES { Some(bytes >= THRESHOLD_BYTES) } else { None }
    }

    /// Whether it has carried more than one bulk transfer, like a connection of a pool.
    #[inline(always)]
    pub const fn is_reused(&self) -> bool {
        self.requests.is_reused()
    }

    /// What it has sent since it returned to VXLAN.
    #[inline(always)]
    const fn bytes(&self) -> u32 {
        self.losses.sent.wrapping_sub(self.start)
    }

    /// Returns to VXLAN, at a sequence number.
    #[inline(always)]
    pub const fn resume(&mut self, seq: u32, now: Millis) {
        (self.start, self.active) = (seq, now);
        self.losses.resume(seq);
    }

    /// Records a segment in VXLAN, and returns whether the flow is ready for a host connection.
    #[inline(always)]
    pub const fn send(&mut self, segment: &Segment, now: Millis) -> bool {
        if self.losses.send(segment) {
            self.losses.lose(segment);
        }
        self.is_ready(THRESHOLD_BYTES, now)
    }

    /// Whether it has sent this many bytes in VXLAN, and may be offered.
    #[inline(always)]
    pub const fn is_ready(&self, threshold_bytes: u32, now: Millis) -> bool {
        self.bytes() >= threshold_bytes && !self.backoff.is_waiting(now)
    }

    /// Records a segment on either path.
    #[inline(always)]
    pub const fn refresh(&mut self, _segment: &Segment, now: Millis) {
        self.active = now;
    }

    /// The time since its last segment.
    pub const fn idle(&self, now: Millis) -> Millis {
        now.since(self.active)
    }

    /// Whether it has been idle for long enough to be deleted.
    pub const fn is_expired(&self, now: Millis) -> bool {
        self.idle(now).0 > MEMORY.0
    }
}
