//! Infers the sizes of a flow's requests and responses from the segments of one direction.

use super::Segment;
use crate::{map::map_type, tcp};

/// A flow becomes quiet after this many small messages in a row. Their translation has then cost about three handshakes.
const FIRST_RUN: u32 = 64;
/// That number doubles whenever a quiet flow sends bulk data again, so a mixed flow keeps its host connection.
const MAX_DOUBLINGS: u16 = 7;
/// The largest message of the other direction that counts as small.
const SMALL_BYTES: u32 = 1500;
/// The `run` of a quiet flow.
const QUIET: u32 = u32::MAX;

map_type! {
    /// The pattern of a flow's messages.
    pub struct Requests {
        /// The acknowledgement number of the last data segment.
        acknowledged: u32,
        /// The small messages since the last large one.
        run: u32,
        doublings: u16,
        /// 1 once the other direction has sent something between two bulk transfers.
        is_reused: u16,
    } size 12, align 4
}

impl Requests {
    #[inline(always)]
    pub(super) const fn clear(&mut self) {
        (self.run, self.doublings, self.is_reused) = (0, 0, 0);
    }

    /// Records a segment. `has_sent_bulk`: a bulk transfer has preceded it.
    #[inline(always)]
    pub(super) const fn send(&mut self, segment: &Segment, is_bulk: bool, has_sent_bulk: bool) {
        if segment.len == 0 {
            return;
        }
        let received = segment.ack.wrapping_sub(self.acknowledged);
        self.acknowledged = segment.ack;
        self.is_reused |= (has_sent_bulk && received != 0) as u16;
        // Only the last segment of a message has PSH.
        if is_bulk || segment.flags & tcp::PSH == 0 || received > SMALL_BYTES {
            self.wake();
        } else if self.run < (FIRST_RUN << (self.doublings & MAX_DOUBLINGS)) - 1 {
            self.run += 1;
        } else {
            self.run = QUIET;
        }
    }

    /// Records a large message.
    #[inline(always)]
    pub(super) const fn wake(&mut self) {
        if self.is_quiet() && self.doublings < MAX_DOUBLINGS {
            self.doublings += 1;
        }
        self.run = 0;
    }

    #[inline(always)]
    pub(super) const fn is_quiet(&self) -> bool {
        self.run == QUIET
    }

    #[inline(always)]
    pub(super) const fn is_reused(&self) -> bool {
        self.is_reused != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Requests = Requests { acknowledged: 0, run: 0, doublings: 0, is_reused: 0 };

    /// The number of small requests with responses of a size after which a flow is quiet.
    fn run(requests: &mut Requests, response_bytes: u32) -> Option<u32> {
        (1..10_000).find(|_| {
            let ack = requests.acknowledged + response_bytes;
            requests.send(&Segment { ack, len: 100, flags: tcp::PSH, ..Segment::default() }, false, true);
            requests.is_quiet()
        })
    }

    #[test]
    fn a_flow_that_sends_bulk_data_again_becomes_quiet_later() {
        let mut requests = NEW;
        assert_eq!(run(&mut requests, SMALL_BYTES + 1), None);
        for expected in [64, 128, 256, 512, 1024, 2048, 4096, 8192, 8192] {
            assert_eq!(run(&mut requests, SMALL_BYTES), Some(expected));
            requests.wake();
        }
    }

    #[test]
    fn only_a_request_after_a_bulk_transfer_shows_reuse() {
        let mut requests = NEW;
        for (ack, has_sent_bulk, expected) in
            [(10, false, false), (20, false, false), (20, true, false), (30, true, true)]
        {
            requests.send(&Segment { ack, len: 60_000, ..Segment::default() }, true, has_sent_bulk);
            assert_eq!(requests.is_reused(), expected, "{ack}");
        }
    }
}
