//! Counts the connections in `CONNECTIONS`, and decides whether it has room for another.

use aya_ebpf::{
    macros::map,
    maps::{Array, PerCpuArray},
};
use overlay_common::{
    DropReason,
    map::{
        Connection, ConntrackConfig, ConntrackCounts, ConntrackUsage, PENDING_SLOTS, PORT_SLOTS, PortTracking,
    },
};

use crate::stage::{stage, stage_enum};

#[map]
static CT_CONFIG: Array<ConntrackConfig> = Array::with_max_entries(1, 0);
#[map]
static CT_USAGE: Array<ConntrackUsage> = Array::with_max_entries(1, 0);
#[map]
static CT_COUNTS: PerCpuArray<ConntrackCounts> = PerCpuArray::with_max_entries(1, 0);
#[map]
static CT_SHARES: Array<i64> = Array::with_max_entries(PORT_SLOTS, 0);
#[map]
static CT_PENDING: Array<i64> = Array::with_max_entries(PENDING_SLOTS, 0);

stage_enum!(
    /// How much of each limit a connection may use. Each variant is half of the one before it.
    pub(crate) enum Room {
        Whole,
        /// For connections that only the agent removes.
        Half,
        /// For UDP subscriptions, so that a scan displaces no answered flow.
        Quarter,
        /// For handshakes and queries, so that their floods displace no UDP subscription.
        Eighth,
    }
);

stage!(
    /// Whether `CONNECTIONS` has room for a port's connection with these flags. A refusal is counted unless the connection
    /// also works from its LRU map, as verdicts and those with less than `Room::Whole` do.
    #[symbol(conntrack_check_room)]
    pub(crate) fn check_room(ifindex: u32, flags: u16, room: Room) -> Result<(), DropReason> {
        match reached_limit(conntrack_config()?, ifindex, flags, room) {
            None => Ok(()),
            Some(_) if room != Room::Whole || flags & Connection::POLICY != 0 => Err(DropReason::TableFull),
            Some(limit) => Err(refuse(limit)),
        }
    }
);

/// The index of the limit that keeps a connection out; see `ConntrackConfig::reached_limit`.
#[inline(always)]
fn reached_limit(config: &ConntrackConfig, ifindex: u32, flags: u16, room: Room) -> Option<usize> {
    let (usage, is_external) = (CT_USAGE.get(0)?, flags & Connection::EXTERNAL != 0);
    let halvings = (room as u64 - Room::Whole as u64) as u32;
    if let Some(limit) = config.reached_fraction(usage, is_external.into(), halvings) {
        return Some(limit);
    }
    let mut used = config.used(usage, 0) + config.used(usage, 1);
    let held = if flags & Connection::POLICY != 0 {
        // A verdict leaves the last room to connections that need it.
        used.cast_signed()
    } else {
        // A client leaves room to the others in each fraction.
        used += u64::from(config.max - (config.max >> halvings));
        if is_external {
            config.used(usage, 1).cast_signed()
        } else {
            *CT_SHARES.get(PortTracking::slot(ifindex))?
        }
    };
    (held >= config.share(used).cast_signed()).then_some(0)
}

/// Counts a packet that a limit has kept out, and returns its drop reason.
#[inline(always)]
pub(crate) fn refuse(limit: usize) -> DropReason {
    count(|usage| &raw mut usage.refused[limit & 1], 1);
    DropReason::TableFull
}

stage!(
    /// Takes room for a port's pending flow beyond `Room::Eighth`, and returns whether the port had any left.
    #[symbol(conntrack_borrow_room)]
    pub(super) fn borrow(ifindex: u32, flags: u16) -> bool {
        let (Ok(config), Some(usage)) = (conntrack_config(), CT_USAGE.get(0)) else { return false };
        let share = config.pending_share(usage, Connection::class_of(flags)).cast_signed();
        let has_room = CT_PENDING.get(ifindex % PENDING_SLOTS).is_some_and(|held| *held < share);
        if has_room {
            adjust(&CT_PENDING, ifindex % PENDING_SLOTS, 1);
        }
        has_room
    }
);

/// Returns the room of a flow that is no longer pending. The agent returns that of expired flows.
#[inline(always)]
pub(super) fn give_back(ifindex: u32) {
    if CT_PENDING.get(ifindex % PENDING_SLOTS).is_some_and(|held| *held > 0) {
        adjust(&CT_PENDING, ifindex % PENDING_SLOTS, -1);
    }
}

stage!(
    /// Counts a port's connection that was added to `CONNECTIONS`, or else removed. On one CPU, most of these changes cancel
    /// out before they reach `CT_USAGE`.
    #[symbol(conntrack_count)]
    pub(super) fn count_assured(ifindex: u32, flags: u16, is_added: bool) -> () {
        if Connection::is_share_of(flags) {
            adjust(&CT_SHARES, PortTracking::slot(ifindex), 2 * i64::from(is_added) - 1);
        }
        let (Ok(config), Some(usage)) = (conntrack_config(), CT_USAGE.get(0)) else { return };
        let class = Connection::class_of(flags);
        let batch = config.batch(usage, class);
        let Some(own) = own_counts() else { return };
        let (added, removed) = (&mut own.added[class], &mut own.removed[class]);
        (*added, *removed) = (*added + u64::from(is_added), *removed + u64::from(!is_added));
        if *added >= *removed + batch {
            count(|usage| &raw mut usage.added[class], *added - *removed);
            *added = *removed;
        } else if *removed >= *added + batch {
            count(|usage| &raw mut usage.removed[class], *removed - *added);
            *removed = *added;
        }
    }
);

/// This CPU's counts.
#[inline(always)]
pub(super) fn own_counts() -> Option<&'static mut ConntrackCounts> {
    // SAFETY: the element is per-CPU, programs do not preempt each other on a CPU, and no caller holds two references.
    CT_COUNTS.get_ptr_mut(0).map(|counts| unsafe { &mut *counts })
}

/// Adds to a counter of `CT_USAGE`, which all CPUs share.
#[inline(always)]
fn count(counter: impl FnOnce(&mut ConntrackUsage) -> *mut u64, change: u64) {
    let Some(usage) = CT_USAGE.get_ptr_mut(0) else { return };
    // SAFETY: an array element is never freed, and the reference only yields a field's address.
    let counter = counter(unsafe { &mut *usage });
    // SAFETY: it is a field of that element.
    unsafe { add(counter, change) };
}

#[inline(always)]
fn adjust(counts: &Array<i64>, slot: u32, change: i64) {
    if let Some(held) = counts.get_ptr_mut(slot) {
        // SAFETY: it is an array element.
        unsafe { add(held.cast(), change.cast_unsigned()) };
    }
}

/// The table's settings.
#[inline(always)]
pub(crate) fn conntrack_config() -> Result<&'static ConntrackConfig, DropReason> {
    CT_CONFIG.get(0).ok_or(DropReason::KernelRefused)
}

/// Adds atomically, with wrap-around.
///
/// # Safety
/// The pointer is to an aligned word of a map value.
#[inline(always)]
pub(super) unsafe fn add(counter: *mut u64, value: u64) {
    // The BPF target has no `AtomicU64::fetch_add`.
    #[cfg(target_arch = "bpf")]
    // SAFETY: by the contract.
    unsafe {
        core::arch::asm!("lock *(u64 *)({} + 0) += {}", in(reg) counter, in(reg) value);
    }
    #[cfg(not(target_arch = "bpf"))]
    // SAFETY: as above.
    unsafe { core::sync::atomic::AtomicU64::from_ptr(counter) }
        .fetch_add(value, core::sync::atomic::Ordering::Relaxed);
}
