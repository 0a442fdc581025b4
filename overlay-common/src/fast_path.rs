//! Header views for fast-path packets: unfragmented TCP and UDP without IP options, encapsulated as our nodes do it.
//!
//! All other packets take the slow path, which parses each header and reaches the same verdicts. Here, bytes that are
//! compared together form one field, so that one instruction reads them.

mod nat;

use crate::{
    Ip16, MacAddr,
    header::{Header, protocol},
    map::NodeConfig,
    vxlan::FLAG_VNI,
};

/// The MAC addresses of a frame as two words. The source straddles both.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct MacPair([u8; 8], [u8; 4]);

impl MacPair {
    /// The pair of two `MacAddr::word`s.
    #[inline(always)]
    pub const fn new(dst: u64, src: u64) -> Self {
        Self((dst | src << 48).to_le_bytes(), ((src >> 16) as u32).to_le_bytes())
    }

    /// Replaces both addresses, with two stores.
    #[inline(always)]
    pub const fn set(&mut self, to: &Self) {
        self.0 = u64::from_ne_bytes(to.0).to_ne_bytes();
        self.1 = u32::from_ne_bytes(to.1).to_ne_bytes();
    }

    /// The destination, as `MacAddr::word`.
    #[inline(always)]
    pub const fn dst(self) -> u64 {
        u64::from_le_bytes(self.0) & 0xffff_ffff_ffff
    }

    /// The source, as `MacAddr::word`.
    #[inline(always)]
    pub const fn source(self) -> u64 {
        self.src() as u64 | (u32::from_le_bytes(self.1) as u64) << 16
    }

    /// The first two bytes of the source.
    #[inline(always)]
    const fn src(self) -> u16 {
        (u64::from_le_bytes(self.0) >> 48) as u16
    }

    /// Whether the source is this MAC address.
    #[inline(always)]
    pub const fn is_from(self, mac: &MacAddr) -> bool {
        let (start, end) = mac.parts();
        self.src() == start && u32::from_ne_bytes(self.1) == end
    }

    /// Whether the first two bytes prove that the source is unicast: neither multicast nor zero.
    #[inline(always)]
    pub const fn has_unicast_src(self) -> bool {
        self.src() & 1 == 0 && self.src() != 0
    }
}

/// A frame with an IPv4 packet, up to the ports.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct FrameV4 {
    /// Destination and source MAC addresses.
    pub macs: MacPair,
    /// EtherType, version and IHL, TOS.
    start: [u8; 4],
    /// Length of the packet.
    length: [u8; 2],
    id: [u8; 2],
    /// Flags, fragment offset, TTL, protocol.
    frag_ttl_proto: [u8; 4],
    check: [u8; 2],
    /// Source address.
    pub from: [u8; 4],
    /// Destination address.
    pub to: [u8; 4],
    /// Source and destination port.
    pub ports: [u8; 4],
}

/// A frame with an IPv6 packet, up to the ports.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct FrameV6 {
    /// Destination and source MAC addresses.
    pub macs: MacPair,
    /// EtherType, version, traffic class, and the beginning of the flow label.
    start: [u8; 4],
    label: [u8; 2],
    /// Payload length.
    length: [u8; 2],
    next: u8,
    hop_limit: u8,
    /// Source address.
    pub from: [u8; 16],
    /// Destination address.
    pub to: [u8; 16],
    /// Source and destination port.
    pub ports: [u8; 4],
}

/// The UDP length and checksum, and the VXLAN header.
#[repr(C)]
#[derive(Clone, Copy)]
struct Vxlan {
    length: [u8; 2],
    check: [u8; 2],
    /// Flags, and reserved bytes.
    flags: [u8; 4],
    /// VNI, and a reserved byte.
    vni: [u8; 4],
}

/// The headers of a tunnel over IPv4.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct TunnelV4 {
    frame: FrameV4,
    vxlan: Vxlan,
}

/// The headers of a tunnel over IPv6.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct TunnelV6 {
    frame: FrameV6,
    vxlan: Vxlan,
}

/// Applies a mask to a word.
#[inline(always)]
const fn masked(bytes: [u8; 4], mask: [u8; 4]) -> u32 {
    u32::from_ne_bytes(bytes) & u32::from_ne_bytes(mask)
}

impl FrameV4 {
    /// The protocol of a fast-path packet; `None` for any other packet.
    #[inline(always)]
    pub const fn protocol(&self) -> Option<u8> {
        const TCP: u32 = u32::from_ne_bytes([0, 0, 0, protocol::TCP]);
        const UDP: u32 = u32::from_ne_bytes([0, 0, 0, protocol::UDP]);
        if masked(self.start, [0xff, 0xff, 0xff, 0]) != u32::from_ne_bytes([8, 0, 0x45, 0]) {
            return None;
        }
        // No more fragments, and no offset. "Don't fragment" and TTL do not matter.
        match masked(self.frag_ttl_proto, [0x3f, 0xff, 0, 0xff]) {
            TCP => Some(protocol::TCP),
            UDP => Some(protocol::UDP),
            _ => None,
        }
    }

