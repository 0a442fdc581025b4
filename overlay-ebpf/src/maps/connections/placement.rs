//! Decides which map holds an original entry.

use overlay_common::{conntrack::Progress, header::protocol, map::Connection, tcp};

use super::{
    evictions::{count_lru, pack, unpack},
    room::{self, Room, check_room},
    table::Slot,
};
use crate::stage::{stage, stage_enum};

stage_enum!(
    /// Where an entry belongs after a packet.
    pub(crate) enum Placement {
        Unchanged,
        /// In `CONNECTIONS` if that has room for an established connection, and otherwise in the LRU map.
        Established,
        /// In the LRU map, because its flow has ended.
        Ended,
    }
);

impl Slot {
    /// Whether the entry of a new flow finds room in `CONNECTIONS`. In a busy table, `may_borrow` must agree.
    #[inline(always)]
    pub(crate) fn admit(&self, may_borrow: impl FnOnce() -> bool) -> bool {
        let is_subscription = self.entry.may_subscribe(&self.key);
        let room = if is_subscription { Room::Quarter } else { Room::Eighth };
        let is_pending = !self.entry.has(Connection::PICKED_UP);
        if check_room(self.key.ifindex, self.entry.flags, room).is_ok() {
            return is_subscription || is_pending;
        }
        !is_subscription && may_borrow() && is_pending && room::borrow(self.key.ifindex, self.entry.flags)
    }

    /// Places the entry after a packet with these TCP flags has changed its state from `before`.
    #[inline(always)]
    pub(crate) fn place(&self, before: Progress, flags: u8) -> Placement {
        let (Self { key, entry, .. }, after) = (self, self.entry.progress);
        if !self.is_assured {
            count_lru(key.protocol, entry.flags, pack(before), pack(after));
            return match after.state {
                // Another CPU may be promoting the connection that a RST ends.
                _ if flags & tcp::RST != 0 => Placement::Ended,
                Progress::ESTABLISHED => Placement::Established,
                _ => Placement::Unchanged,
            };
        }
        if before.state != Progress::ESTABLISHED && !entry.may_subscribe(key) {
            place_pending(key.ifindex, key.protocol, pack(after))
        } else if after.is_closed() {
            Placement::Ended
        } else {
            Placement::Unchanged
        }
    }
}

stage!(
    /// Places an assured entry that was pending, given its packed state.
    #[symbol(conntrack_place_pending)]
    fn place_pending(ifindex: u32, protocol: u8, state: u32) -> Placement {
        let progress = unpack(state);
        if progress.is_pending(protocol) {
            return Placement::Unchanged;
        }
        room::give_back(ifindex);
        match progress.state {
            Progress::ESTABLISHED if protocol == protocol::TCP => Placement::Unchanged,
            Progress::ESTABLISHED => Placement::Established,
            _ => Placement::Ended,
        }
    }
);
