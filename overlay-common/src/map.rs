//! The keys and values of all maps. The crate documentation has their layout rules.

mod connection;
mod fdb;
mod multicast;
mod net;
mod published;
mod route;
mod service;

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use self::{
    connection::{
        Affinity, Connection, ConnectionKey, ConntrackConfig, ConntrackUsage, MAX_CONNECTIONS,
        MAX_FRAGMENTED, MIN_CONNECTIONS, PORT_SLOTS, PortTracking,
    },
    fdb::{Fdb, FdbKey, MAX_SLICE, MAX_SLOTS, Slice},
    multicast::{
        GroupKey, MAX_LISTENERS, MAX_RATE_SLOTS, SNOOP_RING_BYTES, SnoopHeader, port_rate_slot, rate_limit,
        snoop_rate_slot, vtep_rate_slot,
    },
    net::Net,
    published::{MAX_PUBLISHED, Published, PublishedKey},
    route::{MAX_ROUTES, Route, RouteKey, pod_mac},
    service::{
        Backend, BackendCounterKey, BackendKey, MAX_BACKENDS, MAX_SERVING, MAX_VIPS, Serving, ServingKey,
        Vip, VipKey,
    },
};
use crate::{Ip16, MacAddr, Vni};

/// Maximum number of endpoints in all networks.
pub const MAX_ENDPOINTS: u32 = 1 << 20;
/// Maximum number of entries in `MEMBERS`: one per VTEP and network, plus one per VTEP.
pub const MAX_MEMBERS: u32 = 1 << 18;
/// Maximum number of networks.
pub const MAX_NETS: u32 = 1 << 16;
/// Maximum number of nodes; the size of `VTEPS`.
pub const MAX_VTEPS: u32 = 8192;
/// Maximum number of devices between which this node forwards the VXLAN packets of other nodes.
pub const MAX_UPLINKS: usize = 32;
/// Maximum number of local ports.
pub const MAX_PORTS: u32 = 4096;
/// Maximum number of source MAC addresses per port.
pub const PORT_MACS: usize = 4;
/// Maximum number of source prefixes per port: 8 for its endpoint, plus its link-local address.
pub const PORT_PREFIXES: usize = 9;

