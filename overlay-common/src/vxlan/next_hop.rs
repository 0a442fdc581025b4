//! The next hops of the route to a VTEP.

use core::net::{IpAddr, Ipv4Addr};

use crate::{Ip16, map::map_type};

/// `AF_INET`.
const AF_INET: u32 = 2;
/// `AF_INET6`.
const AF_INET6: u32 = 10;

/// Maximum number of next hops of a multipath route that carry traffic.
pub const MAX_NEXT_HOPS: usize = 16;

map_type! {
    /// A next hop. It starts with a `struct bpf_redir_neigh`, so the programs pass it to the helper without a copy. Its
    /// family may differ from that of the packet (RFC 8950).
    pub struct Via {
        family: u32,
        /// The address in network order; an IPv4 address is in the first four bytes.
        addr: [u8; 16],
        /// Interface index of the output device, host order.
        pub ifindex: u32,
    } size 24, align 4
}

impl Via {
    /// An unused entry.
    pub const NONE: Self = Self { family: 0, addr: [0; 16], ifindex: 0 };

    /// The neighbour `addr` at a device.
    pub fn new(ifindex: u32, addr: IpAddr) -> Self {
        match addr {
            IpAddr::V4(ip) => {
                Self { family: AF_INET, addr: (u128::from(ip.to_bits()) << 96).to_be_bytes(), ifindex }
            }
            IpAddr::V6(ip) => Self { family: AF_INET6, addr: ip.octets(), ifindex },
        }
    }

    /// The neighbour with an address family, and an address in little-endian words.
    #[inline(always)]
    pub const fn from_words(family: u8, [low, high]: [u64; 2], ifindex: u32) -> Self {
        Self { family: family as u32, addr: ((high as u128) << 64 | low as u128).to_le_bytes(), ifindex }
    }

    /// The neighbour's address, for the programs.
    #[inline(always)]
    pub const fn ip(&self) -> Ip16 {
        let [a, b, c, d, ..] = self.addr;
        if self.family == AF_INET6 { Ip16::v6(self.addr) } else { Ip16::v4([a, b, c, d]) }
    }

    /// The neighbour's address.
    pub fn addr(&self) -> IpAddr {
        let [a, b, c, d, ..] = self.addr;
        if self.family == AF_INET6 { self.addr.into() } else { Ipv4Addr::new(a, b, c, d).into() }
    }
}

map_type! {
    /// The value of `MULTIPATH`, whose key is a VTEP's address. A next hop with a higher weight is listed repeatedly.
    pub struct Multipath {
        hops: [Via; MAX_NEXT_HOPS],
        count: u32,
    } size 388, align 4
}

impl Multipath {
    /// Takes the first `MAX_NEXT_HOPS` next hops.
    pub fn new(next_hops: impl IntoIterator<Item = Via>) -> Self {
        let mut this = Self { hops: [Via::NONE; MAX_NEXT_HOPS], count: 0 };
        for (slot, via) in this.hops.iter_mut().zip(next_hops) {
            (*slot, this.count) = (via, this.count + 1);
        }
        this
    }

    /// The next hops in use.
    pub fn hops(&self) -> impl Iterator<Item = &Via> {
        self.hops.iter().take(self.count as usize)
    }

    /// Whether a next hop is at this device.
    #[inline(always)]
    pub fn has_device(&self, ifindex: u32) -> bool {
        self.hops.iter().any(|via| via.ifindex == ifindex)
    }

    /// The next hop of the flow with this outer UDP source port.
    #[inline(always)]
    pub fn select(&self, port: [u8; 2]) -> &Via {
        // The low byte is the one that varies over its whole range.
        &self.hops[(u32::from(port[1]).wrapping_mul(self.count) >> 8) as usize % MAX_NEXT_HOPS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_either_family_round_trips() {
        for addr in ["10.88.0.254", "fe80::1"].map(|text| text.parse().expect("an address")) {
            assert_eq!(Via::new(7, addr).addr(), addr);
        }
    }

    #[test]
    fn flows_are_spread_evenly() {
        for count in 1..=MAX_NEXT_HOPS as u32 {
            let multipath = Multipath::new((0..count).map(|index| Via::new(index, [10, 0, 0, 1].into())));
            let mut flows = [0_u32; MAX_NEXT_HOPS];
            for port in 49_152..49_408_u16 {
                flows[multipath.select(port.to_be_bytes()).ifindex as usize] += 1;
            }
            assert!(
                flows[..count as usize].iter().all(|flows| flows.abs_diff(256 / count) <= 1),
                "{flows:?}"
            );
        }
    }
}
