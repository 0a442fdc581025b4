//! Names of earlier releases, for the programs that were written against them.
//!
//! Each module here is re-exported by the module of the same name, and `root` by the crate.

use crate::{
    Ip16, MacAddr,
    fast_path::MacPair,
    icmp::Error,
    map::{Fdb, GroupKey, Port, RouteKey},
    probe::Probe,
    tcp::Stray,
    vxlan::Encapsulated,
};

#[doc(hidden)]
pub(crate) mod root {
    #[deprecated = "use `reply`"]
    pub mod answer {
        pub use crate::icmp::AddrPair as Ends;
        pub use crate::reply::{HEADERS_V4, HEADERS_V6, headers_v4, headers_v6};
    }

    #[deprecated = "use `fast_path`"]
    pub mod plain {
        pub use crate::fast_path::{FrameV4, FrameV6, MacPair as Stations, Tunnel, TunnelV4, TunnelV6};
    }

    #[deprecated = "use `XdpMeta`"]
    pub type Handed = crate::XdpMeta;
}

#[doc(hidden)]
pub(crate) mod translation {
    use crate::map::map_type;

    map_type! {
        /// Unused: the agent measures the rates.
        pub struct Sample {
            reserved: [u64; 2],
        } size 16, align 8
    }

    map_type! {
        /// See `Sample`.
        pub struct Baseline {
            reserved: [u32; 2],
        } size 8, align 4
    }
}

#[doc(hidden)]
pub(crate) mod entropy {
    #[deprecated = "use `mac_pair`"]
    pub use crate::entropy::mac_pair as stations;
    #[deprecated = "use `pick_index`"]
    pub use crate::entropy::pick_index as one_of;
}

#[doc(hidden)]
pub(crate) mod fragment {
    #[deprecated = "use `is_fragment_v4`"]
    pub use crate::fragment::is_fragment_v4 as is_part_v4;
}

#[doc(hidden)]
pub(crate) mod hop {
    #[deprecated = "use `decrement_ttl`"]
    pub use crate::hop::decrement_ttl as lower_ttl;
}

#[doc(hidden)]
pub(crate) mod icmp {
    #[deprecated = "use `AddrPair`"]
    pub type Ends<A> = crate::icmp::AddrPair<A>;
    #[deprecated = "use `QUOTE_OFFSET_V4`"]
    pub const BEFORE_V4: usize = crate::icmp::QUOTE_OFFSET_V4;
    #[deprecated = "use `QUOTE_OFFSET_V6`"]
    pub const BEFORE_V6: usize = crate::icmp::QUOTE_OFFSET_V6;
    #[deprecated = "use `MIN_MTU_V4`"]
    pub const LEAST_MTU_V4: u16 = crate::icmp::MIN_MTU_V4;
    #[deprecated = "use `MIN_MTU_V6`"]
    pub const LEAST_MTU_V6: u16 = crate::icmp::MIN_MTU_V6;
    #[deprecated = "use `SHORT_QUOTE_V4`"]
    pub const REFUSED_V4: usize = crate::icmp::SHORT_QUOTE_V4;
    #[deprecated = "use `SHORT_QUOTE_V6`"]
    pub const REFUSED_V6: usize = crate::icmp::SHORT_QUOTE_V6;
}

#[doc(hidden)]
pub(crate) mod map {
    #[deprecated = "use `pod_mac`"]
    pub use crate::map::pod_mac as block_mac;
    #[deprecated = "use `port_rate_slot`"]
    pub use crate::map::port_rate_slot as copying_port;
    #[deprecated = "use `snoop_rate_slot`"]
    pub use crate::map::snoop_rate_slot as copying_messages;
    #[deprecated = "use `vtep_rate_slot`"]
    pub use crate::map::vtep_rate_slot as copying_vtep;
    #[deprecated = "use `SNOOP_RING_BYTES`"]
    pub const HEARD_BYTES: u32 = crate::map::SNOOP_RING_BYTES;
    #[deprecated = "use `SnoopHeader`"]
    pub type Heard = crate::map::SnoopHeader;
    #[deprecated = "use `MAX_RATE_SLOTS`"]
    pub const MAX_COPYING: u32 = crate::map::MAX_RATE_SLOTS;

    #[deprecated = "use `rate_limit`"]
    pub mod pace {
        pub use crate::map::rate_limit::{
            BURST as AHEAD, MESSAGE, TO_ALL, TO_LISTENER, after, allows, messages,
        };
    }

    #[deprecated = "use `MAX_BACKENDS`"]
    pub const MAX_TASKS: u32 = crate::map::MAX_BACKENDS;
    #[deprecated = "use `BackendCounterKey`"]
    pub type TakenKey = crate::map::BackendCounterKey;
    #[deprecated = "use `Backend`"]
    pub type Task = crate::map::Backend;
    #[deprecated = "use `BackendKey`"]
    pub type TaskKey = crate::map::BackendKey;
}

#[doc(hidden)]
pub(crate) mod mark {
    #[deprecated = "use `parse_copy`"]
    pub use crate::mark::parse_copy as copied;
    #[deprecated = "use `parse_encap`"]
    pub use crate::mark::parse_encap as sent;
    #[deprecated = "use `VtepMark`"]
    pub type Sent = crate::mark::VtepMark;
}

