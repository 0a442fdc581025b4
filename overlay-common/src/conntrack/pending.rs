//! Tells a *pending* flow, which waits for a reply or for the end of its handshake, from one that needs its entry no more.

use super::Progress;
use crate::{header::protocol, map::Connection};

/// The position of the count of unanswered requests in `Progress::sent`.
const REQUESTS_SHIFT: u32 = 6;
/// The next count, in two bits for each count from 0 to 3: the low byte after a request, the high byte after a reply.
const NEXT_COUNT: u32 = 0b10_01_00_00_11_11_10_01;

impl Progress {
    /// Counts a request or a reply, because a resolver sends several queries from one socket.
    #[inline(always)]
    pub(super) const fn count_request(&mut self, is_reply: bool) {
        let index = (self.sent[1] >> REQUESTS_SHIFT) as u32 + 4 * is_reply as u32;
        let count = (NEXT_COUNT >> (2 * index)) as u8;
        self.sent[1] = if self.state < Self::ESTABLISHED { count << REQUESTS_SHIFT } else { 0 };
    }

    /// Whether the flow waits for a reply, or for the end of its handshake.
    #[inline(always)]
    pub const fn is_pending(self, protocol: u8) -> bool {
        self.state == Self::NEW
            || self.state == Self::REPLIED && (protocol == protocol::TCP || self.sent[1] != 0)
    }

    /// Whether the flow of an entry with these flags loses packets if the entry is evicted. A flow that was picked up can be
    /// picked up again.
    #[inline(always)]
    pub const fn is_live(self, protocol: u8, flags: u16) -> bool {
        flags & (Connection::REPLY | Connection::RESERVATION | Connection::ALIAS | Connection::PICKED_UP) == 0
            && (self.state == Self::ESTABLISHED || self.is_pending(protocol))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conntrack::{Seconds, Segment};

    #[test]
    fn a_flow_is_pending_until_each_query_has_its_reply() {
        for queries in 1..=5 {
            let mut progress = Progress::new(Seconds(0));
            let mut is_pending_after = |is_reply| {
                progress.advance(Segment { protocol: protocol::UDP, flags: 0, is_reply }, false, Seconds(0));
                progress.is_pending(protocol::UDP)
            };
            assert!((0..queries).all(|_| is_pending_after(false)));
            assert_eq!((1..=5).find(|_| !is_pending_after(true)), Some(queries.min(3)));
            assert!(!is_pending_after(true) && !is_pending_after(false));
            assert!(progress.is_steady(0, Seconds(0)));
        }
    }
}