/// Defines a map type: `repr(C)`, of the stated layout, with the casts that user space needs.
macro_rules! map_type {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$field_meta:meta])* $visible:vis $field:ident: $type:ty,)+ } size $size:expr, align $align:literal) => {
        $(#[$meta])*
        #[repr(C)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
        pub struct $name { $($(#[$field_meta])* $visible $field: $type,)+ }
        const _: () = assert!(size_of::<$name>() == $size && align_of::<$name>() == $align);
        // SAFETY: the type is `Copy + 'static`, and deriving `bytemuck::Pod` checks that it has no padding and that
        // every bit pattern is valid.
        #[cfg(feature = "user")]
        unsafe impl aya::Pod for $name {}
    };
}
pub(crate) use map_type;

map_type! {
    /// The value of `CONFIG`, a one-element array: this node's configuration.
    pub struct NodeConfig {
        /// Our IPv4 VTEP address; zero if there is none.
        pub vtep_v4: Ip16,
        /// Our IPv6 VTEP address; zero if there is none.
        pub vtep_v6: Ip16,
        /// Interface index of the underlay device, host order.
        pub underlay: u32,
        /// UDP port of VXLAN, big-endian.
        udp_port: [u8; 2],
        /// MAC address of the underlay device; zero, which matches no frame, if it has none.
        pub mac: MacAddr,
        /// Interface index of the IPv4 anchor (our fallback vxlan device), host order; 0 while there is none.
        pub anchor_v4: u32,
        /// Interface index of the IPv6 anchor, host order; 0 while there is none.
        pub anchor_v6: u32,
        /// Bits of `NodeConfig::SHARED`, `SHARED_VNI` and `DIRECT`.
        pub flags: u32,
        /// Interface indexes of the devices through which other nodes are reached; unused slots are 0.
        pub uplinks: [u32; MAX_UPLINKS],
    } size 56 + 4 * MAX_UPLINKS, align 8
}

impl NodeConfig {
    /// Flag: other vxlan devices listen on the UDP port, too.
    pub const SHARED: u32 = 1;
    /// Flag: some network has `Net::SHARED_VNI`.
    pub const SHARED_VNI: u32 = 2;
    /// Flag: `ROUTES` has routes from the underlay.
    pub const DIRECT: u32 = 4;

    /// Creates the configuration of a node with at most one VTEP address per family and no anchors; `udp_port` in host
    /// order.
    pub fn new(vteps: (Option<Ipv4Addr>, Option<Ipv6Addr>), underlay: u32, udp_port: u16) -> Self {
        Self {
            vtep_v4: vteps.0.map_or(Ip16::ZERO, |ip| Ip16::v4(ip.octets())),
            vtep_v6: vteps.1.map_or(Ip16::ZERO, |ip| Ip16::v6(ip.octets())),
            underlay,
            udp_port: udp_port.to_be_bytes(),
            mac: MacAddr::ZERO,
            anchor_v4: 0,
            anchor_v6: 0,
            flags: 0,
            uplinks: [0; MAX_UPLINKS],
        }
    }

    /// The VTEP addresses.
    pub fn vteps(&self) -> (Option<Ipv4Addr>, Option<Ipv6Addr>) {
        let of = |vtep: Ip16| Some(vtep.to_ip()).filter(|_| vtep != Ip16::ZERO);
        let v4 = of(self.vtep_v4).and_then(|ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None });
        let v6 = of(self.vtep_v6).and_then(|ip| if let IpAddr::V6(ip) = ip { Some(ip) } else { None });
        (v4, v6)
    }

    /// UDP port of VXLAN in network order.
    #[inline(always)]
    pub const fn udp_port_be(&self) -> [u8; 2] {
        self.udp_port
    }

    /// UDP port of VXLAN in host order.
    pub const fn udp_port(&self) -> u16 {
        u16::from_be_bytes(self.udp_port)
    }
}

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
        /// Bits of `Port::ALLOW_*`, `INGRESS`, `EGRESS` and `DIRECT`.
        pub flags: u32,
        /// Allowed source MAC addresses, its own first; unused slots are zero.
        pub macs: [MacAddr; PORT_MACS],
        /// Allowed source prefixes; unused slots are `Prefix::EMPTY`.
        prefixes: [Prefix; PORT_PREFIXES],
        /// The slice of its network.
        pub slice: Slice,
        /// For the host's own port, the interface index of its peer in host order; else 0.
        pub host_end: u32,
    } size 336, align 8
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

    /// Creates a port with no slice; `None` if it exceeds `PORT_MACS` or `PORT_PREFIXES`.
    pub fn new(vni: Vni, macs: &[MacAddr], prefixes: &[Prefix], flags: u32) -> Option<Self> {
        let mut port = Self {
            vni: vni.get(),
            flags,
            macs: [MacAddr::ZERO; PORT_MACS],
            prefixes: [Prefix::EMPTY; PORT_PREFIXES],
            slice: Slice::NONE,
            host_end: 0,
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

    /// The MAC addresses and prefixes in use.
    pub fn allowed(&self) -> (impl Iterator<Item = MacAddr>, impl Iterator<Item = Prefix>) {
        (
            self.macs.into_iter().filter(|mac| *mac != MacAddr::ZERO),
            self.prefixes.into_iter().filter(|prefix| *prefix != Prefix::EMPTY),
        )
    }
}

map_type! {
    /// The key of `NEIGH`.
    pub struct NeighKey {
        /// Address of an endpoint.
        pub ip: Ip16,
        /// VNI in host order.
        pub vni: u32,
        pad: u32,
    } size 24, align 8
}

impl NeighKey {
    /// The key of an address in a network.
    #[inline(always)]
    pub const fn new(vni: u32, ip: Ip16) -> Self {
        Self { ip, vni, pad: 0 }
    }
}

/// Padding of `Neigh`. Upgrade tests widen it to get a minimal layout change.
const NEIGH_PAD: usize = if cfg!(feature = "abi-next") { 10 } else { 2 };

map_type! {
    /// The value of `NEIGH`.
    pub struct Neigh {
        /// The endpoint's MAC address.
        pub mac: MacAddr,
        pad: [u8; NEIGH_PAD],
    } size 6 + NEIGH_PAD, align 1
}

impl Neigh {
    /// Creates an entry that resolves to this MAC address.
    pub const fn new(mac: MacAddr) -> Self {
        Self { mac, pad: [0; NEIGH_PAD] }
    }
}

map_type! {
    /// The key of `MEMBERS`: a VTEP's membership of a network.
    pub struct MemberKey {
        /// Outer source address.
        pub vtep: Ip16,
        /// VNI in host order; 0 means membership of the cluster itself.
        pub vni: u32,
        pad: u32,
    } size 24, align 8
}

impl MemberKey {
    /// The key of a VTEP in a network, or in the cluster with `vni` 0.
    #[inline(always)]
    pub const fn new(vni: u32, vtep: Ip16) -> Self {
        Self { vtep, vni, pad: 0 }
    }
}

map_type! {
    /// The value of `MEMBERS`.
    pub struct Member {
        /// Bits of `Member::ENCRYPTED`.
        pub flags: u32,
        /// The slice of the network.
        pub slice: Slice,
    } size 16, align 4
}

impl Member {
    /// Flag: the network accepts only encrypted frames.
    pub const ENCRYPTED: u32 = 1;
}

map_type! {
    /// The key of `DROPS`.
    pub struct DropKey {
        /// VNI in host order; 0 if the frame's network is unknown.
        pub vni: u32,
        /// Number of the `DropReason`.
        pub reason: u32,
    } size 8, align 4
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
