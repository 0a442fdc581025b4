//! The paths that carry packets without outer headers.

use aya_ebpf::{
    helpers::bpf_ktime_get_coarse_ns,
    macros::map,
    maps::{Array, HashMap},
};
use overlay_common::{
    direct::{Deadline, DirectKey, MAX_DIRECT_PATHS},
    entropy,
    map::Net,
};

use super::{flags::NO_PREALLOC, network::net};

#[map]
static DIRECT_PATHS: HashMap<DirectKey, Deadline> = HashMap::with_max_entries(MAX_DIRECT_PATHS, NO_PREALLOC);
/// The period in which each slot last gave a sample. Not pinned: nothing in it matters after that period.
/// One element holds all slots, because the kernel pads each element to 8 bytes.
#[map]
static DIRECT_SAMPLES: Array<[u16; SAMPLE_SLOTS as usize]> = Array::with_max_entries(1, 0);

/// The most samples in a period, which lasts 2^31 ns.
const SAMPLE_SLOTS: u32 = 4096;
const PERIOD_BITS: u32 = 31;

/// Whether this node routes a network directly.
#[inline(always)]
pub(crate) fn is_direct_net(vni: u32) -> bool {
    net(vni).is_some_and(|net| net.flags & Net::DIRECT != 0)
}

/// Whether recent probes have passed a path.
#[inline(always)]
pub(crate) fn is_direct_path(key: &DirectKey, now: u64) -> bool {
    // SAFETY: as in `network::port`. A reused element has the deadline of another path, which decides about one packet.
    unsafe { DIRECT_PATHS.get(key) }.is_some_and(|deadline| deadline.nanos > now)
}

/// Whether a packet is the first of its kind in this period. Kinds that share a slot get different ones in the next.
#[inline(always)]
pub(crate) fn is_sample_due(kind: u64, now: u64) -> bool {
    let period = now >> PERIOD_BITS;
    let Some(slots) = DIRECT_SAMPLES.get_ptr_mut(0) else { return false };
    let slot = entropy::pick_index(SAMPLE_SLOTS, kind ^ period << 32) % SAMPLE_SLOTS;
    // SAFETY: an array element is never freed. A race gives a second sample.
    let last = unsafe { &mut (*slots)[slot as usize] };
    let is_due = *last != period as u16;
    if is_due {
        *last = period as u16;
    }
    is_due
}

/// The time in nanoseconds, with the precision of a timer tick.
#[inline(always)]
pub(crate) fn nanos() -> u64 {
    // SAFETY: the helper takes no arguments and returns a number.
    unsafe { bpf_ktime_get_coarse_ns() }
}
