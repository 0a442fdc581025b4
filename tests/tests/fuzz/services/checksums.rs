//! The checksums of a packet, always computed in full (RFC 1071) and never incrementally.

use std::ops::Range;

use super::packet::{FlowInfo, Fragment, ICMP, ICMPV6, Ip, Packet, SCTP, TCP, UDP, word};

/// Ones' complement negative zero, the modulus for comparing sums.
const ZERO: u64 = 0xffff;

/// A checksum field and the bytes that it covers.
struct Checksum {
    at: usize,
    over: Range<usize>,
    /// The addresses of the pseudo-header, and the protocol in it.
    pseudo: Option<(Range<usize>, u8)>,
    /// A value of 0 means no checksum.
    is_optional: bool,
}

impl Checksum {
    fn of_header(ip: &Ip) -> Option<Self> {
        let over = ip.at..ip.next;
        (!ip.is_v6()).then_some(Self { at: ip.at + 10, over, pseudo: None, is_optional: false })
    }

    fn of_transport(packet: &Packet, frame: &[u8]) -> Option<Self> {
        let ip = &packet.ip;
        let (offset, has_pseudo) = match ip.protocol {
            _ if matches!(packet.flow, FlowInfo::Later(_)) => return None,
            TCP => (16, true),
            UDP => (6, true),
            ICMP => (2, false),
            ICMPV6 => (2, true),
            // SCTP uses a CRC without a pseudo-header.
            _ => return None,
        };
        let at = ip.next + offset;
        if frame.len() < at + 2 {
            return None;
        }
        let addresses = if ip.is_v6() { ip.at + 8..ip.at + 40 } else { ip.at + 12..ip.at + 20 };
        // A packet that claims to end before its checksum or an echo's identifier counts up to the end of the frame.
        let end = if ip.end < (at + 2).max(ip.next + 6) { frame.len() } else { ip.end };
        Some(Self {
            at,
            over: ip.next..end,
            pseudo: has_pseudo.then_some((addresses, ip.protocol)),
            is_optional: ip.protocol == UDP,
        })
    }

    /// The sum of the covered bytes without the checksum field, modulo `ZERO`.
    fn total(&self, frame: &[u8]) -> u64 {
        let words = |bytes: &[u8]| -> u64 {
            let pair = |pair: &[u8]| u64::from(pair[0]) << 8 | u64::from(*pair.get(1).unwrap_or(&0));
            bytes.chunks(2).map(pair).sum()
        };
        let over = &frame[self.over.start.min(frame.len())..self.over.end.min(frame.len())];
        let pseudo = self.pseudo.as_ref().map_or(0, |(addresses, protocol)| {
            words(&frame[addresses.clone()]) + u64::from(*protocol) + over.len() as u64
        });
        let own = if self.at + 2 <= self.over.end { u64::from(self.stored(frame)) } else { 0 };
        (words(over) + pseudo - own) % ZERO
    }

    fn stored(&self, frame: &[u8]) -> u16 {
        word(frame, self.at).unwrap_or_default()
    }

    fn write(&self, frame: &mut [u8], sum: u64) {
        let sum = if sum == 0 && self.is_optional { ZERO } else { sum };
        frame[self.at..self.at + 2].copy_from_slice(&(sum as u16).to_be_bytes());
    }

    fn is_none(&self, frame: &[u8]) -> bool {
        self.is_optional && self.stored(frame) == 0
    }
}

/// All checksums of a packet, starting with that of a quoted header.
fn all(packet: &Packet, frame: &[u8]) -> Vec<Checksum> {
    let quoted = match &packet.flow {
        FlowInfo::Error(quoted, _) => Checksum::of_header(quoted),
        FlowInfo::Ends(_) | FlowInfo::Later(_) | FlowInfo::UnmatchedError | FlowInfo::Other => None,
    };
    quoted.into_iter().chain(own(packet, frame)).collect()
}

/// The packet's own checksums.
fn own(packet: &Packet, frame: &[u8]) -> impl Iterator<Item = Checksum> {
    let length = frame.len();
    let sums = [Checksum::of_header(&packet.ip), Checksum::of_transport(packet, frame)];
    sums.into_iter().flatten().filter(move |sum| sum.at + 2 <= length)
}

/// Recomputes all checksums.
pub(crate) fn recompute(frame: &mut [u8]) {
    let Some(packet) = Packet::read(frame) else { return };
    for sum in all(&packet, frame) {
        let total = sum.total(frame);
        sum.write(frame, (ZERO - total) % ZERO);
    }
}

/// Whether all checksums are valid, ignoring those of a quoted packet.
pub(crate) fn are_valid(frame: &[u8]) -> bool {
    let Some(packet) = Packet::read(frame) else { return false };
    own(&packet, frame)
        .all(|sum| sum.is_none(frame) || (sum.total(frame) + u64::from(sum.stored(frame))) % ZERO == 0)
}

/// Updates the checksums after a translation: a valid one stays valid, a wrong one stays off by the same amount, and an
/// absent one stays absent.
pub(crate) fn update(packet: &Packet, before: &[u8], after: &mut [u8]) {
    for sum in all(packet, before) {
        let (old, new) = (sum.total(before), sum.total(after));
        if old != new && !sum.is_none(before) {
            sum.write(after, (u64::from(sum.stored(before)) + old + ZERO - new) % ZERO);
        }
    }
    if packet.ip.protocol == SCTP && packet.ip.fragment == Fragment::Whole && !packet.is_truncated {
        let at = packet.ip.next + 8..packet.ip.next + 12;
        // Treat truncated bytes as zeros.
        let over = |frame: &[u8]| {
            let mut bytes = frame[packet.ip.next..packet.ip.end.max(at.end)].to_vec();
            bytes.resize(packet.ip.declared_end.saturating_sub(packet.ip.next), 0);
            crc(&bytes)
        };
        let stored = u32::from_le_bytes(std::array::from_fn(|index| before[at.start + index]));
        // The checksum is absent if it is left to the device, or if the packet ends before it.
        if stored != 0 && packet.ip.declared_end >= at.end {
            let change = over(before) ^ over(after);
            after[at].copy_from_slice(&(stored ^ change).to_le_bytes());
        }
    }
}

/// The SCTP `CRC32c` (RFC 9260 appendix A), computed bit by bit.
fn crc(bytes: &[u8]) -> u32 {
    bytes.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 * (crc & 1)))
    })
}
