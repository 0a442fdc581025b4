//! Reads and writes the entries of the connection table.

use aya_ebpf::{
    helpers::bpf_ktime_get_coarse_ns,
    macros::map,
    maps::{Array, HashMap, LruHashMap},
};
use overlay_common::{
    conntrack::{Progress, Seconds},
    copy,
    map::{Connection, ConnectionKey, MAX_FRAGMENTED, PORT_SLOTS, PortTracking},
};

use super::{evictions, room};
use crate::maps::{
    added::Added,
    flags::{NO_PREALLOC, NOEXIST, SIZED_BY_AGENT},
};

#[map]
pub(super) static CONNECTIONS: HashMap<ConnectionKey, Connection> =
    HashMap::with_max_entries(SIZED_BY_AGENT, NO_PREALLOC);
#[map]
static CT_LRU: LruHashMap<ConnectionKey, Connection> = LruHashMap::with_max_entries(SIZED_BY_AGENT, 0);
#[map]
static CT_LRU_EXTERNAL: LruHashMap<ConnectionKey, Connection> =
    LruHashMap::with_max_entries(SIZED_BY_AGENT, 0);
#[map]
static FRAGMENTS: LruHashMap<ConnectionKey, Connection> = LruHashMap::with_max_entries(MAX_FRAGMENTED, 0);
#[map]
static CT_PORTS: Array<PortTracking> = Array::with_max_entries(PORT_SLOTS, 0);

/// The LRU map of an entry.
#[inline(always)]
pub(super) fn lru(entry: &Connection) -> &'static LruHashMap<ConnectionKey, Connection> {
    if entry.has(Connection::EXTERNAL) { &CT_LRU_EXTERNAL } else { &CT_LRU }
}

/// A key, and a copy of its entry.
#[repr(C)]
pub(crate) struct Slot {
    pub(crate) key: ConnectionKey,
    pub(crate) entry: Connection,
    /// Whether the entry is in `CONNECTIONS`.
    pub(crate) is_assured: bool,
}

/// An entry in its map. Another CPU may delete it and reuse its memory at any time.
#[derive(Clone, Copy)]
pub(crate) struct Stored(pub(super) *mut Connection);

impl Stored {
    /// Writes `Progress::awaiting`, unless the entry's memory has been reused.
    #[inline(always)]
    pub(crate) fn set_awaiting(self, id: u32, awaiting: u8) {
        // SAFETY: as in `update`.
        let entry = unsafe { &mut *self.0 };
        if entry.id == id && entry.progress.awaiting != awaiting {
            entry.progress.awaiting = awaiting;
        }
    }

    /// Writes `Connection::sequence` from a copy of the entry, unless its memory has been reused.
    #[inline(always)]
    pub(crate) fn set_sequence(self, from: &Connection) {
        // SAFETY: as in `update`.
        let entry = unsafe { &mut *self.0 };
        if entry.id == from.id {
            copy(&mut entry.sequence, &from.sequence);
        }
    }

    /// Writes the fields of an original entry's state that have changed, unless its memory has been reused.
    #[inline(always)]
    pub(crate) fn update(self, id: u32, before: Progress, after: Progress, generation: Option<u32>) {
        // SAFETY: as in `network::port`, the memory stays that of some entry. The other direction may write
        // concurrently, but only whole fields, for which every value is valid.
        let entry = unsafe { &mut *self.0 };
        if entry.id != id {
            return;
        }
        if after.seen != before.seen {
            entry.progress.seen = after.seen;
        }
        if after.state != before.state {
            entry.progress.state = after.state;
        }
        if after.awaiting != before.awaiting {
            entry.progress.awaiting = after.awaiting;
        }
        for side in 0..2 {
            if after.sent[side] != before.sent[side] {
                entry.progress.sent[side] = after.sent[side];
            }
        }
        if let Some(generation) = generation {
            entry.generation = generation;
        }
    }
}

#[expect(clippy::needless_borrows_for_generic_args, reason = "a key passed by value is copied to the stack")]
impl Slot {
    /// Looks up the key and copies its entry. `has_external`: the port has had flows of external clients.
    #[inline(always)]
    pub(crate) fn load(&mut self, has_external: bool) -> Option<Stored> {
        self.load_or(|key| {
            let local = if key.ifindex == ConnectionKey::NO_PORT { None } else { CT_LRU.get_ptr_mut(key) };
            local.or_else(|| if has_external { CT_LRU_EXTERNAL.get_ptr_mut(key) } else { None })
        })
    }

    /// Like `load`, for the entry of an external client.
    #[inline(always)]
    pub(crate) fn load_external(&mut self) -> Option<Stored> {
        self.load_or(|key| CT_LRU_EXTERNAL.get_ptr_mut(key))
    }

    /// Like `load`, for the twin of an entry, which is in the same LRU map.
    #[inline(always)]
    pub(crate) fn load_beside(&mut self, twin: &Connection) -> Option<Stored> {
        self.load_or(|key| lru(twin).get_ptr_mut(key))
    }

