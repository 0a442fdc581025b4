//! The layout and capacity of each pinned map. The loader reuses a pinned map without checking it.

use std::{ops::RangeInclusive, path::Path};

use aya::maps::{MapInfo, MapType};
use overlay_common::{
    Counter, DropReason, Ip16,
    direct::{Deadline, DirectKey, MAX_DIRECT_PATHS},
    map::{
        self, Affinity, Backend, BackendCounterKey, BackendKey, Connection, ConnectionKey, ConntrackConfig,
        ConntrackUsage, DropKey, FdbKey, GroupKey, MAX_BACKENDS, MAX_ENDPOINTS, MAX_FRAGMENTED,
        MAX_LISTENERS, MAX_MEMBERS, MAX_NETS, MAX_PORTS, MAX_RATE_SLOTS, MAX_ROUTES, MAX_SERVING, MAX_SLOTS,
        MAX_VIPS, MAX_VTEPS, MemberKey, NeighKey, PORT_SLOTS, PortTracking, RouteKey, SNOOP_RING_BYTES,
        Serving, ServingKey, VipKey,
    },
    policy::{MAX_PEERS, MAX_RULE_COUNTERS, MAX_RULES, PeerKey, Rule, RuleKey},
    translation::{self, BulkFlow, FlowKey, HostKey, MAX_TRANSLATIONS, SourcePorts, Translation},
    vxlan,
};

use self::Capacity::{ByFlows, BySettings, Fixed};
use super::abi::NeighValue;

