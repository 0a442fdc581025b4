//! `VIPS`, `BACKENDS` and `SERVING`: service VIPs and their backends.

use super::map_type;
use crate::{Ip16, MacAddr, conntrack::Seconds};

/// Maximum number of VIP ports. A VIP that accepts all ports takes one entry.
pub const MAX_VIPS: u32 = 1 << 16;
/// Maximum number of backends of all VIPs.
pub const MAX_BACKENDS: u32 = 1 << 18;
/// Maximum number of those together with the draining ones.
pub const MAX_SERVING: u32 = 2 * MAX_BACKENDS;

map_type! {
    /// The key of `VIPS`: a port of a VIP.
    pub struct VipKey {
        /// The VIP.
        pub vip: Ip16,
        /// VNI in host order.
        pub vni: u32,
        /// The port, big-endian; 0 for the default entry, used by ports without their own.
        pub port: [u8; 2],
        /// The transport protocol; 0 with port 0.
        pub protocol: u8,
        /// The clients that the entry is for: `VipKey::INTERNAL`, `EXTERNAL` or `NODE`. Without an entry of their own,
        /// clients use the one before theirs in that list.
        pub clients: u8,
    } size 24, align 8
}

impl VipKey {
    /// Clients that address the VIP itself.
    pub const INTERNAL: u8 = 0;
    /// External clients of a published port or an external IP.
    pub const EXTERNAL: u8 = 1;
    /// This host and its pods, as clients of a published port or an external IP.
    pub const NODE: u8 = 2;

    /// The key of a port, big-endian.
    #[inline(always)]
    pub const fn new(vni: u32, vip: Ip16, protocol: u8, port: [u8; 2]) -> Self {
        Self { vip, vni, port, protocol, clients: Self::INTERNAL }
    }

    /// The key of the VIP's default entry, which covers all ports.
    #[inline(always)]
    pub const fn all(vni: u32, vip: Ip16) -> Self {
        Self::new(vni, vip, 0, [0; 2])
    }
}

map_type! {
    /// The value of `VIPS`.
    pub struct Vip {
        /// Number of backends in `BACKENDS`, from index 0.
        pub backends: u32,
        /// The backend port, big-endian; 0 to keep the port.
        pub target: [u8; 2],
        /// Bits of `Vip::OWN_BACKENDS`, `DROPS_IF_EMPTY`, `SHARED` and `LISTS_PUBLISHED`.
        pub flags: u16,
        /// Session affinity timeout, counted from the client's last new flow; 0 for no affinity.
        pub affinity: Seconds,
    } size 12, align 4
}

impl Vip {
    /// The port has its own backend set, instead of the VIP's default set.
    pub const OWN_BACKENDS: u16 = 1;
    /// Without backends, packets are dropped and not rejected.
    pub const DROPS_IF_EMPTY: u16 = 2;
    /// In the default entry: traffic to ports without an entry is routed as if the address were no VIP.
    pub const SHARED: u16 = 4;
    /// In the default entry: it is only for internal clients. The others reach the ports with an entry for `EXTERNAL`.
    pub const LISTS_PUBLISHED: u16 = 8;

    /// Whether a flag is set.
    #[inline(always)]
    pub const fn has(&self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    /// Creates an entry whose backends all use the port `target`, big-endian.
    pub const fn new(backends: u32, target: [u8; 2]) -> Self {
        Self { backends, target, flags: 0, affinity: Seconds(0) }
    }

    /// Creates an entry with its own backend set, in which each backend has its own port.
    pub const fn with_own_backends(backends: u32, affinity: Seconds) -> Self {
        Self { backends, target: [0; 2], flags: Self::OWN_BACKENDS, affinity }
    }
}

map_type! {
    /// The key of `BACKENDS`.
    pub struct BackendKey {
        /// The VIP, or the VIP port if that has its own backend set.
        pub vip: VipKey,
        /// Index of the backend, from 0.
        pub index: u32,
        pad: u32,
    } size 32, align 8
}

impl BackendKey {
    /// Creates the key of a backend.
    #[inline(always)]
    pub const fn new(of: VipKey, index: u32) -> Self {
        Self { vip: of, index, pad: 0 }
    }
}

map_type! {
    /// The value of `BACKENDS`.
    pub struct Backend {
        /// Its address.
        pub ip: Ip16,
        /// Its MAC address, or that of the next hop towards it.
        pub mac: MacAddr,
        /// Its port if it is in a per-port backend set, big-endian; else 0.
        pub port: [u8; 2],
    } size 24, align 8
}

impl Backend {
    /// Creates a backend for all ports of a VIP.
    pub const fn new(ip: Ip16, mac: MacAddr) -> Self {
        Self { ip, mac, port: [0; 2] }
    }
}

map_type! {
    /// The key of `SERVING`, which tells whether a flow or a client may keep its backend.
    pub struct ServingKey {
        /// As in `BackendKey`.
        pub vip: VipKey,
        /// The backend's address.
        pub ip: Ip16,
        /// As in `Backend`.
        pub port: [u8; 2],
        pad: [u8; 6],
    } size 48, align 8
}

impl ServingKey {
    /// Creates the key of a backend.
    #[inline(always)]
    pub const fn new(vip: VipKey, ip: Ip16, port: [u8; 2]) -> Self {
        Self { vip, ip, port, pad: [0; 6] }
    }
}

map_type! {
    /// The value of `SERVING`.
    pub struct Serving {
        /// 1 if the backend keeps its flows but gets no new ones.
        pub is_draining: u32,
    } size 4, align 4
}

map_type! {
    /// The key of `BACKEND_FLOWS`, which counts the flows from this node's containers assigned to each backend.
    pub struct BackendCounterKey {
        /// The VIP.
        pub vip: Ip16,
        /// The backend's address.
        pub backend: Ip16,
        /// VNI in host order.
        pub vni: u32,
        pad: u32,
    } size 40, align 8
}

impl BackendCounterKey {
    /// Creates the key of a VIP's backend.
    #[inline(always)]
    pub const fn new(vni: u32, vip: Ip16, backend: Ip16) -> Self {
        Self { vip, backend, vni, pad: 0 }
    }
}
