//! `ROUTES`: the routing table of the networks' gateways.

use core::net::IpAddr;

use super::{Slice, map_type};
use crate::{Ip16, MacAddr, Vni};

/// Maximum number of routes in all networks.
pub const MAX_ROUTES: u32 = 1 << 16;

map_type! {
    /// The key of `ROUTES`, after the prefix length. The kernel compares it in byte order.
    ///
    /// An IPv4 prefix ends within the first eight bytes, which the kernel compares in one step (`longest_prefix_match`).
    pub struct RouteKey {
        /// The IP version, then the VNI of the source network, big-endian.
        from: [u8; 4],
        /// The destination. Zeros follow an IPv4 address.
        ip: [u8; 16],
    } size 20, align 1
}

impl RouteKey {
    /// Bits before the address.
    const FROM_BITS: u32 = 32;
    /// In place of the source network's VNI: the routes from the underlay into directly routed networks.
    pub const UNDERLAY: u32 = Vni::ANCHOR;
    /// Prefix length of a host route.
    pub const HOST_PREFIX: u32 = Self::FROM_BITS + 128;

    /// The key of an address, in a network whose VNI is in host order.
    #[inline(always)]
    pub const fn new(vni: u32, ip: Ip16) -> Self {
        if ip.is_v4() {
            let ip = u32::from_le_bytes(ip.to_v4()) as u128;
            Self { from: (4 << 24 | vni).to_be_bytes(), ip: ip.to_le_bytes() }
        } else {
            Self { from: (6 << 24 | vni).to_be_bytes(), ip: ip.octets() }
        }
    }

    /// The key's prefix length for an IP prefix of `len` bits.
    pub const fn prefix(len: u8) -> u32 {
        Self::FROM_BITS + len as u32
    }

    /// Decodes a key with this prefix length into VNI, address and the address's prefix length.
    pub fn parts(&self, prefix: u32) -> (u32, IpAddr, u8) {
        let [a, b, c, d, ..] = self.ip;
        let ip = if self.from[0] == 4 { [a, b, c, d].into() } else { self.ip.into() };
        (u32::from_be_bytes(self.from) & 0xff_ffff, ip, prefix.saturating_sub(Self::FROM_BITS) as u8)
    }
}

map_type! {
    /// The value of `ROUTES`.
    pub struct Route {
        /// VNI of the destination network, host order.
        pub vni: u32,
        /// The MAC address of that network's gateway, which becomes the packet's source.
        pub gateway: MacAddr,
        /// The next hop's MAC address; zero if the destination is directly in the network.
        pub next: MacAddr,
        /// The slice of that network.
        pub slice: Slice,
        /// The mask for `pod_mac` if the route is to the pod CIDR on the node of `next`, or from the underlay to this
        /// node's; else 0.
        pub pod_mask: u16,
        /// The MTU of the destination network if it is smaller than the sender's; else 0.
        pub mtu: u16,
    } size 32, align 4
}

/// Derives the MAC address of an IP in a node's pod CIDR, so that the sender needs no entry per pod. It equals `other`,
/// the MAC of any endpoint there, except for the bits of `mask`, which come from the end of the IP. Both MACs are
/// `MacAddr::word`.
#[inline(always)]
pub const fn pod_mac(other: u64, mask: u16, ip: Ip16) -> u64 {
    let mask = (mask.swap_bytes() as u64) << 32;
    other & !mask | (u32::from_le_bytes(ip.to_v4()) as u64) << 16 & mask
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_round_trips_through_parts() {
        for (ip, len) in [("10.2.0.0", 24), ("10.2.0.0", 8), ("fd00:2::", 64), ("::", 1)] {
            let ip: IpAddr = ip.parse().expect("an address");
            let key = RouteKey::new(42, ip.into());
            assert_eq!(key.parts(RouteKey::prefix(len)), (42, ip, len));
        }
        assert_eq!(RouteKey::prefix(128), RouteKey::HOST_PREFIX);
    }
}
