//! `PORTS`: the local endpoints, with the sources that each may use.

use core::net::IpAddr;

use super::{PORT_MACS, PORT_PREFIXES, Slice, map_type};
use crate::{Ip16, MacAddr, Vni, conntrack::Seconds, policy::Lists};

map_type! {
    /// An address prefix: matches the addresses that equal `addr` under `mask`.
    pub struct Prefix {
        addr: Ip16,
        mask: Ip16,
    } size 32, align 8
}

impl Prefix {
    /// Fills unused slots. Matches only `::`.
    pub const EMPTY: Self = Self { addr: Ip16::ZERO, mask: Ip16::v6([0xff; 16]) };

    /// Creates a prefix. `len` is relative to the address's family: at most 32 for IPv4.
    pub fn new(addr: IpAddr, len: u8) -> Self {
        let bits = u32::from(if addr.is_ipv4() { len + 96 } else { len }).min(128);
        let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
        let addr = u128::from_be_bytes(Ip16::from(addr).octets()) & mask;
        Self { addr: Ip16::v6(addr.to_be_bytes()), mask: Ip16::v6(mask.to_be_bytes()) }
    }

    /// Whether the prefix contains an address. An IPv6 prefix, however short, contains no IPv4 address.
    #[inline(always)]
    pub const fn contains(&self, ip: Ip16) -> bool {
        let ((a0, a1), (m0, m1), (i0, i1)) = (self.addr.halves(), self.mask.halves(), ip.halves());
        // A mask that covers the ff:ff bytes of a mapped address belongs to an IPv4 prefix, or to one at least as long.
        let family = !ip.is_v4() || m1 & Ip16::V4_TAG_MASK == Ip16::V4_TAG_MASK;
        family && (i0 & m0) == a0 && (i1 & m1) == a1
    }

    /// The network address, and the prefix length relative to its family.
    pub fn parts(&self) -> (IpAddr, u8) {
        let bits = u128::from_be_bytes(self.mask.octets()).count_ones() as u8;
        match self.addr.to_ip() {
            addr @ IpAddr::V4(_) if bits >= 96 => (addr, bits - 96),
            IpAddr::V4(addr) => (IpAddr::V6(addr.to_ipv6_mapped()), bits),
            addr @ IpAddr::V6(_) => (addr, bits),
        }
    }
}

map_type! {
    /// The value of `PORTS`, whose key is the interface index of a port's host side.
    pub struct Port {
        vni: u32,
        /// Bits of `Port::ALLOW_*`, `INGRESS`, `EGRESS`, `DIRECT` and `POLICY`.
        pub flags: u32,
        /// Allowed source MAC addresses, its own first; unused slots are zero.
        pub macs: [MacAddr; PORT_MACS],
        /// Allowed source prefixes; unused slots are `Prefix::EMPTY`.
        prefixes: [Prefix; PORT_PREFIXES],
        /// The slice of its network.
        pub slice: Slice,
        /// For the host's own port, the interface index of its peer in host order; else 0.
        pub host_end: u32,
        /// Its rule lists.
        pub policy: Lists,
        /// How to find the direction of a connection that has no entry.
        pub pickup: Pickup,
    } size 360, align 8
}

map_type! {
    /// What a port's policy needs to pick up the connections that are older than it.
    pub struct Pickup {
        /// The ID that the host has for the endpoint's network namespace; negative if unknown.
        pub netns: i32,
        /// Until then, a UDP flow without an entry may be older than the policy.
        pub udp_until: Seconds,
    } size 8, align 4
}

impl Pickup {
    /// Nothing is known.
    pub const NONE: Self = Self { netns: -1, udp_until: Seconds(0) };
}

impl Port {
    /// The container may send router advertisements and redirects.
    pub const ALLOW_RA: u32 = 1;
    /// The container may act as a DHCP server.
    pub const ALLOW_DHCP_SERVER: u32 = 2;
    /// The host's own port, through which external clients reach published ports.
    pub const INGRESS: u32 = 4;
    /// The host's own port, used for the network's egress. Replies from outside may enter through it.
    pub const EGRESS: u32 = 8;
    /// Packets from the endpoint's own addresses may be routed directly.
    pub const DIRECT: u32 = 16;
    /// Its connections are tracked and evaluated: it has a rule list, or `RECORD`.
    pub const POLICY: u32 = 32;
    /// Its allowed connections are reported in `EVENTS`.
    pub const RECORD: u32 = 64;
    /// All its policies are in audit mode.
    pub const AUDIT: u32 = 128;
    /// Its bulk TCP flows may be translated.
    pub const TRANSLATED: u32 = 256;

