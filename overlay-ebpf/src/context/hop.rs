//! Where the current packet comes from, and where it goes.

use overlay_common::{
    MacAddr,
    header::Eth,
    map::{Fdb, Port, Slice},
};

use crate::{helpers::zero, maps::Network};

/// The network of the port that a packet came from.
#[repr(C)]
pub(crate) struct Source {
    /// VNI in host order.
    pub(crate) vni: u32,
    /// The flags of the port.
    pub(crate) flags: u32,
    slice: Slice,
}

impl Source {
    #[inline(always)]
    pub(crate) const fn of(port: &Port) -> Self {
        Self { vni: port.vni(), flags: port.flags, slice: port.slice }
    }

    #[inline(always)]
    pub(crate) const fn network(&self) -> Network<'_> {
        Network { vni: self.vni, slice: &self.slice }
    }
}

/// Where a packet goes, and how its Ethernet header changes for that.
#[repr(C)]
pub(crate) struct Hop {
    /// The destination.
    pub(crate) fdb: Fdb,
    /// The new destination and source MAC addresses, as `MacAddr::word`; 0 leaves one unchanged.
    pub(crate) dst: u64,
    pub(crate) src: u64,
    /// The destination's network; VNI in host order.
    pub(crate) vni: u32,
    /// The path MTU, if the packet exceeds it.
    pub(crate) mtu: u16,
    /// Whether the gateway forwards the packet.
    pub(crate) is_routed: bool,
}

impl Hop {
    /// A hop that leaves the packet unchanged.
    #[inline(always)]
    pub(crate) fn to(vni: u32, fdb: Fdb) -> Self {
        Self { fdb, dst: zero(), src: zero(), vni, mtu: 0, is_routed: false }
    }

    /// Keeps the local endpoint's port from tracking a packet whose connection needs no return path there.
    #[inline(always)]
    pub(crate) const fn skip_tracking(&mut self) {
        self.fdb = Fdb::local(self.fdb.to()).with_policy(self.fdb.has_policy());
    }

    /// Rewrites the MAC addresses.
    #[inline(always)]
    pub(crate) const fn write_macs(&self, eth: &mut Eth) {
        if self.dst != 0 {
            eth.dst = MacAddr::from_word(self.dst);
        }
        if self.src != 0 {
            eth.src = MacAddr::from_word(self.src);
        }
    }
}