    /// The TTL.
    #[inline(always)]
    pub const fn ttl(&self) -> u8 {
        u32::from_ne_bytes(self.frag_ttl_proto).to_ne_bytes()[2]
    }

    /// TOS.
    #[inline(always)]
    pub const fn tos(&self) -> u8 {
        // Read the TOS from the word that `protocol` loads: a separate byte load would split that load too.
        u32::from_ne_bytes(self.start).to_ne_bytes()[3]
    }

    /// Whether the IPv4 header checksum is valid (RFC 791 section 3.1).
    #[inline(always)]
    fn is_checksum_valid(&self) -> bool {
        let [_, _, version, tos] = self.start;
        let half = |bytes: [u8; 2]| u64::from(u16::from_ne_bytes(bytes));
        let word = |bytes: [u8; 4]| u64::from(u32::from_ne_bytes(bytes));
        // Sum in memory order: neither word order nor byte order matters (RFC 1071 section 2 (B)).
        let total = half([version, tos])
            + half(self.length)
            + half(self.id)
            + word(self.frag_ttl_proto)
            + half(self.check)
            + word(self.from)
            + word(self.to);
        // The partial sum is below 3 * 0xffff, so only these two values fold to 0xffff.
        matches!((total >> 32) + (total >> 16 & 0xffff) + (total & 0xffff), 0xffff | 0x1_fffe)
    }
}

impl FrameV6 {
    /// The hop limit.
    #[inline(always)]
    pub const fn ttl(&self) -> u8 {
        self.hop_limit
    }

    /// The protocol of a fast-path packet; `None` for any other packet.
    #[inline(always)]
    pub const fn protocol(&self) -> Option<u8> {
        let is_v6 = masked(self.start, [0xff, 0xff, 0xf0, 0]) == u32::from_ne_bytes([0x86, 0xdd, 0x60, 0]);
        if is_v6 && matches!(self.next, protocol::TCP | protocol::UDP) { Some(self.next) } else { None }
    }

    /// Whether it may be neighbour discovery, which has a hop limit of 255 (RFC 4861 section 3.1).
    #[inline(always)]
    pub const fn may_be_nd(&self) -> bool {
        self.hop_limit == u8::MAX && self.protocol().is_none()
    }

    /// Traffic class.
    #[inline(always)]
    pub const fn tos(&self) -> u8 {
        self.start[2] << 4 | self.start[3] >> 4
    }
}

/// The outer headers of a frame to our VTEP and port.
#[derive(Clone, Copy)]
pub struct Tunnel {
    /// VNI in host order.
    pub vni: u32,
    /// Outer source address.
    pub src: Ip16,
    /// TOS or traffic class.
    pub tos: u8,
    /// Offset of the inner frame.
    pub inner: usize,
}

impl Tunnel {
    /// Parses the outer IPv4 headers of a frame of `len` bytes; `None` unless it is fast-path VXLAN for this node.
    #[inline(always)]
    pub fn v4(headers: &TunnelV4, len: usize, config: &NodeConfig) -> Option<Self> {
        let TunnelV4 { frame, vxlan } = headers;
        let length = usize::from(u16::from_be_bytes(frame.length));
        let ours = frame.protocol() == Some(protocol::UDP) && Ip16::v4(frame.to) == config.vtep_v4;
        // 20 bytes of IPv4 header, and 14 of Ethernet before it.
        let exact = length == vxlan.udp_len() + 20 && length + 14 == len;
        if !(ours && exact && is_vxlan_port(frame.ports, config) && frame.is_checksum_valid()) {
            return None;
        }
        Some(Self { vni: vxlan.vni()?, src: Ip16::v4(frame.from), tos: frame.tos(), inner: TunnelV4::LEN })
    }

    /// Like `v4`, for IPv6.
    #[inline(always)]
    pub fn v6(headers: &TunnelV6, len: usize, config: &NodeConfig) -> Option<Self> {
        let TunnelV6 { frame, vxlan } = headers;
        let length = usize::from(u16::from_be_bytes(frame.length));
        let src = Ip16::v6(frame.from);
        let ours = frame.protocol() == Some(protocol::UDP)
            && config.vtep_v6 != Ip16::ZERO
            && Ip16::v6(frame.to) == config.vtep_v6
            // An IPv4-mapped source would be mistaken for that IPv4 address.
            && !src.is_v4();
        let exact = length == vxlan.udp_len() && length + 14 + 40 == len;
        if !(ours && exact && is_vxlan_port(frame.ports, config)) {
            return None;
        }
        Some(Self { vni: vxlan.vni()?, src, tos: frame.tos(), inner: TunnelV6::LEN })
    }
}

/// Whether the destination port is our VXLAN port.
#[inline(always)]
const fn is_vxlan_port(ports: [u8; 4], config: &NodeConfig) -> bool {
    let [_, _, a, b] = ports;
    u16::from_ne_bytes([a, b]) == u16::from_ne_bytes(config.udp_port_be())
}

impl Vxlan {
    #[inline(always)]
    fn udp_len(&self) -> usize {
        usize::from(u16::from_be_bytes(self.length))
    }

