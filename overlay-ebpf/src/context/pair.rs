//! The two entries of a connection, and their moves between the maps.

use overlay_common::{DropReason, header::protocol, map::Connection};

use crate::maps::{self, Added, Room, Slot, Stored};

/// An entry and its twin.
#[repr(C)]
pub(crate) struct Pair([Slot; 2]);

impl Pair {
    /// The entry that was looked up.
    #[inline(always)]
    pub(crate) const fn this(&self) -> &Slot {
        &self.0[0]
    }

    /// That entry and its twin.
    #[inline(always)]
    pub(crate) const fn both(&mut self) -> (&mut Slot, &mut Slot) {
        let [this, twin] = &mut self.0;
        (this, twin)
    }

    /// Whether the entry that was looked up is that of the reply direction.
    #[inline(always)]
    pub(crate) const fn is_reply(&self) -> bool {
        self.this().entry.has(Connection::REPLY)
    }

    /// The entries of the original and the reply direction.
    #[inline(always)]
    pub(crate) const fn ordered(&mut self) -> (&mut Slot, &mut Slot) {
        let is_reply = self.is_reply();
        let (this, twin) = self.both();
        if is_reply { (twin, this) } else { (this, twin) }
    }

    /// Looks up the twin. `None` if it has been evicted or replaced, which ends the connection.
    #[inline(always)]
    pub(crate) fn load_twin(&mut self) -> Option<Stored> {
        let (this, twin) = self.both();
        twin.key.set_twin(&this.key, &this.entry);
        twin.load_beside(&this.entry).filter(|_| twin.entry.id == this.entry.id)
    }

    /// Deletes the entry, and its twin if it has one.
    #[inline(always)]
    pub(crate) fn delete(&mut self) {
        let has_twin = !self.this().entry.has(Connection::RESERVATION | Connection::ALIAS);
        if has_twin && self.load_twin().is_some() {
            self.both().1.delete();
        }
        self.this().delete();
    }

    /// Stores the entries of a new flow, in `CONNECTIONS` if that has room. `Added::Exists`: another flow has its reply key.
    #[inline(always)]
    pub(crate) fn insert(&mut self) -> Result<Added, DropReason> {
        let (this, twin) = self.both();
        let mut room = Ok(());
        let is_admitted = this.admit(|| {
            if this.key.protocol == protocol::TCP {
                room = maps::check_room(this.key.ifindex, this.entry.flags, Room::Whole);
            }
            room.is_ok()
        });
        room?;
        // The original comes first: another CPU would take a reply entry without one for a leftover.
        let assured = if is_admitted { this.assure() } else { Added::NoMemory };
        if assured != Added::Yes && !this.store() {
            return Err(DropReason::KernelRefused);
        }
        let added = if assured == Added::Yes { twin.assure() } else { twin.add() };
        // Another CPU may be opening the same flow, such as a resolver's second query.
        if added != Added::Yes && !(twin.load(true).is_some() && twin.entry.id == this.entry.id) {
            if assured == Added::Yes {
                this.delete_assured();
            }
            return Ok(Added::Exists);
        }
        if assured == Added::NoMemory && added == Added::Yes {
            this.enter_lru();
        }
        Ok(Added::Yes)
    }

    /// Copies the entries to `CONNECTIONS`. Those in the LRU map stay until they are evicted: another CPU may just have
    /// missed in `CONNECTIONS`, and be about to look there.
    #[inline(always)]
    pub(crate) fn promote(&mut self) -> Result<(), DropReason> {
        let (original, reply) = self.ordered();
        // The original comes first and goes last, so the agent may delete a reply entry that has none.
        match original.assure() {
            Added::Yes if reply.assure() != Added::NoMemory => {
                original.leave_lru();
                if original.merge_from_lru() {
                    reply.delete_assured();
                    original.delete_assured();
                }
                return Ok(());
            }
            Added::Yes => original.delete_assured(),
            Added::Exists => {
                original.add_fins(original.entry.progress);
                return Ok(());
            }
            Added::NoMemory => {}
        }
        Err(maps::refuse(0))
    }

    /// Moves the entries of a flow that has ended to the LRU map, where its last packets find them.
    #[inline(always)]
    pub(crate) fn demote(&mut self) {
        let (original, reply) = self.ordered();
        // A socket that sends to itself has one key for both entries, and only the original has the new state.
        let _stored = (reply.store(), original.store());
        reply.delete_assured();
        original.delete_assured();
    }
}
