//! Merges what two CPUs have seen of a connection while one of them moves it to `CONNECTIONS`.
//!
//! Each CPU writes its own copy of the entry, and then reads the other copy. So at least one CPU sees both changes.

use overlay_common::{conntrack::Progress, tcp};

use super::{
    room::add,
    table::{CONNECTIONS, Slot, Stored, lru},
};

#[expect(clippy::needless_borrows_for_generic_args, reason = "a key passed by value is copied to the stack")]
impl Slot {
    /// Follows `assure`: adopts the FINs that another CPU has written to the LRU map. Returns whether that CPU has seen the end
    /// of the connection, in which case the caller deletes the assured entries again.
    #[inline(always)]
    pub(crate) fn merge_from_lru(&self) -> bool {
        // SAFETY: as in `network::port`.
        let Some(left) = (unsafe { lru(&self.entry).get(&self.key) }) else { return false };
        let progress = left.progress;
        if progress.is_just_reset() || progress.state == Progress::CLOSED {
            return true;
        }
        if (progress.sent[0] | progress.sent[1]) & tcp::FIN != 0 {
            self.add_fins(progress);
        }
        false
    }

    /// Follows the update of a `stored` entry for a segment with these flags. Another CPU may have assured the entry meanwhile.
    #[inline(always)]
    pub(crate) fn share_fin(&self, stored: Stored, flags: u8) {
        if flags & tcp::FIN != 0 && !self.is_assured {
            // The atomic operation keeps an x86 CPU from doing the lookup before the update.
            // SAFETY: an entry is a map value that starts with an aligned word.
            unsafe { add(stored.0.cast(), 0) };
            self.add_fins(self.entry.progress);
        }
    }

    /// Gives the FINs of a state to the assured entry, if there is one. The ACK of the second FIN then closes the connection.
    #[inline(always)]
    pub(crate) fn add_fins(&self, seen: Progress) {
        // SAFETY: as in `Stored::update`.
        let assured = CONNECTIONS.get_ptr_mut(&self.key).map(|entry| unsafe { &mut *entry });
        let Some(assured) = assured.filter(|assured| assured.id == self.entry.id) else { return };
        for side in 0..2 {
            if seen.sent[side] & tcp::FIN != 0 {
                assured.progress.sent[side] |= tcp::FIN;
            }
        }
    }
}
