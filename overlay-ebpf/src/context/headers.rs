//! The offsets and flags that connection tracking has parsed.

use overlay_common::{Ip16, MacAddr, header::protocol, map::ConnectionKey, sequence::Numbers};

use crate::packet::{ETH, MAX_OFFSET};

/// Where a packet shows its flow.
#[repr(C)]
pub(crate) struct Headers {
    /// The source address of an ICMP error. Its key is that of the replies to the packet that it quotes.
    pub(crate) error_src: Ip16,
    /// The MAC address of the endpoint's peer: the destination of an outbound frame, the source of an inbound one.
    pub(crate) peer_mac: MacAddr,
    /// Offset of the IP header with the flow's addresses: the packet's own, or the one that an ICMP error quotes.
    pub(crate) ip: u16,
    /// Offset of the transport header with the flow's ports.
    pub(crate) transport: u16,
    /// Offset of the packet's own transport header.
    pub(crate) outermost: u16,
    /// The ID of a fragmented datagram.
    pub(crate) datagram: [u8; 4],
    /// The TCP flags; 0 for other packets.
    pub(crate) flags: u8,
    /// Bits of `Headers::V6`, `FIRST_FRAGMENT` and `LATER_FRAGMENT`.
    pub(crate) bits: u8,
    /// Valid only for a TCP segment.
    pub(crate) numbers: Numbers,
}

impl Headers {
    pub(crate) const V6: u8 = 1;
    const FIRST_FRAGMENT: u8 = 2;
    const LATER_FRAGMENT: u8 = 4;

    #[inline(always)]
    pub(crate) fn ip(&self) -> usize {
        usize::from(self.ip) & MAX_OFFSET
    }

    #[inline(always)]
    pub(crate) fn transport(&self) -> usize {
        usize::from(self.transport) & MAX_OFFSET
    }

    #[inline(always)]
    pub(crate) fn outermost(&self) -> usize {
        usize::from(self.outermost) & MAX_OFFSET
    }

    #[inline(always)]
    pub(crate) const fn is_v6(&self) -> bool {
        self.bits & Self::V6 != 0
    }

    /// Whether the packet is an ICMP error.
    #[inline(always)]
    pub(crate) const fn is_error(&self) -> bool {
        self.ip != ETH as u16
    }

    /// Whether the packet is the first fragment of a datagram other than an ICMP error.
    #[inline(always)]
    pub(crate) const fn is_first_fragment(&self) -> bool {
        self.bits & Self::FIRST_FRAGMENT != 0 && !self.is_error()
    }

    /// Whether the packet is a fragment without a transport header.
    #[inline(always)]
    pub(crate) const fn is_later_fragment(&self) -> bool {
        self.bits & Self::LATER_FRAGMENT != 0
    }

    /// Turns a key into the one that all fragments of the datagram share.
    #[inline(always)]
    pub(crate) const fn set_datagram(&self, key: &mut ConnectionKey) {
        let [a, b, c, d] = self.datagram;
        (key.src_port, key.dst_port) = ([a, b], [c, d]);
        if self.is_v6() {
            // Later fragments do not name the protocol, and all protocols share the IDs (RFC 8200 section 4.5).
            key.protocol = protocol::FRAGMENT;
        }
    }

    /// Describes an unfragmented packet that is no ICMP error, for code that needs no offsets.
    #[inline(always)]
    pub(crate) const fn set_plain(&mut self, is_v6: bool, flags: u8) {
        (self.ip, self.flags, self.bits) = (ETH as u16, flags, if is_v6 { Self::V6 } else { 0 });
    }

    #[inline(always)]
    pub(crate) const fn set_fragment(&mut self, id: [u8; 4], is_later: bool) {
        self.datagram = id;
        self.bits |= if is_later { Self::LATER_FRAGMENT } else { Self::FIRST_FRAGMENT };
    }
}