/// A pinned map: name, type, key size and value size in bytes, and capacity.
pub(super) struct Layout(pub(super) &'static str, MapType, usize, usize, pub(super) Capacity);

/// The maximum number of entries of a map. Even an empty hash map takes 16 bytes for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Capacity {
    /// It never changes.
    Fixed(u32),
    /// It follows the settings of the connection table.
    BySettings,
    /// It grows when a step of the agent fails with `DatapathError::Full`. For hash maps and arrays that only the agent
    /// writes.
    Grows { initial: u32, limit: u32 },
    /// It grows with the bulk flows, which the programs add. `TranslationMaps::copy` must copy them.
    ByFlows,
    /// It has room for `each` counters per entry of the map `of`. `CounterCopy` must copy them.
    Counters { of: &'static str, each: u32, limit: u32 },
}

const fn grows(initial: u32, limit: u32) -> Capacity {
    Capacity::Grows { initial, limit }
}

/// A counter for each reason and network. Spare ones count the drops without a network.
const DROP_COUNTERS: Capacity =
    Capacity::Counters { of: "NETS", each: DropReason::ALL.len() as u32 + 1, limit: MAX_NETS * 4 };
const FLOW_COUNTERS: Capacity = Capacity::Counters { of: "SERVING", each: 1, limit: MAX_BACKENDS };

/// A map with entries of the connection table.
const fn connections(name: &'static str, kind: MapType, capacity: Capacity) -> Layout {
    Layout(name, kind, size_of::<ConnectionKey>(), size_of::<Connection>(), capacity)
}

/// The maps of the ABI, except `META`, sorted by name.
pub(super) const LAYOUTS: &[Layout] = &[
    Layout("AFFINITY", MapType::LruHash, size_of::<ConnectionKey>(), size_of::<Affinity>(), BySettings),
    Layout(
        "BACKENDS",
        MapType::Hash,
        size_of::<BackendKey>(),
        size_of::<Backend>(),
        grows(4096, MAX_BACKENDS),
    ),
    Layout("BACKEND_FLOWS", MapType::PerCpuHash, size_of::<BackendCounterKey>(), 8, FLOW_COUNTERS),
    Layout("BULK_FLOWS", MapType::Hash, size_of::<FlowKey>(), size_of::<BulkFlow>(), ByFlows),
    Layout("BULK_PATHS", MapType::Hash, size_of::<Ip16>(), size_of::<translation::Path>(), Fixed(MAX_VTEPS)),
    Layout("BULK_PORTS", MapType::Array, 4, size_of::<SourcePorts>(), Fixed(1)),
    Layout("CONFIG", MapType::Array, 4, size_of::<map::NodeConfig>(), Fixed(1)),
    connections("CONNECTIONS", MapType::Hash, BySettings),
    Layout("COUNTERS", MapType::PerCpuArray, 4, 8, Fixed(Counter::ALL.len() as u32)),
    Layout("CT_CONFIG", MapType::Array, 4, size_of::<ConntrackConfig>(), Fixed(1)),
    connections("CT_LRU", MapType::LruHash, BySettings),
    connections("CT_LRU_EXTERNAL", MapType::LruHash, BySettings),
    Layout("CT_PORTS", MapType::Array, 4, size_of::<PortTracking>(), Fixed(PORT_SLOTS)),
    Layout("CT_SHARES", MapType::Array, 4, 8, Fixed(PORT_SLOTS)),
    Layout("CT_USAGE", MapType::Array, 4, size_of::<ConntrackUsage>(), Fixed(1)),
    Layout(
        "DIRECT_PATHS",
        MapType::Hash,
        size_of::<DirectKey>(),
        size_of::<Deadline>(),
        Fixed(MAX_DIRECT_PATHS),
    ),
    Layout("DROPS", MapType::PerCpuHash, size_of::<DropKey>(), 8, DROP_COUNTERS),
    Layout("EVENTS", MapType::RingBuf, 0, 0, Fixed(map::EVENT_RING_BYTES)),
    Layout("EVENTS_LOST", MapType::PerCpuArray, 4, 8, Fixed(1)),
    Layout("FDB", MapType::Hash, size_of::<FdbKey>(), size_of::<map::Fdb>(), grows(4096, MAX_ENDPOINTS)),
    Layout("FDB_V4", MapType::Array, 4, size_of::<map::Fdb>(), grows(1 << 17, MAX_SLOTS)),
    connections("FRAGMENTS", MapType::LruHash, Fixed(MAX_FRAGMENTED)),
    Layout(
        "MCAST_GROUPS",
        MapType::Hash,
        size_of::<GroupKey>(),
        size_of::<map::Fdb>(),
        grows(4096, MAX_LISTENERS),
    ),
    Layout("MCAST_RATES", MapType::Array, 4, 8, Fixed(MAX_RATE_SLOTS)),
    Layout("MCAST_SNOOPED", MapType::RingBuf, 0, 0, Fixed(SNOOP_RING_BYTES)),
    Layout(
        "MEMBERS",
        MapType::Hash,
        size_of::<MemberKey>(),
        size_of::<map::Member>(),
        grows(4096, MAX_MEMBERS),
    ),
    Layout(
        "MULTIPATH",
        MapType::Hash,
        size_of::<Ip16>(),
        size_of::<vxlan::Multipath>(),
        grows(256, MAX_VTEPS),
    ),
    Layout(
        "NEIGH",
        MapType::Hash,
        size_of::<NeighKey>(),
        size_of::<NeighValue>(),
        grows(4096, MAX_ENDPOINTS),
    ),
    Layout("NETS", MapType::Hash, 4, size_of::<map::Net>(), grows(256, MAX_NETS)),
    Layout("PEERS", MapType::LpmTrie, 4 + size_of::<PeerKey>(), 4, Fixed(MAX_PEERS)),
    Layout("PORTS", MapType::Hash, 4, size_of::<map::Port>(), Fixed(MAX_PORTS)),
    // The key of a trie starts with the prefix length.
    Layout(
        "PUBLISHED",
        MapType::LpmTrie,
        4 + size_of::<map::PublishedKey>(),
        size_of::<map::Published>(),
        Fixed(map::MAX_PUBLISHED),
    ),
    Layout("ROUTES", MapType::LpmTrie, 4 + size_of::<RouteKey>(), size_of::<map::Route>(), Fixed(MAX_ROUTES)),
    Layout("RULES", MapType::Hash, size_of::<RuleKey>(), size_of::<Rule>(), grows(4096, MAX_RULES)),
    Layout("RULE_HITS", MapType::PerCpuHash, 8, 8, Fixed(MAX_RULE_COUNTERS)),
    Layout("SERVING", MapType::Hash, size_of::<ServingKey>(), size_of::<Serving>(), grows(4096, MAX_SERVING)),
    Layout("TRANSLATIONS", MapType::Hash, size_of::<HostKey>(), size_of::<Translation>(), ByFlows),
    Layout("VIPS", MapType::Hash, size_of::<VipKey>(), size_of::<map::Vip>(), grows(1024, MAX_VIPS)),
    Layout("VTEPS", MapType::Array, 4, size_of::<vxlan::Vtep>(), grows(256, MAX_VTEPS)),
];

/// Pinned maps outside the ABI. They hold counts that the sweep restores, so a set may lack them, and 0.4.0 may ignore them.
pub(super) const AUXILIARY: &[Layout] = &[
    Layout("CT_COUNTS", MapType::PerCpuArray, 4, size_of::<map::ConntrackCounts>(), Fixed(1)),
    Layout("CT_PENDING", MapType::Array, 4, 8, Fixed(map::PENDING_SLOTS)),
];

/// Every pinned map except `META`.
pub(super) fn pinned() -> impl Iterator<Item = &'static Layout> {
    LAYOUTS.iter().chain(AUXILIARY)
}

