//! Counts the live flows that an LRU map could evict.

use overlay_common::{
    conntrack::{Progress, Seconds},
    map::Connection,
};

use super::room;
use crate::stage::stage;

/// The state of an entry that is not in the map.
const ABSENT: u32 = Progress::CLOSED as u32;

#[inline(always)]
pub(super) fn enter(protocol: u8, entry: &Connection) {
    count_lru(protocol, entry.flags, ABSENT, pack(entry.progress));
}

#[inline(always)]
pub(super) fn leave(protocol: u8, entry: &Connection) {
    count_lru(protocol, entry.flags, pack(entry.progress), ABSENT);
}

stage!(
    /// Counts a change between two packed states of an entry in an LRU map. The agent infers the evictions from these counts.
    #[symbol(conntrack_count_lru)]
    pub(super) fn count_lru(protocol: u8, flags: u16, before: u32, after: u32) -> () {
        let is_live = unpack(after).is_live(protocol, flags);
        if unpack(before).is_live(protocol, flags) != is_live
            && let Some(counts) = room::own_counts()
        {
            counts.lru_entered += u64::from(is_live);
            counts.lru_left += u64::from(!is_live);
        }
    }
);

/// The fields that tell whether a flow is pending, for a stage.
#[inline(always)]
pub(super) const fn pack(progress: Progress) -> u32 {
    progress.state as u32 | (progress.sent[1] as u32) << 8
}

#[inline(always)]
pub(super) const fn unpack(word: u32) -> Progress {
    Progress { state: word as u8, sent: [0, (word >> 8) as u8], ..Progress::new(Seconds(0)) }
}
