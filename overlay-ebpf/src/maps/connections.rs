//! The maps of the connection table.
//!
//! `CONNECTIONS` holds the *assured* entries, which nothing evicts: those of established connections and of pending flows.
//! An LRU map, which needs no sweep, holds the flows that have ended and those that found no room. External clients have their
//! own, so that their floods evict no local flow.

mod evictions;
mod placement;
mod races;
mod room;
mod table;

pub(crate) use self::{
    placement::Placement,
    room::{Room, check_room, conntrack_config, refuse},
    table::{Slot, Stored, fragment, port_tracking, seconds, set_fragment, track_bulk, track_port},
};