    /// Creates a port with no slice; `None` if it exceeds `PORT_MACS` or `PORT_PREFIXES`.
    pub fn new(vni: Vni, macs: &[MacAddr], prefixes: &[Prefix], flags: u32) -> Option<Self> {
        let mut port = Self {
            vni: vni.get(),
            flags,
            macs: [MacAddr::ZERO; PORT_MACS],
            prefixes: [Prefix::EMPTY; PORT_PREFIXES],
            slice: Slice::NONE,
            host_end: 0,
            policy: Lists::NONE,
            pickup: Pickup::NONE,
        };
        port.macs.get_mut(..macs.len())?.copy_from_slice(macs);
        port.prefixes.get_mut(..prefixes.len())?.copy_from_slice(prefixes);
        Some(port)
    }

    /// The VNI of its network, as a number in host order.
    #[inline(always)]
    pub const fn vni(&self) -> u32 {
        self.vni
    }

    /// Whether this source MAC address is allowed. Zero never is: it fills unused slots.
    #[inline(always)]
    pub fn has_mac(&self, mac: MacAddr) -> bool {
        mac == self.macs[0] || (mac != MacAddr::ZERO && self.macs[1..].contains(&mac))
    }

    /// Whether this source address is allowed. `::` never is: it fills unused slots.
    #[inline(always)]
    pub fn has_ip(&self, ip: Ip16) -> bool {
        if ip == Ip16::ZERO {
            return false;
        }
        let mut index = 0;
        while index < PORT_PREFIXES {
            if self.prefixes[index].contains(ip) {
                return true;
            }
            index += 1;
        }
        false
    }

    /// Quick source check: whether `ip` is the base address of the prefix at `index`. `false` is inconclusive.
    #[inline(always)]
    pub fn is_first(&self, index: usize, ip: Ip16) -> bool {
        ip != Ip16::ZERO && ip == self.prefixes[index].addr
    }

    /// Whether an address is one of the endpoint's own, which are its first two prefixes.
    #[inline(always)]
    pub fn is_own(&self, ip: Ip16) -> bool {
        self.is_first(0, ip) || self.is_first(1, ip)
    }

    /// Quick check that an address is in no prefix of a port that has only its own and its link-local address. `false` is
    /// inconclusive.
    #[inline(always)]
    pub fn is_foreign(&self, ip: Ip16) -> bool {
        let [first, second, third, fourth, ..] = &self.prefixes;
        let masks =
            first.mask.halves().1 & second.mask.halves().1 & third.mask.halves().1 & fourth.mask.halves().1;
        masks == u64::MAX
            && fourth.addr == Ip16::ZERO
            && ip != first.addr
            && ip != second.addr
            && ip != third.addr
    }

    /// The MAC addresses and prefixes in use.
    pub fn allowed(&self) -> (impl Iterator<Item = MacAddr>, impl Iterator<Item = Prefix>) {
        (
            self.macs.into_iter().filter(|mac| *mac != MacAddr::ZERO),
            self.prefixes.into_iter().filter(|prefix| *prefix != Prefix::EMPTY),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn a_prefix_matches_only_its_own_family() {
        let all_v6 = Prefix::new(ip("::"), 0);
        assert!(all_v6.contains(ip("fd00::1").into()));
        assert!(!all_v6.contains(ip("10.1.0.1").into()));
        let all_v4 = Prefix::new(ip("0.0.0.0"), 0);
        assert!(all_v4.contains(ip("10.1.0.1").into()));
        assert!(!all_v4.contains(ip("fd00::1").into()));
        let net = Prefix::new(ip("10.1.2.3"), 24);
        assert!(net.contains(ip("10.1.2.255").into()));
        assert!(!net.contains(ip("10.1.3.0").into()));
        let net = Prefix::new(ip("fd00:1::1"), 64);
        assert!(net.contains(ip("fd00:1::ffff").into()));
        assert!(!net.contains(ip("fd00:1:0:1::1").into()));
    }

    #[test]
    fn a_prefix_round_trips_through_parts() {
        for (text, len) in
            [("10.1.2.0", 24), ("10.1.2.3", 32), ("0.0.0.0", 0), ("fd00:1::", 64), ("::", 0), ("::", 8)]
        {
            assert_eq!(Prefix::new(ip(text), len).parts(), (ip(text), len));
        }
    }

    #[test]
    fn unused_port_slots_allow_nothing() {
        let vni = Vni::new(42).expect("a VNI");
        let mac = MacAddr::new([2, 0x42, 10, 1, 0, 1]);
        let port = Port::new(vni, &[mac], &[Prefix::new(ip("10.1.0.1"), 32)], 0).expect("fits");
        assert!(port.has_mac(mac) && !port.has_mac(MacAddr::ZERO) && !port.has_mac(MacAddr::BROADCAST));
        assert!(port.has_ip(ip("10.1.0.1").into()));
        for other in ["10.1.0.2", "0.0.0.0", "::", "fd00::1"] {
            assert!(!port.has_ip(ip(other).into()), "{other}");
        }
        assert_eq!(Port::new(vni, &[mac; PORT_MACS + 1], &[], 0), None);
        assert_eq!(Port::new(vni, &[mac], &[Prefix::EMPTY; PORT_PREFIXES + 1], 0), None);
    }
}
