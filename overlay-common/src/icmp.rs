//! ICMP and ICMPv6 errors, including "fragmentation needed" (RFC 792, RFC 1191 section 4) and "packet too big" (RFC
//! 4443 section 3.2).

#[doc(hidden)]
pub use crate::deprecated::icmp::*;
pub use crate::reply::AddrPair;
use crate::{
    Ip16,
    header::{Eth, protocol},
    reply::{headers_v4, headers_v6},
    vxlan::fold,
};

/// Bytes of an oversized IPv4 packet to quote. The error stays within the 576 bytes of RFC 1812 section 4.3.2.3.
pub const QUOTE_V4: usize = 512;
/// Bytes of an oversized IPv6 packet to quote. The error stays within the 1280 bytes of RFC 4443 section 2.4.
pub const QUOTE_V6: usize = 2 * 512;
/// Offset of the quote in an IPv4 error: the Ethernet, IPv4 and ICMP headers.
pub const QUOTE_OFFSET_V4: usize = 14 + 20 + 8;
/// Offset of the quote in an IPv6 error.
pub const QUOTE_OFFSET_V6: usize = 14 + 40 + 8;
/// The lowest MTU reported for IPv4. Below it no error is sent (`iptunnel_pmtud_check_icmp`).
pub const MIN_MTU_V4: u16 = 576;
/// The lowest MTU reported for IPv6 (RFC 8200 section 5, `iptunnel_pmtud_check_icmpv6`).
pub const MIN_MTU_V6: u16 = 1280;
/// The flags and offset of an unfragmented packet with DF set.
pub const ONLY_DONT_FRAGMENT: [u8; 2] = [0x40, 0];

/// ICMP echo request.
pub const ECHO_V4: u8 = 8;
/// ICMP echo reply.
pub const ECHO_REPLY_V4: u8 = 0;
/// ICMPv6 echo request.
pub const ECHO_V6: u8 = 128;
/// ICMPv6 echo reply.
pub const ECHO_REPLY_V6: u8 = 129;

/// Length of an ICMP header.
pub const HEADER: usize = 8;
/// Bytes of an IPv4 packet that other errors quote: the header without options, and 8 bytes that identify the flow.
pub const SHORT_QUOTE_V4: usize = 20 + HEADER;
/// Like `SHORT_QUOTE_V4`, for IPv6.
pub const SHORT_QUOTE_V6: usize = 40 + HEADER;

/// Destination unreachable, fragmentation needed.
#[doc(hidden)]
pub const FRAGMENTATION_NEEDED: [u8; 2] = [3, 4];
/// Packet too big.
#[doc(hidden)]
pub const PACKET_TOO_BIG: [u8; 2] = [2, 0];

/// An ICMP error to send. It is no enum, because the verifier rejects copies of a variant's undefined payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Error {
    /// Type and code over IPv4 (RFC 792).
    kind_v4: [u8; 2],
    /// Type and code over IPv6 (RFC 4443 section 3).
    kind_v6: [u8; 2],
    mtu: u16,
}

impl Error {
    /// Port unreachable.
    pub const NO_PORT: Self = Self { kind_v4: [3, 3], kind_v6: [1, 4], mtu: 0 };
    /// Host unreachable.
    pub const NO_HOST: Self = Self { kind_v4: [3, 1], kind_v6: [1, 3], mtu: 0 };
    /// Network unreachable.
    pub const NO_ROUTE: Self = Self { kind_v4: [3, 0], kind_v6: [1, 0], mtu: 0 };
    /// TTL or hop limit exceeded.
    pub const TIME_EXCEEDED: Self = Self { kind_v4: [11, 0], kind_v6: [3, 0], mtu: 0 };

    /// The packet exceeds this path MTU, in host order.
    pub const fn too_big(mtu: u16) -> Self {
        Self { kind_v4: FRAGMENTATION_NEEDED, kind_v6: PACKET_TOO_BIG, mtu }
    }
}

