//! The maps of groups: who listens, how far ahead of its copies each sender is, and what the agent is to hear.

use aya_ebpf::{
    helpers::{bpf_ktime_get_ns, bpf_ringbuf_output},
    macros::map,
    maps::{Array, HashMap, PerCpuArray, RingBuf},
};
use overlay_common::map::{Fdb, GroupKey, HEARD_BYTES, Heard, MAX_COPYING, MAX_LISTENERS, pace};

use super::NO_PREALLOC;

#[map]
static GROUPS: HashMap<GroupKey, Fdb> = HashMap::with_max_entries(MAX_LISTENERS, NO_PREALLOC);
#[map]
static COPYING: Array<u64> = Array::with_max_entries(MAX_COPYING, 0);
#[map]
static HEARD: RingBuf = RingBuf::with_byte_size(HEARD_BYTES, 0);
/// How many copies were made of the frame that is looked at. In a map, whose content no verifier follows: it would go through
/// each number.
#[map]
static COPIES: PerCpuArray<u64> = PerCpuArray::with_max_entries(1, 0);
/// Where a message is put together. Not pinned, like the last: nothing in them outlives a frame.
#[map]
static MESSAGE: PerCpuArray<Message> = PerCpuArray::with_max_entries(1, 0);

/// The longest frame that is handed over: one of a jumbo network.
pub(crate) const MOST_HEARD: usize = 9216;

/// A message for the agent.
#[repr(C)]
pub(crate) struct Message {
    pub(crate) heard: Heard,
    pub(crate) frame: [u8; MOST_HEARD],
}

/// What a place in a list of listeners has: `None` behind the last.
#[inline(always)]
pub(crate) fn listener(key: &GroupKey) -> Option<Fdb> {
    // SAFETY: as in `super::port`.
    unsafe { GROUPS.get(key) }.copied()
}

/// Whether frames to groups are forwarded in a network: then a container here is told of broadcasts, be it their sender.
#[inline(always)]
pub(crate) fn has_multicast(vni: u32) -> bool {
    listener(&GroupKey::new(vni, GroupKey::ALL, false, 0)).is_some()
}

/// Whether a sender, by its place in `COPYING`, may have copies made.
#[inline(always)]
pub(crate) fn may_copy(place: u32) -> bool {
    let Some(due) = COPYING.get_ptr(place) else { return false };
    // SAFETY: it points to a word, aligned and never freed. Volatile: other CPUs write it meanwhile.
    pace::allows(unsafe { due.read_volatile() }, now())
}

/// Notes that copies were made for a sender. Of two CPUs that note at once one may be lost, which bounds a little less.
#[inline(always)]
pub(crate) fn note_copies(place: u32, copies: u64, each: u64) {
    if let Some(due) = COPYING.get_ptr_mut(place) {
        // SAFETY: as in `may_copy`.
        let before = unsafe { due.read_volatile() };
        // SAFETY: as above.
        unsafe { due.write_volatile(pace::after(before, now(), copies, each)) };
    }
}

#[inline(always)]
pub(crate) fn now() -> u64 {
    // SAFETY: the helper takes nothing and gives a number.
    unsafe { bpf_ktime_get_ns() }
}

/// The count of the copies of one frame.
#[inline(always)]
pub(crate) fn copies() -> Option<&'static mut u64> {
    // SAFETY: the element is this CPU's own, and a TC program is not interrupted by another on its CPU.
    COPIES.get_ptr_mut(0).map(|copies| unsafe { &mut *copies })
}

/// The room for a message.
#[inline(always)]
pub(crate) fn message() -> Option<&'static mut Message> {
    // SAFETY: the element is this CPU's own, a TC program is not interrupted by another on its CPU, and all bytes are values
    // of its fields.
    MESSAGE.get_ptr_mut(0).map(|message| unsafe { &mut *message })
}

/// Hands a message over whose frame has so many bytes, `MOST_HEARD` at most; whether there was room.
#[inline(always)]
pub(crate) fn hand_over(message: &mut Message, len: usize) -> bool {
    let size = (size_of::<Heard>() + len) as u64;
    // SAFETY: the map is a ring buffer, and the message has so many bytes.
    unsafe {
        bpf_ringbuf_output((&raw const HEARD).cast_mut().cast(), core::ptr::from_mut(message).cast(), size, 0)
            == 0
    }
}
