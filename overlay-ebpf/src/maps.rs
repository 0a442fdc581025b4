//! The BPF maps and their accessors.

mod connections;
mod direct;
mod events;
mod multicast;
mod policy;
mod published;
mod services;

use aya_ebpf::{
    macros::map,
    maps::{Array, HashMap, LpmTrie, PerCpuArray, PerCpuHashMap, lpm_trie::Key},
};
use overlay_common::{
    Counter, DropReason, Ip16, MacAddr,
    header::Eth,
    map::{
        DropKey, Fdb, FdbKey, MAX_ENDPOINTS, MAX_MEMBERS, MAX_NETS, MAX_PORTS, MAX_ROUTES, MAX_SLOTS,
        MAX_VTEPS, Member, MemberKey, Neigh, NeighKey, Net, NodeConfig, Port, Route, RouteKey, Slice,
    },
    vxlan::{Multipath, Vtep},
};

pub(crate) use self::{
    connections::{
        Added, Slot, Stored, conntrack_config, fragment, port_tracking, reached_limit, refuse, seconds,
        set_fragment, track_port,
    },
    direct::{is_direct_net, is_direct_path},
    events::{EventRecord, admit_event, count_lost_event, submit_event},
    multicast::{charge_rate, copies, has_multicast, is_within_rate, listener, message, submit},
    policy::{count_hit, is_peer, rule},
    published::published,
    services::{affinity, backend, count_flow, serving, set_affinity, vip},
};
use crate::context::Context;

/// `BPF_F_NO_PREALLOC`: memory grows with the entries.
const NO_PREALLOC: u32 = 1;
/// `BPF_F_MMAPABLE`: the agent updates a slot with a single word store.
const MMAPABLE: u32 = 1 << 10;
/// `BPF_NOEXIST`.
const NOEXIST: u64 = 1;
/// The capacity of a map that the agent sizes when it creates it.
const SIZED_BY_AGENT: u32 = 1 << 12;
/// Capacity of `DROPS`: a few reasons per network.
const MAX_DROPS: u32 = MAX_NETS * 4;

#[map]
static CONFIG: Array<NodeConfig> = Array::with_max_entries(1, 0);
#[map]
static PORTS: HashMap<u32, Port> = HashMap::with_max_entries(MAX_PORTS, NO_PREALLOC);
#[map]
static FDB: HashMap<FdbKey, Fdb> = HashMap::with_max_entries(MAX_ENDPOINTS, NO_PREALLOC);
#[map]
static FDB_V4: Array<Fdb> = Array::with_max_entries(MAX_SLOTS, MMAPABLE);
#[map]
static NEIGH: HashMap<NeighKey, Neigh> = HashMap::with_max_entries(MAX_ENDPOINTS, NO_PREALLOC);
#[map]
static VTEPS: Array<Vtep> = Array::with_max_entries(MAX_VTEPS, 0);
#[map]
static MULTIPATH: HashMap<Ip16, Multipath> = HashMap::with_max_entries(MAX_VTEPS, NO_PREALLOC);
#[map]
static MEMBERS: HashMap<MemberKey, Member> = HashMap::with_max_entries(MAX_MEMBERS, NO_PREALLOC);
#[map]
static NETS: HashMap<u32, Net> = HashMap::with_max_entries(MAX_NETS, NO_PREALLOC);
#[map]
static ROUTES: LpmTrie<RouteKey, Route> = LpmTrie::with_max_entries(MAX_ROUTES, 0);
#[map]
static COUNTERS: PerCpuArray<u64> = PerCpuArray::with_max_entries(Counter::ALL.len() as u32, 0);
#[map]
static DROPS: PerCpuHashMap<DropKey, u64> = PerCpuHashMap::with_max_entries(MAX_DROPS, NO_PREALLOC);
/// Not pinned: nothing in it outlives a packet.
#[map]
static CONTEXT: PerCpuArray<Context> = PerCpuArray::with_max_entries(1, 0);

/// The context of the packet on this CPU. It must not be held across a call of a stage.
#[inline(always)]
pub(crate) fn context() -> Result<&'static mut Context, DropReason> {
    let context = CONTEXT.get_ptr_mut(0).ok_or(DropReason::KernelRefused)?;
    // SAFETY: the element is per-CPU, and TC and XDP programs do not preempt each other on a CPU. It starts as zeros, which
    // are valid for its fields, and only these programs write it.
    Ok(unsafe { &mut *context })
}

/// This node's configuration. Until the agent writes it, the UDP port is 0 and no packet matches.
#[inline(always)]
pub(crate) fn config() -> Result<&'static NodeConfig, DropReason> {
    CONFIG.get(0).ok_or(DropReason::NoPort)
}

