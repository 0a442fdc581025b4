//! The expected layout of each pinned map. The loader reuses a pinned map without checking it.

use std::path::Path;

use aya::maps::{MapInfo, MapType};
use overlay_common::{
    Counter, Ip16,
    map::{
        self, Affinity, Backend, BackendCounterKey, BackendKey, Connection, ConnectionKey, ConntrackConfig,
        ConntrackUsage, DropKey, FdbKey, GroupKey, MAX_BACKENDS, MAX_ENDPOINTS, MAX_FRAGMENTED,
        MAX_LISTENERS, MAX_MEMBERS, MAX_NETS, MAX_PORTS, MAX_RATE_SLOTS, MAX_ROUTES, MAX_SERVING, MAX_SLOTS,
        MAX_VIPS, MAX_VTEPS, MemberKey, Neigh, NeighKey, PORT_SLOTS, PortTracking, RouteKey,
        SNOOP_RING_BYTES, Serving, ServingKey, VipKey,
    },
    vxlan,
};

/// A pinned map: name, type, key size and value size in bytes, and maximum number of entries.
pub(super) struct Layout(pub(super) &'static str, MapType, usize, usize, pub(super) u32);

/// In place of a capacity: it follows the settings of the connection table.
const BY_SETTINGS: u32 = 0;

/// A map with entries of the connection table.
const fn connections(name: &'static str, kind: MapType, capacity: u32) -> Layout {
    Layout(name, kind, size_of::<ConnectionKey>(), size_of::<Connection>(), capacity)
}

/// Every pinned map except `META`, sorted by name.
pub(super) const LAYOUTS: [Layout; 27] = [
    Layout("AFFINITY", MapType::LruHash, size_of::<ConnectionKey>(), size_of::<Affinity>(), BY_SETTINGS),
    Layout("BACKENDS", MapType::Hash, size_of::<BackendKey>(), size_of::<Backend>(), MAX_BACKENDS),
    Layout("BACKEND_FLOWS", MapType::PerCpuHash, size_of::<BackendCounterKey>(), 8, MAX_BACKENDS),
    Layout("CONFIG", MapType::Array, 4, size_of::<map::NodeConfig>(), 1),
    connections("CONNECTIONS", MapType::Hash, BY_SETTINGS),
    Layout("COUNTERS", MapType::PerCpuArray, 4, 8, Counter::ALL.len() as u32),
    Layout("CT_CONFIG", MapType::Array, 4, size_of::<ConntrackConfig>(), 1),
    connections("CT_LRU", MapType::LruHash, BY_SETTINGS),
    connections("CT_LRU_EXTERNAL", MapType::LruHash, BY_SETTINGS),
    Layout("CT_PORTS", MapType::Array, 4, size_of::<PortTracking>(), PORT_SLOTS),
    Layout("CT_USAGE", MapType::Array, 4, size_of::<ConntrackUsage>(), 1),
    Layout("DROPS", MapType::PerCpuHash, size_of::<DropKey>(), 8, MAX_NETS * 4),
    Layout("FDB", MapType::Hash, size_of::<FdbKey>(), size_of::<map::Fdb>(), MAX_ENDPOINTS),
    Layout("FDB_V4", MapType::Array, 4, size_of::<map::Fdb>(), MAX_SLOTS),
    connections("FRAGMENTS", MapType::LruHash, MAX_FRAGMENTED),
    Layout("MCAST_GROUPS", MapType::Hash, size_of::<GroupKey>(), size_of::<map::Fdb>(), MAX_LISTENERS),
    Layout("MCAST_RATES", MapType::Array, 4, 8, MAX_RATE_SLOTS),
    Layout("MCAST_SNOOPED", MapType::RingBuf, 0, 0, SNOOP_RING_BYTES),
    Layout("MEMBERS", MapType::Hash, size_of::<MemberKey>(), size_of::<map::Member>(), MAX_MEMBERS),
    Layout("MULTIPATH", MapType::Hash, size_of::<Ip16>(), size_of::<vxlan::Multipath>(), MAX_VTEPS),
    Layout("NEIGH", MapType::Hash, size_of::<NeighKey>(), size_of::<Neigh>(), MAX_ENDPOINTS),
    Layout("NETS", MapType::Hash, 4, size_of::<map::Net>(), MAX_NETS),
    Layout("PORTS", MapType::Hash, 4, size_of::<map::Port>(), MAX_PORTS),
    // The key starts with the prefix length.
    Layout("ROUTES", MapType::LpmTrie, 4 + size_of::<RouteKey>(), size_of::<map::Route>(), MAX_ROUTES),
    Layout("SERVING", MapType::Hash, size_of::<ServingKey>(), size_of::<Serving>(), MAX_SERVING),
    Layout("VIPS", MapType::Hash, size_of::<VipKey>(), size_of::<map::Vip>(), MAX_VIPS),
    Layout("VTEPS", MapType::Array, 4, size_of::<vxlan::Vtep>(), MAX_VTEPS),
];

/// `BPF_F_MMAPABLE`.
const MMAPABLE: u32 = 1 << 10;

/// How a pin compares with the map that this version expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// It matches. Contains the map ID.
    Same(u32),
    /// There is no pin.
    Absent,
    /// It has the same type but a larger capacity, which is given.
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
            "CONFIG" | "COUNTERS" | "DROPS" | "FDB" | "MEMBERS" | "NEIGH" | "NETS" | "PORTS" | "VTEPS" => {
                true
            }
            _ => abi >= 13,
        }
    }

    /// Compares the pin in `maps` with this layout.
    pub(super) fn fit(&self, maps: &Path) -> Fit {
        self.fit_pin(&maps.join(self.0))
    }

    /// Compares a pin with this layout.
    pub(super) fn fit_pin(&self, pin: &Path) -> Fit {
        let &Self(name, kind, key, value, entries) = self;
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
                _ if entries == BY_SETTINGS && sizes.1 == value => return Fit::Same(found.id()),
                _ if entries == BY_SETTINGS => {}
                // Replacing a map that has more counters than this version loses no capacity.
                larger if larger > entries && name != "COUNTERS" => return Fit::Larger(larger),
                same if same == entries && sizes.1 == value => return Fit::Same(found.id()),
                _ => {}
            }
        }
        Fit::Other
    }
}
