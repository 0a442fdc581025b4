//! The forwarding tables: this node, its ports, and the networks with their endpoints, VTEPs and routes.

use aya_ebpf::{
    macros::map,
    maps::{Array, HashMap, LpmTrie, lpm_trie::Key},
};
use overlay_common::{
    DropReason, Ip16, MacAddr,
    header::Eth,
    map::{
        Fdb, FdbKey, MAX_ENDPOINTS, MAX_MEMBERS, MAX_NETS, MAX_PORTS, MAX_ROUTES, MAX_SLOTS, MAX_VTEPS,
        Member, MemberKey, Neigh, NeighKey, Net, NodeConfig, Port, Route, RouteKey, Slice,
    },
    vxlan::{Multipath, Vtep},
};

use super::flags::{MMAPABLE, NO_PREALLOC};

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
    // Words, because the compiler takes an `Option<MacAddr>` apart into bytes.
    let (mac, flag) = match MacAddr::from_mapped_ipv4(ip) {
        Some(mac) => (mac.word(), Fdb::HAS_IPV4),
        None => MacAddr::from_link_local(ip).map_or((0, 0), |mac| (mac.word(), Fdb::HAS_LINK_LOCAL)),
    };
    if flag != 0 && fdb_of_word(network, mac).is_ok_and(|fdb| fdb.flags() & flag != 0) {
        return Ok(Found(MacAddr::from_word(mac)));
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
    // The header may be on the stack, where the verifier accepts only these aligned parts of its source.
    let (start, end) = eth.src.parts();
    net.flags & Net::SHARED_VNI != 0
        && fdb_word(network, u64::from(start) | u64::from(end) << 16) == 0
        && fdb_word(network, eth.dst.word()) == 0
}

/// Looks up a VTEP's membership of a network. The extra lookups that determine the drop reason run only on a miss.
#[inline(always)]
pub(crate) fn member(vni: u32, vtep: Ip16) -> Result<&'static Member, DropReason> {
    if let Some(member) = membership(vni, vtep) {
        return Ok(member);
    }
    if !is_vtep(vtep) {
        return Err(DropReason::UnknownVtep);
    }
    Err(if is_net(vni) { DropReason::VtepNotInVni } else { DropReason::UnknownVni })
}

/// Whether an address is the VTEP of a cluster member.
#[inline(always)]
pub(crate) fn is_vtep(vtep: Ip16) -> bool {
    // SAFETY: as in `port`.
    unsafe { MEMBERS.get(MemberKey::new(0, vtep)) }.is_some()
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