/// The port whose host side has this interface index.
#[inline(always)]
pub(crate) fn port(ifindex: u32) -> Result<&'static Port, DropReason> {
    // SAFETY: the memory of an element stays that of some element of the same map until the program ends, and every
    // bit pattern is valid. A deleted element may be reused at once (`bpf_mem_alloc`, Linux 6.1), so the agent waits for
    // running programs before an entry of another network may take its place (`grace::Freed`).
    unsafe { PORTS.get(ifindex) }.ok_or(DropReason::NoPort)
}

/// The network fields that lookups need. Port and member entries both embed them, which saves a lookup.
#[derive(Clone, Copy)]
pub(crate) struct Network<'a> {
    /// VNI in host order.
    pub(crate) vni: u32,
    /// The network's slice of `FDB_V4`.
    pub(crate) slice: &'a Slice,
}

impl<'a> Network<'a> {
    /// The network of a port.
    #[inline(always)]
    pub(crate) const fn of(port: &'a Port) -> Self {
        Self { vni: port.vni(), slice: &port.slice }
    }

    /// The destination network of a route.
    #[inline(always)]
    pub(crate) const fn of_route(route: &'a Route) -> Self {
        Self { vni: route.vni, slice: &route.slice }
    }
}

/// Looks up the FDB entry of a MAC address.
#[inline(always)]
pub(crate) fn fdb(network: Network<'_>, mac: MacAddr) -> Result<Fdb, DropReason> {
    fdb_of_word(network, mac.word())
}

/// Like `fdb`, for a `MacAddr::word`.
#[inline(always)]
pub(crate) fn fdb_of_word(network: Network<'_>, mac: u64) -> Result<Fdb, DropReason> {
    Fdb::from_word(fdb_word(network, mac)).ok_or(DropReason::UnknownMac)
}

/// The word of an FDB entry; 0 if there is none. A `Result` would leave it undefined on a miss, and the compiler may
/// compute with it regardless, which the verifier rejects.
#[inline(always)]
fn fdb_word(network: Network<'_>, mac: u64) -> u64 {
    if let Some(slot) = network.slice.slot_of_word(mac)
        && let Some(fdb) = slot_of(slot)
    {
        return fdb.word();
    }
    // SAFETY: as in `port`.
    unsafe { FDB.get(FdbKey::new(network.vni, MacAddr::from_word(mac))) }.map_or(0, |fdb| fdb.word())
}

/// Reads a slot of `FDB_V4`; `None` if it is empty.
#[inline(always)]
fn slot_of(slot: u32) -> Option<Fdb> {
    let entry: *const u64 = FDB_V4.get_ptr(slot)?.cast();
    // SAFETY: the pointer is to an aligned slot that is never freed. The agent may overwrite it concurrently; a single
    // volatile load sees either the old or the new value.
    Fdb::from_word(unsafe { entry.read_volatile() })
}

/// The result of a neighbour lookup.
///
/// Aligned, because a bare `MacAddr` sits at an odd offset in a `Result`, and the verifier rejects the misaligned stack
/// copies.
#[repr(align(8))]
pub(crate) struct Found(pub(crate) MacAddr);

/// Resolves an IP address to its endpoint's MAC address.
///
/// Most MAC addresses can be derived from the IP address. An FDB flag then confirms the pair, and `NEIGH` needs no
/// entry.
#[inline(always)]
pub(crate) fn neigh(network: Network<'_>, ip: Ip16) -> Result<Found, DropReason> {
    let derived = match MacAddr::from_mapped_ipv4(ip) {
        Some(mac) => Some((mac, Fdb::HAS_IPV4)),
        None => MacAddr::from_link_local(ip).map(|mac| (mac, Fdb::HAS_LINK_LOCAL)),
    };
    if let Some((mac, flag)) = derived
        && fdb(network, mac).is_ok_and(|fdb| fdb.flags() & flag != 0)
    {
        return Ok(Found(mac));
    }
    // SAFETY: as in `port`.
    let neigh = unsafe { NEIGH.get(NeighKey::new(network.vni, ip)) };
    neigh.map(|neigh| Found(neigh.mac)).ok_or(DropReason::UnknownNeigh)
}

/// Resolves an IP address to its endpoint's `MacAddr::word` and FDB entry, usually with one lookup.
#[inline(always)]
pub(crate) fn endpoint(network: Network<'_>, ip: Ip16) -> Option<(u64, Fdb)> {
    if let Some(mac) = MacAddr::from_mapped_ipv4(ip)
        && let Some(fdb) = network.slice.slot(mac).and_then(slot_of)
        && fdb.flags() & Fdb::HAS_IPV4 != 0
    {
        return Some((mac.word(), fdb));
    }
    let mac = neigh(network, ip).ok()?.0.word();
    Some((mac, fdb_of_word(network, mac).ok()?))
}

