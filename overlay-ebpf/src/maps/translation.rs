//! The maps of translation.
//!
//! Entries are changed in place, by both directions at once; `overlay_common::translation` allows for that. Only the
//! agent deletes a host connection, long after it has closed, so no program finds another in its memory.

use aya_ebpf::{
    helpers::{bpf_ktime_get_coarse_ns, bpf_ktime_get_ns},
    macros::map,
    maps::{Array, HashMap, PerCpuArray},
};
use overlay_common::{
    Ip16,
    map::MAX_VTEPS,
    translation::{
        BulkFlow, FlowKey, HostKey, MAX_TRANSLATIONS, Micros, Millis, Path, SourcePorts, Translation,
    },
};

use super::{
    added::Added,
    flags::{NO_PREALLOC, NOEXIST},
};

#[map]
static BULK_FLOWS: HashMap<FlowKey, BulkFlow> = HashMap::with_max_entries(MAX_TRANSLATIONS, NO_PREALLOC);
#[map]
static TRANSLATIONS: HashMap<HostKey, Translation> = HashMap::with_max_entries(MAX_TRANSLATIONS, NO_PREALLOC);
#[map]
static BULK_PATHS: HashMap<Ip16, Path> = HashMap::with_max_entries(MAX_VTEPS, NO_PREALLOC);
#[map]
static BULK_PORTS: Array<SourcePorts> = Array::with_max_entries(1, 0);
/// When this CPU last found `BULK_FLOWS` full. Not pinned.
#[map]
static BULK_REFUSED: PerCpuArray<Millis> = PerCpuArray::with_max_entries(1, 0);
/// For each port, modulo the length: how many more of its flows may start early in vain on this CPU. Not pinned.
#[map]
static BULK_CREDITS: PerCpuArray<[u8; CREDIT_SLOTS]> = PerCpuArray::with_max_entries(1, 0);
/// A direct-mapped cache with the tags of quiet flows, which is cheaper than a lookup in `BULK_FLOWS`. Not pinned.
#[map]
static BULK_QUIET: Array<[u64; QUIET_SLOTS]> = Array::with_max_entries(1, 0);

const QUIET_SLOTS: usize = 256;
const CREDIT_SLOTS: usize = 256;
/// The early start of one long flow saves as much as this many handshakes cost.
const CREDIT: u8 = 4;
/// How long a CPU adds no flow to a full map. Even a failed insertion takes a lock that all CPUs share.
const RETRY_DELAY: Millis = Millis(100);

#[inline(always)]
fn entry<K, V>(map: &HashMap<K, V>, key: &K) -> Option<&'static mut V> {
    // SAFETY: as in `network::port`, the memory stays that of some entry, and every value is valid for each field. No
    // caller looks an entry up while it holds it.
    map.get_ptr_mut(key).map(|entry| unsafe { &mut *entry })
}

/// A flow. Another CPU may delete it and reuse its memory, so `Translation::flow` must confirm its host connection.
#[inline(always)]
pub(crate) fn bulk_flow(key: &FlowKey) -> Option<&'static mut BulkFlow> {
    entry(&BULK_FLOWS, key)
}

/// Adds a flow unless it exists or the map is full.
#[inline(always)]
pub(crate) fn add_bulk_flow(key: &FlowKey, flow: &BulkFlow, now: Millis) {
    // An earlier flow may have had this key, and an offer wakes an existing flow.
    cache_quiet(key, false);
    // SAFETY: the element is per-CPU, and TC programs do not preempt each other on a CPU.
    let Some(refused) = BULK_REFUSED.get_ptr_mut(0).map(|at| unsafe { &mut *at }) else { return };
    if now.0.wrapping_sub(refused.0) >= RETRY_DELAY.0
        && Added::of(BULK_FLOWS.insert(key, flow, NOEXIST)) == Added::NoMemory
    {
        *refused = now;
    }
}

