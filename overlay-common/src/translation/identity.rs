//! What identifies a host connection, and the frames that it carries.

use crate::{Ip16, map::map_type};

map_type! {
    /// The key of `TRANSLATIONS`: a host connection, as this node sends it.
    pub struct HostKey {
        /// The other node's VTEP address.
        pub peer: Ip16,
        /// As in `FlowKey`.
        pub ports: u32,
        pad: u32,
    } size 24, align 8
}

impl HostKey {
    /// The key of the connection with these ports.
    #[inline(always)]
    pub const fn new(peer: Ip16, ports: u32) -> Self {
        Self { peer, ports, pad: 0 }
    }
}

map_type! {
    /// What a translated segment does not carry of its frame, besides the addresses and ports.
    pub struct Frame {
        /// The destination, as `MacAddr::word`.
        pub dst: u64,
        /// The source, likewise.
        pub src: u64,
        /// VNI in host order.
        pub vni: u32,
        /// The TTL or hop limit in the lowest byte, and in the upper half IPv4's flags.
        pub hop: u32,
    } size 24, align 8
}