/// `BPF_F_MMAPABLE`.
const MMAPABLE: u32 = 1 << 10;

/// How a pin compares with the map that this version expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// It matches. Contains the map ID.
    Same(u32),
    /// There is no pin.
    Absent,
    /// It has the same type but a capacity beyond the limit, which is given.
    Larger(u32),
    /// It is something else.
    Other,
}

impl Layout {
    /// Whether a set of this ABI has the map.
    pub(super) fn is_in(&self, abi: u32) -> bool {
        match self.0 {
            "FDB_V4" => abi >= 4,
            "VIPS" => abi >= 8,
            "ROUTES" => abi >= 9,
            "MULTIPATH" => abi >= 14,
            "PEERS" | "RULES" | "RULE_HITS" | "DIRECT_PATHS" | "PUBLISHED" => abi >= 15,
            "EVENTS" | "EVENTS_LOST" => abi >= 16,
            "CT_SHARES" => abi >= 18,
            "BULK_FLOWS" | "BULK_PATHS" | "BULK_PORTS" | "TRANSLATIONS" => abi >= 19,
            "CONFIG" | "COUNTERS" | "DROPS" | "FDB" | "MEMBERS" | "NEIGH" | "NETS" | "PORTS" | "VTEPS" => {
                true
            }
            _ => abi >= 13,
        }
    }

    /// The capacities that the map can have.
    pub(super) const fn capacities(&self) -> RangeInclusive<u32> {
        match self.4 {
            Fixed(capacity) => capacity..=capacity,
            ByFlows => MAX_TRANSLATIONS..=u32::MAX,
            BySettings => 1..=u32::MAX,
            Capacity::Grows { initial, limit } => initial..=limit,
            Capacity::Counters { limit, .. } => 1..=limit,
        }
    }

    /// Compares the pin in `maps` with this layout.
    pub(super) fn fit(&self, maps: &Path) -> Fit {
        let (&Self(name, kind, key, value, _), capacities) = (self, self.capacities());
        let pin = maps.join(name);
        // Not `exists`, which follows dangling symlinks.
        if pin.symlink_metadata().is_err() {
            return Fit::Absent;
        }
        let Ok(found) = MapInfo::from_pin(pin) else { return Fit::Other };
        if name == "FDB_V4" && found.map_flags() & MMAPABLE == 0 {
            return Fit::Other;
        }
        let sizes = (found.key_size() as usize, found.value_size() as usize);
        if found.map_type().is_ok_and(|found| found == kind) && sizes.0 == key {
            match found.max_entries() {
                // Replacing a map that has more counters than this version loses no capacity.
                larger if larger > *capacities.end() && name != "COUNTERS" => return Fit::Larger(larger),
                same if capacities.contains(&same) && sizes.1 == value => return Fit::Same(found.id()),
                _ => {}
            }
        }
        Fit::Other
    }
}