/// Whether an ICMP type is an error, which must never trigger another error (RFC 1122 section 3.2.2).
#[inline(always)]
pub const fn is_error_v4(kind: u8) -> bool {
    // Destination unreachable, source quench, redirect, time exceeded, parameter problem.
    matches!(kind, 3 | 4 | 5 | 11 | 12)
}

/// Whether an ICMPv6 type is an error (RFC 4443 section 2.1).
#[inline(always)]
pub const fn is_error_v6(kind: u8) -> bool {
    kind < 128
}

/// Whether an ICMP type is an echo request or reply.
#[inline(always)]
pub const fn is_echo_v4(kind: u8) -> bool {
    matches!(kind, ECHO_V4 | ECHO_REPLY_V4)
}

/// Whether an ICMPv6 type is an echo request or reply.
#[inline(always)]
pub const fn is_echo_v6(kind: u8) -> bool {
    matches!(kind, ECHO_V6 | ECHO_REPLY_V6)
}

/// Writes the headers of a "fragmentation needed" error, with the MAC addresses of the original packet swapped.
///
/// `eth` is the original packet's header, `quoted` the folded checksum of the quote in network order, and `mtu` in host
/// order.
#[inline(always)]
pub fn too_big_v4(
    eth: &Eth,
    addrs: AddrPair<[u8; 4]>,
    mtu: u16,
    quoted: u16,
    out: &mut [u8; QUOTE_OFFSET_V4],
) {
    message_v4(eth, addrs, Message { kind: FRAGMENTATION_NEEDED, mtu, quote: QUOTE_V4 }, quoted, out);
}

/// As `too_big_v4`, over IPv6.
#[inline(always)]
pub fn too_big_v6(eth: &Eth, addrs: AddrPair<Ip16>, mtu: u16, quoted: u16, out: &mut [u8; QUOTE_OFFSET_V6]) {
    message_v6(eth, addrs, Message { kind: PACKET_TOO_BIG, mtu, quote: QUOTE_V6 }, quoted, out);
}

/// Like `too_big_v4`, for any error, with a quote of `SHORT_QUOTE_V4` bytes.
#[inline(always)]
pub fn error_v4(
    eth: &Eth,
    addrs: AddrPair<[u8; 4]>,
    error: Error,
    quoted: u16,
    out: &mut [u8; QUOTE_OFFSET_V4],
) {
    let message = Message { kind: error.kind_v4, mtu: error.mtu, quote: SHORT_QUOTE_V4 };
    message_v4(eth, addrs, message, quoted, out);
}

/// Like `error_v4`, for IPv6, with a quote of `quote` bytes.
#[inline(always)]
pub fn error_v6(
    eth: &Eth,
    addrs: AddrPair<Ip16>,
    error: Error,
    (quote, quoted): (usize, u16),
    out: &mut [u8; QUOTE_OFFSET_V6],
) {
    let message = Message { kind: error.kind_v6, mtu: error.mtu, quote };
    message_v6(eth, addrs, message, quoted, out);
}

/// The fields of an ICMP error.
struct Message {
    /// Type and code.
    kind: [u8; 2],
    /// The reported MTU in host order; 0 for none.
    mtu: u16,
    /// Length of the quote in bytes.
    quote: usize,
}

impl Message {
    /// Writes the ICMP header; `sum` covers everything else in its checksum.
    #[inline(always)]
    fn write(&self, sum: u32, out: &mut [u8]) {
        let sum = u32::from(u16::from_be_bytes(self.kind)) + u32::from(self.mtu) + sum;
        out[..2].copy_from_slice(&self.kind);
        out[2..4].copy_from_slice(&(!fold(sum)).to_be_bytes());
        out[4..6].copy_from_slice(&[0; 2]);
        out[6..8].copy_from_slice(&self.mtu.to_be_bytes());
    }
}

