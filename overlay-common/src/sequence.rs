//! Follows the sequence numbers of a tracked connection, so that a FIN or RST which its receiver ignores ends nothing.
//!
//! A receiver accepts only the RST with the exact number (RFC 5961 section 3). Its sender takes that from its own last
//! segment, or from the ACK that it answers. No segment is dropped for its numbers.

use crate::{map::map_type, tcp};

/// How far loss and reordering may move a segment from the previous one.
const MAX_GAP: u32 = 16 << 20;

/// The numbers of a TCP segment, in host order.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Numbers {
    seq: u32,
    /// The sequence number after it.
    end: u32,
    ack: u32,
}

impl Numbers {
    /// Reads bytes 4 to 11 and 12 to 13 of the header. `len` includes the header.
    #[inline(always)]
    pub const fn new(numbers: u64, [offset, flags]: [u8; 2], len: u32) -> Self {
        let seq = (numbers >> 32) as u32;
        let control = (flags & tcp::FIN) + (flags & tcp::SYN) / tcp::SYN;
        let end = seq.wrapping_add(len).wrapping_add(control as u32).wrapping_sub((offset as u32 >> 4) * 4);
        Self { seq, end, ack: numbers as u32 }
    }
}

map_type! {
    /// What one direction of a connection has sent.
    pub struct Sequence {
        /// The `digest` of its last acknowledgement number.
        ack: [u8; 2],
        /// Its highest `Numbers::end`; 0 if that is unknown.
        end: [u8; 4],
    } size 6, align 1
}

/// An entry has no room for a second whole number.
#[inline(always)]
const fn digest(number: u32) -> u16 {
    (number.wrapping_mul(0x9e37_79b9) >> 16) as u16
}

impl Sequence {
    /// Before the first segment.
    pub const UNKNOWN: Self = Self { ack: [0; 2], end: [0; 4] };

    /// Takes a segment's numbers as they are.
    #[inline(always)]
    pub const fn adopt(&mut self, numbers: &Numbers) {
        (self.ack, self.end) = (digest(numbers.ack).to_ne_bytes(), numbers.end.to_ne_bytes());
    }

    /// Whether a segment continues the earlier ones.
    #[inline(always)]
    pub const fn is_near(&self, numbers: &Numbers) -> bool {
        numbers.seq.wrapping_sub(u32::from_ne_bytes(self.end)).wrapping_add(MAX_GAP) < 2 * MAX_GAP
    }

    /// Records a segment, and returns whether its receiver may accept it. `peer` is read only for a RST, or unless `is_near`.
    #[inline(always)]
    pub const fn advance(&mut self, peer: &Self, numbers: &Numbers, flags: u8) -> bool {
        let (end, is_reset) = (u32::from_ne_bytes(self.end), flags & tcp::RST != 0);
        // After a FIN, a RST may have either number (`tcp_reset_check`).
        let continues = if is_reset { end.wrapping_sub(numbers.seq) <= 1 } else { self.is_near(numbers) };
        let fits = continues || end == 0 || u16::from_ne_bytes(peer.ack) == digest(numbers.seq);
        if !is_reset {
            self.ack = digest(numbers.ack).to_ne_bytes();
            if fits && end.wrapping_sub(numbers.end) > MAX_GAP {
                self.end = numbers.end.to_ne_bytes();
            }
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tcp::{ACK, FIN, RST};

    /// Just before the wrap.
    const START: u32 = u32::MAX - 50;

    fn numbers(offset: u32, payload: u32) -> Numbers {
        let number = u64::from(START.wrapping_add(offset));
        Numbers::new(number << 32 | number, [5 << 4, ACK], 20 + payload)
    }

    /// A sender of 100 bytes, and its peer, which has acknowledged up to an offset.
    fn sides(acknowledged: u32) -> [Sequence; 2] {
        [numbers(0, 100), numbers(acknowledged, 0)].map(|numbers| {
            let mut side = Sequence::UNKNOWN;
            side.adopt(&numbers);
            side
        })
    }

    fn fits([mut own, peer]: [Sequence; 2], offset: u32, flags: u8) -> bool {
        own.advance(&peer, &numbers(offset, 0), flags)
    }

    #[test]
    fn a_reset_needs_the_next_or_the_acknowledged_number() {
        assert!((0..1000).filter(|offset| fits(sides(40), *offset, RST)).eq([40, 99, 100]));
        assert!((10..32).all(|bit| !fits(sides(100), 100 + (1 << bit), RST)));
        assert!(fits([Sequence::UNKNOWN; 2], 1 << 31, RST));
    }

    #[test]
    fn a_fin_may_follow_lost_segments() {
        assert_eq!([99, 100].map(|offset| fits(sides(40), MAX_GAP + offset, FIN | ACK)), [true, false]);
    }

    #[test]
    fn only_the_peer_confirms_a_jump() {
        let far = 1 << 30;
        for (offset, acknowledged, next) in [(0, 40, 100), (far, 40, 100), (far, far, far + 10)] {
            let [mut own, peer] = sides(acknowledged);
            own.advance(&peer, &numbers(offset, 10), ACK);
            assert!(fits([own, peer], next, RST), "{offset}, {acknowledged}");
        }
    }
}