    /// The VNI in host order; `None` if a flag or reserved bit deviates from RFC 7348 section 5.
    #[inline(always)]
    const fn vni(&self) -> Option<u32> {
        let [.., reserved] = self.vni;
        let is_standard = u32::from_ne_bytes(self.flags) == u32::from_ne_bytes([FLAG_VNI, 0, 0, 0]);
        if is_standard && reserved == 0 { Some(u32::from_be_bytes(self.vni) >> 8) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use core::net::{Ipv4Addr, Ipv6Addr};

    use super::*;
    use crate::vxlan::{Inner, Route, Vtep};

    const PORT: u16 = 4789;
    const HERE: (Ipv4Addr, Ipv6Addr) =
        (Ipv4Addr::new(10, 0, 0, 2), Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, 2));
    const THERE: (Ipv4Addr, Ipv6Addr) =
        (Ipv4Addr::new(10, 0, 0, 1), Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, 1));
    const FRAME: Inner = Inner { vni: 42, len: 100, tos: 0xb9, port: [0xc0, 1] };

    /// The outer headers that a VTEP template produces, for IPv4 and IPv6.
    fn headers() -> ([u8; 50], [u8; 70]) {
        let next_hop = HERE.0.into();
        let route = Route { ifindex: 1, next_hop, src_mac: MacAddr::ZERO, dst_mac: None, inner_mtu: 1450 };
        let (mut four, mut six) = ([0; 50], [0; 70]);
        Vtep::v4(THERE.0, HERE.0, PORT, route).write_v4(FRAME, &mut four);
        Vtep::v6(THERE.1, HERE.1, PORT, route).write_v6(FRAME, &mut six);
        (four, six)
    }

    #[test]
    fn template_output_takes_the_fast_path_at_its_destination() {
        let config = NodeConfig::new((Some(HERE.0), Some(HERE.1)), 1, PORT);
        let (four, six) = headers();
        let (four, six) = (TunnelV4::of(&four), TunnelV6::of(&six));
        let tunnel = Tunnel::v4(four, 150, &config).expect("fast path");
        assert_eq!((tunnel.vni, tunnel.tos, tunnel.inner), (42, 0xb9, 50));
        assert_eq!(tunnel.src, Ip16::v4(THERE.0.octets()));
        let tunnel = Tunnel::v6(six, 170, &config).expect("fast path");
        assert_eq!((tunnel.vni, tunnel.tos, tunnel.inner), (42, 0xb9, 70));
        assert_eq!(tunnel.src, Ip16::v6(THERE.1.octets()));
        let other = NodeConfig::new((Some(THERE.0), None), 1, PORT);
        assert!(Tunnel::v4(four, 150, &other).is_none() && Tunnel::v6(six, 170, &other).is_none());
        assert!(Tunnel::v4(four, 151, &config).is_none() && Tunnel::v6(six, 171, &config).is_none());
    }

    #[test]
    fn changed_outer_headers_leave_the_fast_path() {
        let config = NodeConfig::new((Some(HERE.0), Some(HERE.1)), 1, PORT);
        let (four, six) = headers();
        // Skip the fields that may vary and that no checksum covers: source port, UDP checksum and VNI.
        for offset in (12..50).filter(|offset| !matches!(offset, 34 | 35 | 40 | 41 | 46..=48)) {
            for bit in 0..8 {
                let mut other = four;
                other[offset] ^= 1 << bit;
                assert!(Tunnel::v4(TunnelV4::of(&other), 150, &config).is_none(), "{offset} {bit}");
            }
        }
        for offset in [12, 13, 18, 19, 20, 38, 53, 56, 57, 58, 59, 62, 63, 64, 65, 69] {
            let mut other = six;
            other[offset] ^= 1;
            assert!(Tunnel::v6(TunnelV6::of(&other), 170, &config).is_none(), "{offset}");
        }
    }

    #[test]
    fn options_fragments_and_other_protocols_take_the_slow_path() {
        let (four, six) = headers();
        let four = |offset: usize, byte: u8| {
            let mut frame = four;
            frame[offset] = byte;
            FrameV4::of(&frame).protocol()
        };
        assert_eq!((four(0, 0), four(23, protocol::TCP)), (Some(protocol::UDP), Some(protocol::TCP)));
        assert_eq!(four(20, 0), Some(protocol::UDP), "DF is clear, but the packet is not a fragment");
        for (offset, byte) in [(13, 6), (14, 0x46), (14, 0x65), (20, 0x20), (20, 1), (21, 1), (23, 1)] {
            assert_eq!(four(offset, byte), None, "{offset} {byte:x}");
        }
        let six = |offset: usize, byte: u8| {
            let mut frame = six;
            frame[offset] = byte;
            FrameV6::of(&frame).protocol()
        };
        assert_eq!((six(0, 0), six(20, protocol::TCP)), (Some(protocol::UDP), Some(protocol::TCP)));
        for (offset, byte) in [(12, 8), (14, 0x45), (20, protocol::FRAGMENT), (20, protocol::ICMPV6)] {
            assert_eq!(six(offset, byte), None, "{offset} {byte:x}");
        }
    }
}
