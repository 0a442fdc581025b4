//! `VIPS` and `TASKS`: the virtual addresses of services, and the endpoints that answer for them.

use super::map_type;
use crate::{Ip16, MacAddr};

/// Ports of virtual addresses, at most; one that answers at all ports has one entry.
pub const MAX_VIPS: u32 = 1 << 16;
/// Tasks of all virtual addresses, at most.
pub const MAX_TASKS: u32 = 1 << 18;

map_type! {
    /// The key of `VIPS`: a port of a virtual address.
    pub struct VipKey {
        /// The virtual address.
        pub vip: Ip16,
        /// VNI in host order.
        pub vni: u32,
        /// The port, big-endian; 0 for what holds of all that have no entry of their own.
        pub port: [u8; 2],
        /// The transport protocol; 0 with port 0.
        pub protocol: u8,
        /// 1 for an entry that holds for guests only; without one, they get what all get.
        pub guests: u8,
    } size 24, align 8
}

impl VipKey {
    /// The key of a port, big-endian.
    #[inline(always)]
    pub const fn new(vni: u32, vip: Ip16, protocol: u8, port: [u8; 2]) -> Self {
        Self { vip, vni, port, protocol, guests: 0 }
    }

    /// The key of the address itself.
    #[inline(always)]
    pub const fn all(vni: u32, vip: Ip16) -> Self {
        Self::new(vni, vip, 0, [0; 2])
    }
}

map_type! {
    /// The value of `VIPS`.
    pub struct Vip {
        /// How many tasks there are in `TASKS`, from index 0 on.
        pub tasks: u32,
        /// The port at a task, big-endian; 0 for the same.
        pub target: [u8; 2],
        /// 1 where the port has a pool of tasks of its own; 0 where it has those of its address.
        pub pooled: u16,
        /// Seconds for which a client stays with its task after it began a flow; 0 for no affinity.
        pub affinity: u32,
    } size 12, align 4
}

impl Vip {
    /// A number of tasks, each with this port, big-endian.
    pub const fn new(tasks: u32, target: [u8; 2]) -> Self {
        Self { tasks, target, pooled: 0, affinity: 0 }
    }

    /// A port with a pool of its own. Each task there names its port.
    pub const fn pool(tasks: u32, affinity: u32) -> Self {
        Self { tasks, target: [0; 2], pooled: 1, affinity }
    }
}

map_type! {
    /// The key of `TASKS`.
    pub struct TaskKey {
        /// The virtual address, or its port that has a pool.
        pub of: VipKey,
        /// Counts its tasks from 0.
        pub index: u32,
        pad: u32,
    } size 32, align 8
}

impl TaskKey {
    /// The key of a task.
    #[inline(always)]
    pub const fn new(of: VipKey, index: u32) -> Self {
        Self { of, index, pad: 0 }
    }
}

map_type! {
    /// The value of `TASKS`.
    pub struct Task {
        /// Its address.
        pub ip: Ip16,
        /// Its MAC address, or that of the next station on the way to it.
        pub mac: MacAddr,
        /// Its port in a pool, big-endian; else 0.
        pub port: [u8; 2],
    } size 24, align 8
}

impl Task {
    /// A task of all ports of a virtual address.
    pub const fn new(ip: Ip16, mac: MacAddr) -> Self {
        Self { ip, mac, port: [0; 2] }
    }
}

map_type! {
    /// The key of `TAKEN`, which counts the flows of this node's containers that a task was given.
    pub struct TakenKey {
        /// The virtual address.
        pub vip: Ip16,
        /// The task's address.
        pub task: Ip16,
        /// VNI in host order.
        pub vni: u32,
        pad: u32,
    } size 40, align 8
}

impl TakenKey {
    /// The key of a task of a virtual address.
    #[inline(always)]
    pub const fn new(vni: u32, vip: Ip16, task: Ip16) -> Self {
        Self { vip, task, vni, pad: 0 }
    }
}
