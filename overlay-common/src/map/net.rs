//! `NETS`: per-network settings.

use core::net::{Ipv4Addr, Ipv6Addr};

use super::{Slice, map_type};
use crate::Ip16;

map_type! {
    /// The value of `NETS`, whose key is a VNI in host order.
    pub struct Net {
        /// Bits of `Net::ENCRYPTED`, `SHARED_VNI`, `DIRECT` and `TRANSLATED`.
        pub flags: u32,
        /// First address of the network's first IPv4 subnet, as a number in host order.
        pub subnet: u32,
        /// The prefix length of that subnet; 0 if there is none.
        pub prefix_len: u8,
        pad: [u8; 3],
        /// The slice allocated when the network was first installed. It stays the same if the subnet changes.
        pub slice: Slice,
        /// The gateway's IPv4 address in network order; zero for none.
        gateway_v4: [u8; 4],
        /// Interface index of the WireGuard device that encrypts the network's frames, host order; 0 while there is none.
        wireguard: u32,
        /// The gateway's IPv6 address; zero for none.
        gateway_v6: Ip16,
    } size 48, align 8
}

impl Net {
    /// Flag: the network's frames must be encrypted on the underlay.
    pub const ENCRYPTED: u32 = 1;
    /// Flag: a vxlan device of the host has the same VNI and UDP port. Frames between unknown MAC addresses are its.
    pub const SHARED_VNI: u32 = 2;
    /// Flag: this node routes the network directly, and replies to probes for that.
    pub const DIRECT: u32 = 4;
    /// Flag: the network's endpoints accept offers of translation.
    pub const TRANSLATED: u32 = 8;

    /// A network without a subnet, without a slice and without a gateway.
    pub const fn new(flags: u32) -> Self {
        Self {
            flags,
            subnet: 0,
            prefix_len: 0,
            pad: [0; 3],
            slice: Slice::NONE,
            gateway_v4: [0; 4],
            wireguard: 0,
            gateway_v6: Ip16::ZERO,
        }
    }

    /// Sets the gateway addresses.
    #[must_use]
    pub fn with_gateways(self, v4: Option<Ipv4Addr>, v6: Option<Ipv6Addr>) -> Self {
        Self {
            gateway_v4: v4.map_or([0; 4], |ip| ip.octets()),
            gateway_v6: v6.map_or(Ip16::ZERO, |ip| Ip16::v6(ip.octets())),
            ..self
        }
    }

    /// Sets the interface index of the WireGuard device.
    #[must_use]
    pub const fn with_wireguard(self, wireguard: u32) -> Self {
        Self { wireguard, ..self }
    }

    /// Interface index of the WireGuard device that encrypts the network's frames.
    #[inline(always)]
    pub const fn wireguard(&self) -> Option<u32> {
        if self.wireguard == 0 { None } else { Some(self.wireguard) }
    }

    /// The gateway's IPv4 address in network order.
    #[inline(always)]
    pub const fn gateway_v4(&self) -> Option<[u8; 4]> {
        if u32::from_ne_bytes(self.gateway_v4) == 0 { None } else { Some(self.gateway_v4) }
    }

    /// The gateway's IPv6 address.
    #[inline(always)]
    pub fn gateway_v6(&self) -> Option<Ip16> {
        Some(self.gateway_v6).filter(|ip| *ip != Ip16::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateways_round_trip() {
        let (v4, v6) = (Ipv4Addr::new(10, 1, 0, 254), Ipv6Addr::new(0xfd00, 1, 0, 0, 0, 0, 0, 0xfe));
        for (v4, v6) in [(None, None), (Some(v4), None), (None, Some(v6)), (Some(v4), Some(v6))] {
            let net = Net::new(Net::ENCRYPTED).with_gateways(v4, v6);
            assert_eq!(net.gateway_v4().map(Ipv4Addr::from), v4);
            assert_eq!(net.gateway_v6().map(Ip16::octets).map(Ipv6Addr::from), v6);
            assert_eq!(net.flags, Net::ENCRYPTED);
        }
    }
}