#[inline(always)]
fn message_v4(
    eth: &Eth,
    addrs: AddrPair<[u8; 4]>,
    message: Message,
    quoted: u16,
    out: &mut [u8; QUOTE_OFFSET_V4],
) {
    if let Some((headers, icmp)) = out.split_first_chunk_mut() {
        headers_v4(eth, addrs, protocol::ICMP, HEADER + message.quote, headers);
        message.write(u32::from(quoted), icmp);
    }
}

#[inline(always)]
fn message_v6(
    eth: &Eth,
    addrs: AddrPair<Ip16>,
    message: Message,
    quoted: u16,
    out: &mut [u8; QUOTE_OFFSET_V6],
) {
    if let Some((headers, icmp)) = out.split_first_chunk_mut() {
        let len = HEADER + message.quote;
        headers_v6(eth, addrs, protocol::ICMPV6, len, headers);
        // With the pseudo-header (RFC 8200 section 8.1).
        let pseudo = addrs.from.sum() + addrs.to.sum() + len as u32 + u32::from(protocol::ICMPV6);
        message.write(pseudo + u32::from(quoted), icmp);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MacAddr, header::ethertype};

    const ETH: Eth = Eth {
        dst: MacAddr::new([2, 0, 0, 0, 0, 2]),
        src: MacAddr::new([2, 0, 0, 0, 0, 1]),
        ethertype: ethertype::IPV4,
    };

    /// A naive folded checksum, for comparison.
    fn total(bytes: &[u8]) -> u16 {
        fold(bytes.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum())
    }

    #[test]
    fn ipv4_error_has_valid_checksums_and_swapped_addresses() {
        let quote: std::vec::Vec<u8> = (0..QUOTE_V4).map(|n| (n * 7) as u8).collect();
        for from in [[10, 1, 0, 2], [10, 1, 0, 254], [255; 4]] {
            let mut out = [0xaa; QUOTE_OFFSET_V4];
            too_big_v4(&ETH, AddrPair { from, to: [10, 1, 0, 1] }, 1450, total(&quote), &mut out);
            assert_eq!((&out[..6], &out[6..12]), (&ETH.src.octets()[..], &ETH.dst.octets()[..]));
            assert_eq!((&out[26..30], &out[30..34]), (&from[..], &[10, 1, 0, 1][..]));
            assert_eq!(total(&out[14..34]), 0xffff);
            assert_eq!(u16::from_be_bytes([out[16], out[17]]), 20 + 8 + 512);
            assert_eq!((&out[34..36], &out[38..42]), (&[3, 4][..], &[0, 0, 5, 0xaa][..]));
            assert_eq!(total(&[&out[34..], &quote[..]].concat()), 0xffff);
        }
    }

    #[test]
    fn ipv6_error_checksum_covers_the_pseudo_header() {
        let quote: std::vec::Vec<u8> = (0..QUOTE_V6).map(|n| (n * 5) as u8).collect();
        for from in [[0xfe; 16], [0xfc; 16], [0xff; 16]] {
            let mut out = [0xaa; QUOTE_OFFSET_V6];
            let addrs = AddrPair { from: Ip16::v6(from), to: Ip16::v6([0xfd; 16]) };
            too_big_v6(&ETH, addrs, 1450, total(&quote), &mut out);
            assert_eq!((&out[22..38], &out[38..54]), (&from[..], &[0xfd; 16][..]));
            let length = u16::from_be_bytes([out[18], out[19]]);
            assert_eq!(usize::from(length), 8 + QUOTE_V6);
            assert_eq!((&out[54..56], &out[58..62]), (&[2, 0][..], &[0, 0, 5, 0xaa][..]));
            let pseudo =
                [&out[22..54], &[0, 0], &out[18..20], &[0, 0, 0, 58], &out[54..], &quote[..]].concat();
            assert_eq!(total(&pseudo), 0xffff);
        }
    }

    #[test]
    fn error_types_are_distinguished_from_queries() {
        assert!(is_error_v4(3) && is_error_v4(11) && !is_error_v4(8) && !is_error_v4(0));
        assert!(is_error_v6(1) && is_error_v6(2) && !is_error_v6(128) && !is_error_v6(135));
    }
}