#[inline(always)]
pub(crate) fn delete_bulk_flow(key: &FlowKey) {
    let _deleted_meanwhile = BULK_FLOWS.remove(key);
}

#[inline(always)]
fn credit(ifindex: u32) -> Option<&'static mut u8> {
    // SAFETY: as in `add_bulk_flow`.
    BULK_CREDITS.get_ptr_mut(0).map(|credits| unsafe { &mut (*credits)[ifindex as usize % CREDIT_SLOTS] })
}

/// Records `BulkFlow::was_long` for a port.
#[inline(always)]
pub(crate) fn record_length(ifindex: u32, was_long: bool) {
    if let Some(credit) = credit(ifindex) {
        *credit = if was_long { CREDIT } else { credit.saturating_sub(1) };
    }
}

/// Whether one of a port's last bulk flows was long.
#[inline(always)]
pub(crate) fn has_long_flows(ifindex: u32) -> bool {
    credit(ifindex).is_some_and(|credit| *credit != 0)
}

/// A flow's slot in `BULK_QUIET`, and its tag. If two flows have the same tag, their small segments may stay in VXLAN.
#[inline(always)]
fn quiet_slot(key: &FlowKey) -> Option<(&'static mut u64, u64)> {
    let tag = (u64::from(key.ifindex) << 32 | u64::from(key.ports)) ^ key.dst.halves().1;
    let index = (key.ports ^ key.ports >> 16) as usize % QUIET_SLOTS;
    // SAFETY: an array element is never freed, and other CPUs write only whole words.
    BULK_QUIET.get_ptr_mut(0).map(|slots| (unsafe { &mut (*slots)[index] }, tag))
}

/// Whether a flow is in the cache of quiet flows.
#[inline(always)]
pub(crate) fn is_cached_quiet(key: &FlowKey) -> bool {
    quiet_slot(key).is_some_and(|(slot, tag)| *slot == tag)
}

/// Adds a flow to that cache, or removes it. Only a change is written.
#[inline(always)]
pub(crate) fn cache_quiet(key: &FlowKey, is_quiet: bool) {
    if let Some((slot, tag)) = quiet_slot(key).filter(|(slot, tag)| (**slot == *tag) != is_quiet) {
        *slot = tag * u64::from(is_quiet);
    }
}

/// A host connection.
#[inline(always)]
pub(crate) fn translation(key: &HostKey) -> Option<&'static mut Translation> {
    entry(&TRANSLATIONS, key)
}

/// Adds a host connection, and returns whether its ports were free and the map had room.
#[inline(always)]
pub(crate) fn add_translation(key: &HostKey, translation: &Translation) -> bool {
    TRANSLATIONS.insert(key, translation, NOEXIST).is_ok()
}

/// The path to a VTEP, if a host connection has had a result there.
#[inline(always)]
pub(crate) fn bulk_path(peer: &Ip16) -> Option<&'static mut Path> {
    entry(&BULK_PATHS, peer)
}

/// Like `bulk_path`, and adds a missing one.
#[inline(always)]
pub(crate) fn ensure_bulk_path(peer: &Ip16) -> Option<&'static mut Path> {
    bulk_path(peer).or_else(|| {
        let path = Path::WORKING;
        let _exists = BULK_PATHS.insert(peer, path, NOEXIST);
        bulk_path(peer)
    })
}

/// The source ports of host connections.
#[inline(always)]
pub(crate) fn source_ports() -> Option<&'static SourcePorts> {
    BULK_PORTS.get(0)
}

/// The time, with the precision of a timer tick.
#[inline(always)]
pub(crate) fn millis() -> Millis {
    // SAFETY: the helper takes no arguments and returns a number.
    Millis::at(unsafe { bpf_ktime_get_coarse_ns() })
}

/// The exact time, which is dearer.
#[inline(always)]
pub(crate) fn micros() -> Micros {
    // SAFETY: as in `millis`.
    Micros::at(unsafe { bpf_ktime_get_ns() })
}
