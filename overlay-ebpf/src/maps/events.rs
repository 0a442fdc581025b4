//! The ring buffer of events, its rate limits, and the count of the events that either has refused.

use aya_ebpf::{
    bindings::BPF_RB_AVAIL_DATA,
    helpers::{bpf_ktime_get_ns, bpf_ringbuf_output},
    macros::map,
    maps::{PerCpuArray, RingBuf},
};
use overlay_common::{
    conntrack::Seconds,
    map::{EVENT_FRAME_BYTES, EVENT_RATE_SLOTS, EVENT_RING_BYTES, Event, EventHeader, EventRate},
};

#[map]
static EVENTS: RingBuf = RingBuf::with_byte_size(EVENT_RING_BYTES, 0);
#[map]
static EVENTS_LOST: PerCpuArray<u64> = PerCpuArray::with_max_entries(1, 0);
/// Not pinned: nothing in it matters after a second.
#[map]
static EVENT_RATES: PerCpuArray<EventRate> = PerCpuArray::with_max_entries(EVENT_RATE_SLOTS, 0);
/// Where a sample is built, since the fast path has no context. Not pinned.
#[map]
static SAMPLE: PerCpuArray<EventRecord> = PerCpuArray::with_max_entries(1, 0);

/// An event as it is queued.
#[repr(C)]
pub(crate) struct EventRecord {
    pub(crate) header: EventHeader,
    pub(crate) frame: [u8; EVENT_FRAME_BYTES],
    /// How much of `frame` is queued.
    pub(crate) len: usize,
}

/// Whether the rate limit in this slot admits another event.
#[inline(always)]
pub(crate) fn admit_event(slot: u32, now: Seconds) -> bool {
    let Some(rate) = EVENT_RATES.get_ptr_mut(slot) else { return false };
    // SAFETY: the element is per-CPU, and TC and XDP programs do not preempt each other on a CPU.
    let rate = unsafe { &mut *rate };
    rate.admit(now)
        && (!rate.is_burst() || EVENTS.query(BPF_RB_AVAIL_DATA.into()) < u64::from(EVENT_RING_BYTES / 4 * 3))
}

/// Completes an event, and queues it with the current time. Returns false if the ring buffer is full.
#[inline(always)]
pub(crate) fn submit_event(record: &mut EventRecord, complete: impl FnOnce(&mut EventRecord)) -> bool {
    // SAFETY: the helper takes no arguments and returns a number.
    record.header.time_ns = unsafe { bpf_ktime_get_ns() };
    complete(record);
    let len = record.len.min(EVENT_FRAME_BYTES);
    let (map, size) = ((&raw const EVENTS).cast_mut().cast(), (size_of::<EventHeader>() + len) as u64);
    // SAFETY: the map is a ring buffer, and the record is at least `size` bytes long.
    unsafe { bpf_ringbuf_output(map, core::ptr::from_mut(record).cast(), size, 0) == 0 }
}

/// Queues an `Event::DIRECT`, unless the ring buffer is nearly full. `copy` returns the length of the frame that it has written.
#[inline(always)]
pub(crate) fn submit_sample(vni: u32, copy: impl FnOnce(&mut [u8; EVENT_FRAME_BYTES]) -> Option<usize>) {
    let Some(record) = SAMPLE.get_ptr_mut(0) else { return };
    // SAFETY: as in `admit_event`.
    let record = unsafe { &mut *record };
    if EVENTS.query(BPF_RB_AVAIL_DATA.into()) < u64::from(EVENT_RING_BYTES / 8 * 7) {
        (record.header.event, record.header.vni) = (Event(Event::DIRECT), vni);
        submit_event(record, |record| record.len = copy(&mut record.frame).unwrap_or_default());
    }
}

#[inline(always)]
pub(crate) fn count_lost_event() {
    if let Some(count) = EVENTS_LOST.get_ptr_mut(0) {
        // SAFETY: as in `admit_event`.
        unsafe { *count += 1 };
    }
}
