//! The table of virtual addresses.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use overlay_common::MacAddr;

use crate::cluster::{Protocol, ServicePort};

/// Who answers for a virtual address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vip {
    /// The ports that `tasks` answer at; where there are none, all of them.
    pub ports: Vec<ServicePort>,
    /// The addresses of its tasks.
    pub tasks: Vec<(IpAddr, MacAddr)>,
    /// Ports with tasks of their own.
    pub pools: BTreeMap<PoolKey, Pool>,
}

impl Vip {
    /// The number of its tasks, those of all pools included.
    pub fn size(&self) -> usize {
        self.tasks.len() + self.pools.values().map(|pool| pool.tasks.len()).sum::<usize>()
    }
}

/// The port that a pool serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PoolKey {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port at the virtual address.
    pub port: u16,
    /// Whether the pool is for guests only.
    pub guests: bool,
}

/// The tasks of one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    /// Each task, and the next station on the way to it.
    pub tasks: Vec<(SocketAddr, MacAddr)>,
    /// Seconds for which a client stays with its task; 0 for no affinity.
    pub affinity: u32,
}
