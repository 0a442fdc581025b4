//! `PUBLISHED`: the published ports that the programs translate in place of our nftables table.

use super::map_type;
use crate::Ip16;

/// Maximum number of entries in `PUBLISHED`.
pub const MAX_PUBLISHED: u32 = 1 << 18;

map_type! {
    /// The key of `PUBLISHED`, after the prefix length. The prefix ends after the port for a port of all host addresses,
    /// and otherwise within the client's address. Protocol 0 marks an entry that lists a host address.
    pub struct PublishedKey {
        /// The IP version, the transport protocol, and the big-endian port, in memory order.
        port: u32,
        address: [u8; 16],
        client: [u8; 16],
    } size 36, align 4
}

impl PublishedKey {
    /// Added to the protocol of the entries for containers, which XDP must not find. Their host addresses are those of
    /// all nodes.
    pub const FROM_CONTAINER: u8 = 0x40;
    /// Prefix length of a port of all host addresses.
    pub const PORT_PREFIX: u32 = 32;
    /// Prefix length of a port of one address, for all clients.
    pub const ADDRESS_PREFIX: u32 = Self::PORT_PREFIX + 128;
    /// Prefix length of a lookup.
    pub const CLIENT_PREFIX: u32 = Self::ADDRESS_PREFIX + 128;

    /// The key of a packet; `port` is big-endian.
    #[inline(always)]
    pub const fn new(is_v6: bool, protocol: u8, [high, low]: [u8; 2], address: Ip16, client: Ip16) -> Self {
        let port = u32::from_ne_bytes([if is_v6 { 6 } else { 4 }, protocol, high, low]);
        Self { port, address: address.octets(), client: client.octets() }
    }

    /// The arguments of `new`.
    pub const fn parts(&self) -> (bool, u8, [u8; 2], Ip16, Ip16) {
        let [version, protocol, high, low] = self.port.to_ne_bytes();
        (version == 6, protocol, [high, low], Ip16::v6(self.address), Ip16::v6(self.client))
    }
}

map_type! {
    /// The value of `PUBLISHED`. All zero leaves the packets to netfilter.
    pub struct Published {
        /// The service's VIP.
        pub vip: Ip16,
        /// Interface index of the host's port in the service's network, host order.
        pub host_port: u32,
        /// The port of the VIP, big-endian.
        pub vip_port: [u8; 2],
        /// The network's MTU.
        pub mtu: u16,
        /// 1 if the key names no address, so that the destination must be one of the host's.
        pub is_wildcard: u8,
        pad: [u8; 3],
        /// For a container's host port, its network's VNI in host order; `vip` is then the container's address. Else 0.
        /// The entry of a host gateway has its VNI too, the host's address as `vip`, and 0 as `vip_port`.
        pub vni: u32,
    } size 32, align 8
}

impl Published {
    /// The value that leaves packets to netfilter.
    pub const NONE: Self =
        Self { vip: Ip16::ZERO, host_port: 0, vip_port: [0; 2], mtu: 0, is_wildcard: 0, pad: [0; 3], vni: 0 };

    /// Creates the value of a port that XDP balances; `vip_port` in host order.
    pub const fn new(vip: Ip16, vip_port: u16, host_port: u32, mtu: u16, is_wildcard: bool) -> Self {
        Self {
            vip,
            host_port,
            vip_port: vip_port.to_be_bytes(),
            mtu,
            is_wildcard: is_wildcard as u8,
            pad: [0; 3],
            vni: 0,
        }
    }
}
