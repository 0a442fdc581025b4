//! The limits of the connection table, and the counts that they apply to.

use super::map_type;
use crate::conntrack::Timeouts;

/// Number of slots in `CT_PENDING`.
pub const PENDING_SLOTS: u32 = 1 << 9;
/// A client may have this many times as many connections as the table has room left.
const SHARE_FACTOR: u64 = 8;
/// In a busy table, a client's pending flows may take this fraction of the room that is left.
const PENDING_FRACTION: u64 = 32;
/// A CPU may withhold this fraction of the table's limit from `CT_USAGE`.
const BATCH_FRACTION: u32 = 1 << 14;

map_type! {
    /// The value of `CT_CONFIG`, a one-element array that the agent writes.
    pub struct ConntrackConfig {
        /// The idle timeouts.
        pub timeouts: Timeouts,
        /// Incremented when a backend stops serving or a policy changes, so that flows are checked again. The highest
        /// bit is `INCOMPLETE`.
        pub generation: u32,
        /// Maximum number of established connections.
        pub max: u32,
        /// How many of those may belong to external clients.
        pub max_external: u32,
        /// Per class: the connections that the agent has added, less those that it has removed.
        pub adjustment: [i64; 2],
    } size 56, align 8
}

map_type! {
    /// The value of `CT_USAGE`, a one-element array of counters that the programs increment. Index 0 is for local
    /// clients and the whole table, index 1 for external clients and their quota.
    pub struct ConntrackUsage {
        /// Connections added to `CONNECTIONS`.
        pub added: [u64; 2],
        /// Connections removed from it.
        pub removed: [u64; 2],
        /// Packets dropped because that limit was reached.
        pub refused: [u64; 2],
    } size 48, align 8
}

map_type! {
    /// The value of `CT_COUNTS`, a per-CPU array with one element.
    #[non_exhaustive]
    pub struct ConntrackCounts {
        /// The part of `ConntrackUsage::added` that this CPU has withheld.
        pub added: [u64; 2],
        /// The part of `ConntrackUsage::removed` that this CPU has withheld.
        pub removed: [u64; 2],
        /// Live flows that have got their entry in an LRU map.
        pub lru_entered: u64,
        /// Those that have ended there, or have moved to `CONNECTIONS`.
        pub lru_left: u64,
    } size 48, align 8
}

impl ConntrackConfig {
    /// Set in `generation` until the table has all connections of the one that it replaces.
    pub const INCOMPLETE: u32 = 1 << 31;

    /// The number of established connections of a class.
    #[inline(always)]
    pub const fn used(&self, usage: &ConntrackUsage, class: usize) -> u64 {
        let counted = usage.added[class].wrapping_sub(usage.removed[class]).cast_signed();
        let used = counted.wrapping_add(self.adjustment[class]);
        if used < 0 { 0 } else { used.cast_unsigned() }
    }

    /// How many connections one client may have now. It shrinks as the table fills, so the room that is left goes to
    /// those who have least (Choudhury and Hahne, "Dynamic queue length thresholds").
    #[inline(always)]
    pub const fn share(&self, used: u64) -> u64 {
        (self.max as u64).saturating_sub(used) * SHARE_FACTOR
    }

    /// How many pending flows one client of a class may have in a busy table.
    #[inline(always)]
    pub const fn pending_share(&self, usage: &ConntrackUsage, class: usize) -> u64 {
        let (local, external) = (self.used(usage, 0), self.used(usage, 1));
        let free = (self.max as u64).saturating_sub(local + external);
        let quota = (self.max_external as u64).saturating_sub(external);
        (if class != 0 && quota < free { quota } else { free }) / PENDING_FRACTION
    }

    /// The net change at which a CPU updates `CT_USAGE`. Near a limit it reports every change.
    #[inline(always)]
    pub const fn batch(&self, usage: &ConntrackUsage, class: usize) -> u64 {
        if self.reached_limit(usage, class, true).is_some() { 0 } else { (self.max / BATCH_FRACTION) as u64 }
    }

    /// The index of the limit that keeps out another connection of a class, if any. With `half`, half of each limit
    /// applies.
    #[inline(always)]
    pub const fn reached_limit(&self, usage: &ConntrackUsage, class: usize, half: bool) -> Option<usize> {
        self.reached_fraction(usage, class, half as u32)
    }

    /// Like `reached_limit`, with each limit halved this many times.
    #[inline(always)]
    pub const fn reached_fraction(
        &self,
        usage: &ConntrackUsage,
        class: usize,
        halvings: u32,
    ) -> Option<usize> {
        let (local, external) = (self.used(usage, 0), self.used(usage, 1));
        if local + external >= (self.max >> halvings) as u64 {
            Some(0)
        } else if class != 0 && external >= (self.max_external >> halvings) as u64 {
            Some(1)
        } else {
            None
        }
    }
}
