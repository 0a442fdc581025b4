//! The maps of services: which tasks a virtual address has, and which of them each flow goes to.
//!
//! `FLOWS` has the connections that a task has answered, for as long as they live, and grows with them. All others are in
//! `RECENT`, of a fixed size, where what was used longest ago gives way: so no container can push out another's idle
//! connection by sending much. Those of guests are in `GUESTS`, of a fixed size, too: anybody can open connections from
//! outside and never close them.

use aya_ebpf::{
    macros::map,
    maps::{Array, HashMap, LruHashMap, PerCpuArray, PerCpuHashMap},
};
use overlay_common::{
    DropReason, Ip16, copy,
    map::{
        Flow, FlowKey, MAX_CLIENTS, MAX_FLOWS, MAX_GUESTS, MAX_RECENT, MAX_TASKS, MAX_VIPS, TakenKey, Task,
        TaskKey, Vip, VipKey, client,
    },
};

use super::NO_PREALLOC;
use crate::service::Seen;

#[map]
static VIPS: HashMap<VipKey, Vip> = HashMap::with_max_entries(MAX_VIPS, NO_PREALLOC);
#[map]
static TASKS: HashMap<TaskKey, Task> = HashMap::with_max_entries(MAX_TASKS, NO_PREALLOC);
#[map]
static TAKEN: PerCpuHashMap<TakenKey, u64> = PerCpuHashMap::with_max_entries(MAX_TASKS, NO_PREALLOC);
#[map]
static FLOWS: HashMap<FlowKey, Flow> = HashMap::with_max_entries(MAX_FLOWS, NO_PREALLOC);
#[map]
static RECENT: LruHashMap<FlowKey, Flow> = LruHashMap::with_max_entries(MAX_RECENT, 0);
#[map]
static GUESTS: LruHashMap<FlowKey, Flow> = LruHashMap::with_max_entries(MAX_GUESTS, 0);
/// Room that the stack has not. Not pinned: nothing in it outlives a packet.
#[map]
static WORK: PerCpuArray<Work> = PerCpuArray::with_max_entries(1, 0);
#[map]
static CLIENTS: Array<u64> = Array::with_max_entries(MAX_CLIENTS, 0);

/// What `CLIENTS` says of a port: its container has had a flow that is translated.
const TRANSLATED: usize = 0;
/// The same: one of these is to a task by the task's own address.
const MOVED: usize = 1;

/// The flow of the packet that is looked at, in both views.
#[repr(C)]
pub(crate) struct Work {
    /// As the packet shows it.
    pub(crate) key: FlowKey,
    /// What is kept under that.
    pub(crate) flow: Flow,
    /// The key in the other view.
    pub(crate) other: FlowKey,
    /// What is kept under that.
    pub(crate) back: Flow,
    /// Where the task of a new flow is looked up.
    pub(crate) place: TaskKey,
    /// The task that was chosen, with its port.
    pub(crate) task: Task,
    /// Where the packet shows its flow.
    pub(crate) seen: Seen,
    /// VNI of the network whose virtual address a new flow is to, in host order; 0 for an endpoint's own address.
    pub(crate) vni: u32,
}

/// The room for the flow of one packet.
#[inline(always)]
pub(crate) fn work() -> Result<&'static mut Work, DropReason> {
    let work = WORK.get_ptr_mut(0).ok_or(DropReason::KernelRefused)?;
    // SAFETY: the element is this CPU's own, a TC program is not interrupted by another on its CPU, and all bytes are values
    // of its fields.
    Ok(unsafe { &mut *work })
}

/// A port of a virtual address.
#[inline(always)]
pub(crate) fn vip(key: &VipKey) -> Option<&'static Vip> {
    // SAFETY: as in `super::port`.
    unsafe { VIPS.get(key) }
}

/// A task of a virtual address.
#[inline(always)]
pub(crate) fn task(key: &TaskKey) -> Result<&'static Task, DropReason> {
    // SAFETY: as in `super::port`.
    unsafe { TASKS.get(key) }.ok_or(DropReason::NoBackend)
}

/// Counts a flow that a task is given.
#[inline(always)]
pub(crate) fn count_flow(vni: u32, vip: Ip16, task: Ip16) {
    super::raise(&TAKEN, &TakenKey::new(vni, vip, task));
}

/// Finds a connection that a task has answered; whether there is one.
#[inline(always)]
pub(crate) fn connection(key: &FlowKey, found: &mut Flow) -> bool {
    // SAFETY: as in `super::port`.
    let flow = if key.is_guest() { unsafe { GUESTS.get(key) } } else { unsafe { FLOWS.get(key) } };
    if let Some(flow) = flow {
        copy(found, flow);
    }
    flow.is_some()
}

/// Finds any other flow.
#[inline(always)]
pub(crate) fn recent(key: &FlowKey, found: &mut Flow) -> bool {
    // SAFETY: the element is never freed. Where it is given to another flow just now, that one's is read: 32 768 flows after
    // this one was used.
    let flow = if key.is_guest() { unsafe { GUESTS.get(key) } } else { unsafe { RECENT.get(key) } };
    if let Some(flow) = flow {
        copy(found, flow);
    }
    flow.is_some()
}

/// Keeps a flow until others need its place.
#[inline(always)]
pub(crate) fn remember(key: &FlowKey, flow: &Flow) {
    // Without an entry the next packet of the flow is looked at as its first.
    let _full = if key.is_guest() { GUESTS.insert(key, flow, 0) } else { RECENT.insert(key, flow, 0) };
}

/// Keeps a connection until it is closed; where there is no room, it is with the others.
#[inline(always)]
pub(crate) fn keep(key: &FlowKey, flow: &Flow) {
    let _full = if key.is_guest() { GUESTS.insert(key, flow, 0) } else { FLOWS.insert(key, flow, 0) };
}

/// Forgets a connection; what is with the others stays there.
#[inline(always)]
pub(crate) fn forget(key: &FlowKey) {
    if !key.is_guest() {
        let _gone = FLOWS.remove(key);
    }
}

/// Whether frames to the container behind a port may be of translated flows.
#[inline(always)]
pub(crate) fn is_client(ifindex: u32) -> bool {
    CLIENTS.get(client(ifindex)).is_some_and(|flags| *flags != 0)
}

/// Whether frames of the container behind a port to tasks by their own addresses may be of translated flows.
#[inline(always)]
pub(crate) fn has_moved(ifindex: u32) -> bool {
    CLIENTS.get(client(ifindex)).is_some_and(|flags| flags.to_ne_bytes()[MOVED] != 0)
}

/// Notes that the container behind a port has a translated flow; `direct`: to a task's own address.
#[inline(always)]
pub(crate) fn set_client(ifindex: u32, direct: bool) {
    let flag = if direct { MOVED } else { TRANSLATED };
    if let Some(flags) = CLIENTS.get_ptr_mut(client(ifindex)) {
        // SAFETY: the place is this map's own and never freed. A byte is written at once, whatever other CPUs write beside it.
        unsafe { (*flags.cast::<[u8; 8]>())[flag] = 1 };
    }
}