/// The VTEP entry at an index.
#[inline(always)]
pub(crate) fn vtep(index: u32) -> Result<&'static Vtep, DropReason> {
    VTEPS.get(index).ok_or(DropReason::NoRoute)
}

/// The next hops of a VTEP that has the flag `Vtep::MULTIPATH`.
#[inline(always)]
pub(crate) fn multipath(vtep: &Vtep) -> Option<&'static Multipath> {
    // The key is passed in place, which takes no stack.
    let key = &vtep.addr;
    // SAFETY: as in `port`. A reused element sends one frame to another of the host's next hops.
    unsafe { MULTIPATH.get(key) }
}

/// Whether a frame with this VNI belongs to a vxlan device of the host, and not to our network with the same VNI.
#[inline(always)]
pub(crate) fn is_foreign_frame(vni: u32, net: &Net, eth: &Eth) -> bool {
    let network = Network { vni, slice: &net.slice };
    net.flags & Net::SHARED_VNI != 0
        && fdb_word(network, eth.src.word()) == 0
        && fdb_word(network, eth.dst.word()) == 0
}

/// Looks up a VTEP's membership of a network. The extra lookups that determine the drop reason run only on a miss.
#[inline(always)]
pub(crate) fn member(vni: u32, vtep: Ip16) -> Result<&'static Member, DropReason> {
    if let Some(member) = membership(vni, vtep) {
        return Ok(member);
    }
    // SAFETY: as in `port`.
    if unsafe { MEMBERS.get(MemberKey::new(0, vtep)) }.is_none() {
        return Err(DropReason::UnknownVtep);
    }
    Err(if is_net(vni) { DropReason::VtepNotInVni } else { DropReason::UnknownVni })
}

/// A VTEP's membership of a network, if there is one.
#[inline(always)]
pub(crate) fn membership(vni: u32, vtep: Ip16) -> Option<&'static Member> {
    // SAFETY: as in `port`.
    let found = unsafe { MEMBERS.get(MemberKey::new(vni, vtep)) };
    // VNI 0 entries record cluster membership and belong to no network.
    found.filter(|_| vni != 0)
}

/// Looks up a network by VNI.
#[inline(always)]
pub(crate) fn net(vni: u32) -> Option<&'static Net> {
    // SAFETY: as in `port`.
    unsafe { NETS.get(vni) }
}

/// The WireGuard device of an encrypted network. Without one, the network's frames are dropped.
#[inline(always)]
pub(crate) fn wireguard(vni: u32) -> Result<u32, DropReason> {
    net(vni).and_then(Net::wireguard).ok_or(DropReason::NotEncrypted)
}

/// The network of a VNI.
#[inline(always)]
pub(crate) fn network(vni: u32) -> Result<Network<'static>, DropReason> {
    let net = net(vni).ok_or(DropReason::UnknownVni)?;
    Ok(Network { vni, slice: &net.slice })
}

/// Longest-prefix match in a network's routes.
#[inline(always)]
pub(crate) fn route(vni: u32, ip: Ip16) -> Option<&'static Route> {
    ROUTES.get(Key::new(RouteKey::HOST_PREFIX, RouteKey::new(vni, ip)))
}

/// Whether a VNI is a network of the cluster.
#[inline(always)]
pub(crate) fn is_net(vni: u32) -> bool {
    net(vni).is_some()
}

/// Counts an event.
#[inline(always)]
pub(crate) fn count(counter: Counter) {
    if let Some(count) = COUNTERS.get_ptr_mut(counter as u32) {
        // SAFETY: the value is per-CPU, and TC programs do not preempt each other on a CPU.
        unsafe { *count += 1 };
    }
}

/// Counts a drop under its network and reason.
#[inline(always)]
pub(crate) fn count_drop(vni: u32, reason: DropReason) {
    increment(&DROPS, &DropKey { vni, reason: reason as u32 });
}

/// Increments a per-CPU counter, creating it if needed.
#[inline(always)]
fn increment<K>(counters: &PerCpuHashMap<K, u64>, key: &K) {
    match counters.get_ptr_mut(key) {
        // SAFETY: as in `count`.
        Some(count) => unsafe { *count += 1 },
        None => {
            // If another CPU has just created the entry, increment this CPU's value in it.
            if counters.insert(key, 1, NOEXIST).is_err()
                && let Some(count) = counters.get_ptr_mut(key)
            {
                // SAFETY: as in `count`.
                unsafe { *count += 1 };
            }
        }
    }
}