    #[inline(always)]
    fn load_or(&mut self, in_lru: impl FnOnce(&ConnectionKey) -> Option<*mut Connection>) -> Option<Stored> {
        let assured = CONNECTIONS.get_ptr_mut(&self.key);
        self.is_assured = assured.is_some();
        let entry = assured.or_else(|| in_lru(&self.key))?;
        // SAFETY: as in `network::port`.
        copy(&mut self.entry, unsafe { &*entry });
        Some(Stored(entry))
    }

    /// Stores the entry in its LRU map, replacing any other.
    #[inline(always)]
    pub(crate) fn store(&self) -> bool {
        self.insert_lru(0).is_ok()
    }

    /// Stores the entry in its LRU map, if the key is free there.
    #[inline(always)]
    pub(crate) fn add(&self) -> Added {
        Added::of(self.insert_lru(NOEXIST))
    }

    #[inline(always)]
    fn insert_lru(&self, flags: u64) -> Result<(), i32> {
        if self.entry.has(Connection::EXTERNAL) {
            CT_LRU_EXTERNAL.insert(&self.key, &self.entry, flags)
        } else {
            CT_LRU.insert(&self.key, &self.entry, flags)
        }
    }

    /// Stores the entry in `CONNECTIONS`, if the key is free there, and counts its connection.
    #[inline(always)]
    pub(crate) fn assure(&self) -> Added {
        let added = Added::of(CONNECTIONS.insert(&self.key, &self.entry, NOEXIST));
        if added == Added::Yes && !self.entry.has(Connection::REPLY) {
            room::count_assured(self.key.ifindex, self.entry.flags, true);
        }
        added
    }

    /// Deletes the entry from `CONNECTIONS`.
    #[inline(always)]
    pub(crate) fn delete_assured(&self) {
        if CONNECTIONS.remove(&self.key).is_ok() && !self.entry.has(Connection::REPLY) {
            room::count_assured(self.key.ifindex, self.entry.flags, false);
        }
    }

    /// Moves an entry without a twin to its LRU map.
    #[inline(always)]
    pub(crate) fn demote(&self) {
        let _stored = self.store();
        self.delete_assured();
    }

    /// Deletes the entry. An assured one may have left a copy in its LRU map.
    #[inline(always)]
    pub(crate) fn delete(&self) {
        let _existed = if self.entry.has(Connection::EXTERNAL) {
            CT_LRU_EXTERNAL.remove(&self.key)
        } else {
            CT_LRU.remove(&self.key)
        };
        if self.is_assured {
            self.delete_assured();
        } else {
            self.leave_lru();
        }
    }

    /// Counts the entry as new in its LRU map.
    #[inline(always)]
    pub(crate) fn enter_lru(&self) {
        evictions::enter(self.key.protocol, &self.entry);
    }

    /// Counts the entry as deleted from its LRU map, or as assured.
    #[inline(always)]
    pub(crate) fn leave_lru(&self) {
        evictions::leave(self.key.protocol, &self.entry);
    }
}

/// Copies the translation of a fragmented datagram, and returns whether it has one.
#[inline(always)]
pub(crate) fn fragment(key: &ConnectionKey, to: &mut Connection) -> bool {
    // SAFETY: as in `network::port`.
    unsafe { FRAGMENTS.get(key) }.map(|found| copy(to, found)).is_some()
}

/// Stores the translation of a fragmented datagram, or deletes that of an earlier one with the same ID.
#[inline(always)]
pub(crate) fn set_fragment(key: &ConnectionKey, entry: Option<&Connection>) {
    // Without an entry the later fragments are not translated, and the datagram is lost.
    let _done = match entry {
        Some(entry) => FRAGMENTS.insert(key, entry, 0),
        None => FRAGMENTS.remove(key),
    };
}

/// Which lookups a port's packets need.
#[inline(always)]
pub(crate) fn port_tracking(ifindex: u32) -> &'static PortTracking {
    CT_PORTS.get(PortTracking::slot(ifindex)).unwrap_or(&PortTracking::NONE)
}

/// Turns on the lookups that a new entry of a port needs.
#[inline(always)]
pub(crate) fn track_port(ifindex: u32, entry: &Connection) {
    if let Some(port) = CT_PORTS.get_ptr_mut(PortTracking::slot(ifindex)) {
        // SAFETY: an array element is never freed. Each flag is a byte that is only ever set.
        unsafe { &mut *port }.add(entry);
    }
}

/// Turns on the lookups in `BULK_FLOWS` for a port's small segments.
#[inline(always)]
pub(crate) fn track_bulk(ifindex: u32) {
    if let Some(port) = CT_PORTS.get_ptr_mut(PortTracking::slot(ifindex)) {
        // SAFETY: as in `track_port`.
        let port = unsafe { &mut *port };
        if port.has_bulk == 0 {
            port.has_bulk = 1;
        }
    }
}

/// The time, with the precision of a timer tick.
#[inline(always)]
pub(crate) fn seconds() -> Seconds {
    // SAFETY: the helper takes no arguments and returns a number.
    Seconds((unsafe { bpf_ktime_get_coarse_ns() } / 1_000_000_000) as u32)
}
