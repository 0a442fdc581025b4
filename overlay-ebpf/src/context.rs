//! What the stages know about the current packet. It is in a per-CPU map, because the stack has only 512 bytes.

use overlay_common::{
    Ip16, MacAddr,
    header::Eth,
    map::{Fdb, Port, Slice},
};

use crate::{
    conntrack::Tracking,
    fib,
    inner::Flow,
    maps::{EventRecord, Network},
    outer::Outer,
    policy::Query,
    service::Selection,
};

/// The state of one packet. Nothing in it outlives the packet, and nothing is reset before the next one.
#[repr(C)]
pub(crate) struct Context {
    /// The inner headers of a packet from an endpoint, before any translation.
    pub(crate) flow: Flow,
    /// The sender's network.
    pub(crate) source: Source,
    /// The forwarding decision.
    pub(crate) hop: Hop,
    /// The outer headers of a packet from the underlay.
    pub(crate) outer: Outer,
    pub(crate) tracking: Tracking,
    pub(crate) selection: Selection,
    pub(crate) query: Query,
    /// The group whose listeners get a multicast frame.
    pub(crate) group: Ip16,
    /// The underlay route of a packet that XDP transmits.
    pub(crate) next_hop: fib::Route,
    pub(crate) event: EventRecord,
}

/// The network of the port that a packet came from.
#[repr(C)]
pub(crate) struct Source {
    /// VNI in host order.
    pub(crate) vni: u32,
    slice: Slice,
}

impl Source {
    #[inline(always)]
    pub(crate) const fn of(port: &Port) -> Self {
        Self { vni: port.vni(), slice: port.slice }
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
    pub(crate) const fn to(vni: u32, fdb: Fdb) -> Self {
        Self { fdb, dst: 0, src: 0, vni, mtu: 0, is_routed: false }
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
