//! The VIP table.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use overlay_common::MacAddr;

use crate::cluster::{NodePort, Protocol, Published, ServicePort};

/// The backends of a VIP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vip {
    /// The ports that `backends` serve, sorted; empty for all ports.
    pub ports: Vec<ServicePort>,
    /// The addresses of the backends.
    pub backends: Vec<(IpAddr, MacAddr)>,
    /// Ports with their own backends.
    pub backend_sets: BTreeMap<BackendSetKey, BackendSet>,
    /// Whether the address has other uses, so that only the ports of `backend_sets` are translated and none is
    /// rejected. Only for addresses behind the gateway.
    pub is_shared: bool,
    /// Whether the clients of published ports reach only the `backend_sets` for `Clients::External`.
    pub lists_published: bool,
}

impl Vip {
    /// The number of backends, including those of all backend sets.
    pub fn size(&self) -> usize {
        self.backends.len()
            + self.backend_sets.values().map(|set| set.backends.len() + set.draining.len()).sum::<usize>()
    }

    /// Leads the clients of each published port from that number to its target on the backends.
    pub(super) fn list_published<'c>(&mut self, ports: impl Iterator<Item = (&'c NodePort, &'c Published)>) {
        self.lists_published = true;
        for (at, to) in ports {
            let key = BackendSetKey { protocol: at.protocol, port: at.port, clients: Clients::External };
            let backends = self.backends.iter().map(|(ip, mac)| ((*ip, to.port).into(), *mac)).collect();
            self.backend_sets.insert(key, BackendSet { backends, ..BackendSet::default() });
        }
    }
}

/// The port that a backend set serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendSetKey {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port on the VIP.
    pub port: u16,
    /// The clients that the set is for.
    pub clients: Clients,
}

/// A kind of client. One without a backend set of its own uses that of the kind before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clients {
    /// Those that address the VIP itself.
    Internal,
    /// External clients of a published port or an external IP.
    External,
    /// This host and its pods, as clients of a published port or an external IP.
    Node,
}

/// The backends of one port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackendSet {
    /// Each backend, with the MAC address of its next hop.
    pub backends: Vec<(SocketAddr, MacAddr)>,
    /// Backends that keep their flows but get no new ones. None of them is in `backends`. Established TCP connections
    /// keep their backend in any case.
    pub draining: BTreeSet<SocketAddr>,
    /// Whether packets are dropped, instead of rejected, while `backends` is empty.
    pub drops_if_empty: bool,
    /// The session affinity timeout in seconds; 0 for no affinity.
    pub affinity: u32,
}
