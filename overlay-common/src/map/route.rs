//! `ROUTES`: where the gateway of a network sends on to.

use core::net::IpAddr;

use super::{Slice, map_type};
use crate::{Ip16, MacAddr};

/// Routes of all networks that the tables hold at most.
pub const MAX_ROUTES: u32 = 1 << 16;

map_type! {
    /// The key of `ROUTES` behind the length of its prefix, which the kernel compares in the order of the bytes.
    ///
    /// An IPv4 prefix ends within the first eight bytes, which the kernel compares in one step (`longest_prefix_match`).
    pub struct RouteKey {
        /// The IP version, then the VNI of the network that a packet comes from, big-endian.
        from: [u8; 4],
        /// The destination. Zeros follow an IPv4 address.
        ip: [u8; 16],
    } size 20, align 1
}

impl RouteKey {
    /// Bits before the address.
    const FROM_BITS: u32 = 32;
    /// Length of a prefix that is one address.
    pub const WHOLE: u32 = Self::FROM_BITS + 128;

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

    /// The length of the key's prefix for an address's first `len` bits.
    pub const fn prefix(len: u8) -> u32 {
        Self::FROM_BITS + len as u32
    }

    /// The network, the address, and how many of its bits count, of a key with a prefix of this length.
    pub fn parts(&self, prefix: u32) -> (u32, IpAddr, u8) {
        let [a, b, c, d, ..] = self.ip;
        let ip = if self.from[0] == 4 { [a, b, c, d].into() } else { self.ip.into() };
        (u32::from_be_bytes(self.from) & 0xff_ffff, ip, prefix.saturating_sub(Self::FROM_BITS) as u8)
    }
}

map_type! {
    /// The value of `ROUTES`.
    pub struct Route {
        /// VNI of the network that the packet goes on in, host order.
        pub vni: u32,
        /// The MAC address of that network's gateway: the packet comes from there.
        pub gateway: MacAddr,
        /// The station that sends it on; zero where it is for a station of the network.
        pub next: MacAddr,
        /// The slice of that network.
        pub slice: Slice,
        /// Not 0 for a block of addresses on the node of `next`: the mask of `block_mac`.
        pub block: u16,
        /// The MTU of that network where it is smaller than the sender's; else 0.
        pub mtu: u16,
    } size 32, align 4
}

/// The MAC address of an address in a node's block. It is that of any other station there, but for the bits of `mask`,
/// which are the last bits of the address. So the sender needs no entry for the station. Both are `MacAddr::word`.
#[inline(always)]
pub const fn block_mac(other: u64, mask: u16, ip: Ip16) -> u64 {
    let mask = (mask.swap_bytes() as u64) << 32;
    other & !mask | (u32::from_le_bytes(ip.to_v4()) as u64) << 16 & mask
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_tells_what_it_was_made_of() {
        for (ip, len) in [("10.2.0.0", 24), ("10.2.0.0", 8), ("fd00:2::", 64), ("::", 1)] {
            let ip: IpAddr = ip.parse().expect("an address");
            let key = RouteKey::new(42, ip.into());
            assert_eq!(key.parts(RouteKey::prefix(len)), (42, ip, len));
        }
        assert_eq!(RouteKey::prefix(128), RouteKey::WHOLE);
    }
}
