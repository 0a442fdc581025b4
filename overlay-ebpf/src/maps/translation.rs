//! The maps of translation.
//!
//! Entries are changed in place, by both directions at once; `overlay_common::translation` allows for that. Only the
//! agent deletes a host connection, long after it has closed, so no program finds another in its memory.

use aya_ebpf::{
    helpers::{bpf_ktime_get_coarse_ns, bpf_ktime_get_ns},
    macros::map,
    maps::{Array, HashMap},
};
use overlay_common::{
    Ip16,
    map::MAX_VTEPS,
    translation::{
        BulkFlow, FlowKey, HostKey, MAX_TRANSLATIONS, Micros, Millis, Path, SourcePorts, Translation,
    },
};

use super::flags::{NO_PREALLOC, NOEXIST};

#[map]
static BULK_FLOWS: HashMap<FlowKey, BulkFlow> = HashMap::with_max_entries(MAX_TRANSLATIONS, NO_PREALLOC);
#[map]
static TRANSLATIONS: HashMap<HostKey, Translation> = HashMap::with_max_entries(MAX_TRANSLATIONS, NO_PREALLOC);
#[map]
static BULK_PATHS: HashMap<Ip16, Path> = HashMap::with_max_entries(MAX_VTEPS, NO_PREALLOC);
#[map]
static BULK_PORTS: Array<SourcePorts> = Array::with_max_entries(1, 0);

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
pub(crate) fn add_bulk_flow(key: &FlowKey, flow: &BulkFlow) {
    let _stays_in_vxlan = BULK_FLOWS.insert(key, flow, NOEXIST);
}

#[inline(always)]
pub(crate) fn delete_bulk_flow(key: &FlowKey) {
    let _deleted_meanwhile = BULK_FLOWS.remove(key);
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
    let path = Path::WORKING;
    let _exists = BULK_PATHS.insert(peer, path, NOEXIST);
    bulk_path(peer)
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