#[doc(hidden)]
pub(crate) mod probe {
    #[deprecated = "use `outer_v4`"]
    pub use crate::probe::outer_v4 as around_v4;
    #[deprecated = "use `outer_v6`"]
    pub use crate::probe::outer_v6 as around_v6;
}

#[doc(hidden)]
pub(crate) mod tcp {
    #[deprecated = "use `is_syn`"]
    pub use crate::tcp::is_syn as begins;
}

#[doc(hidden)]
pub(crate) mod vxlan {
    #[deprecated = "use `is_ipv4_checksum_valid`"]
    pub use crate::vxlan::is_ipv4_checksum_valid as ipv4_checksum_holds;
    #[deprecated = "use `Encapsulated`"]
    pub type Wrapped<const OUTER: usize> = crate::vxlan::Encapsulated<OUTER>;
}

#[doc(hidden)]
#[expect(non_snake_case, non_upper_case_globals, reason = "formerly variants")]
impl Error {
    #[deprecated = "use `NO_PORT`"]
    pub const NoPort: Self = Self::NO_PORT;
    #[deprecated = "use `NO_HOST`"]
    pub const NoHost: Self = Self::NO_HOST;
    #[deprecated = "use `NO_ROUTE`"]
    pub const NoRoute: Self = Self::NO_ROUTE;
    #[deprecated = "use `TIME_EXCEEDED`"]
    pub const TimeExceeded: Self = Self::TIME_EXCEEDED;
    #[deprecated = "use `too_big`"]
    pub const fn TooBig(mtu: u16) -> Self {
        Self::too_big(mtu)
    }
}

#[doc(hidden)]
impl Fdb {
    #[deprecated = "use `with_delivery`"]
    #[must_use]
    pub const fn by(self, delivery: u8) -> Self {
        self.with_delivery(delivery)
    }
    #[deprecated = "use `is_fast_path_remote`"]
    pub const fn is_plain_remote(self) -> bool {
        self.is_fast_path_remote()
    }
}

#[doc(hidden)]
impl GroupKey {
    #[deprecated = "use `UNKNOWN_NEIGH`"]
    pub const ASKED: Ip16 = Self::UNKNOWN_NEIGH;
}

#[doc(hidden)]
impl RouteKey {
    #[deprecated = "use `HOST_PREFIX`"]
    pub const WHOLE: u32 = Self::HOST_PREFIX;
}

#[doc(hidden)]
impl Port {
    #[deprecated = "use `INGRESS`"]
    pub const GUESTS: u32 = Self::INGRESS;
    #[deprecated = "use `EGRESS`"]
    pub const WAY_OUT: u32 = Self::EGRESS;
}

#[doc(hidden)]
impl MacPair {
    #[deprecated = "use `has_unicast_src`"]
    pub const fn is_from_one(self) -> bool {
        self.has_unicast_src()
    }
}

#[doc(hidden)]
impl Probe {
    #[deprecated = "use `is_request`"]
    pub fn asks(&self) -> Option<bool> {
        self.is_request()
    }
    #[deprecated = "use `make_reply`"]
    pub const fn turn(&mut self) {
        self.make_reply();
    }
    #[deprecated = "use `reply`"]
    #[must_use]
    pub const fn answer(self) -> Self {
        self.reply()
    }
    #[deprecated = "use `parse_reply`"]
    pub fn read_answer(bytes: &[u8]) -> Option<Self> {
        Self::parse_reply(bytes)
    }
}

#[doc(hidden)]
impl Stray {
    #[deprecated = "use `reset`"]
    pub const fn refusal(&self, addresses: u32) -> [u32; 5] {
        self.reset(addresses)
    }
}

#[doc(hidden)]
impl<const OUTER: usize> Encapsulated<OUTER> {
    #[deprecated = "use `copy_eth_to_inner`"]
    pub fn put_behind(&mut self) {
        self.copy_eth_to_inner();
    }
    #[deprecated = "use `copy_eth_to_front`"]
    pub fn put_before(&mut self) {
        self.copy_eth_to_front();
    }
}

#[doc(hidden)]
impl Ip16 {
    #[deprecated = "use `from_halves`"]
    pub const fn of_halves(first: u64, second: u64) -> Self {
        Self::from_halves(first, second)
    }
}

#[doc(hidden)]
impl MacAddr {
    #[deprecated = "use `from_word`"]
    pub const fn of_word(word: u64) -> Self {
        Self::from_word(word)
    }
    #[deprecated = "use `from_mapped_ipv4`"]
    pub const fn of_ipv4(ip: Ip16) -> Option<Self> {
        Self::from_mapped_ipv4(ip)
    }
    #[deprecated = "use `from_link_local`"]
    pub const fn of_link_local(ip: Ip16) -> Option<Self> {
        Self::from_link_local(ip)
    }
}

#[doc(hidden)]
impl crate::vxlan::Vtep {
    #[deprecated = "use `via.ip()`"]
    pub const fn next_hop(&self) -> Ip16 {
        self.via.ip()
    }
    #[deprecated = "use `via.ip()`"]
    pub const fn next_hop_v4(&self) -> [u8; 4] {
        let [.., a, b, c, d] = self.via.ip().octets();
        [a, b, c, d]
    }
}
