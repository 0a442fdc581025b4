//! What the engine has, as last listed. Each part is listed and used on its own, so that a slow one delays no other.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use tokio::{sync::watch::Sender, time::Instant};

use super::engine::{Container, DaemonConfig, Networks, Requested, Services};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Listing<V> {
    /// The engine does not respond, so the last findings stay.
    #[default]
    Unknown,
    /// Only a manager has this part.
    NoManager,
    Current(Arc<V>),
}

/// A part of the snapshot. One without content stands for events.
pub(super) struct Part<V>(pub(super) Sender<Listing<V>>);

impl<V> Default for Part<V> {
    fn default() -> Self {
        Self(Sender::new(Listing::Unknown))
    }
}

impl<V> Part<V> {
    pub(super) fn set(&self, view: V) {
        self.0.send_replace(Listing::Current(Arc::new(view)));
    }

    pub(super) fn forget(&self) {
        self.0.send_replace(Listing::Unknown);
    }

    /// Wakes the jobs of this part.
    pub(super) fn touch(&self) {
        self.0.send_modify(|_| {});
    }

    pub(super) fn current(&self) -> Option<Arc<V>> {
        if let Listing::Current(view) = &*self.0.borrow() { Some(Arc::clone(view)) } else { None }
    }
}

#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) host_events: Part<()>,
    pub(super) swarm_events: Part<()>,
    pub(super) node_events: Part<()>,
    pub(super) host: Part<HostView>,
    /// All containers, also the stopped ones. There may be thousands.
    pub(super) inventory: Part<Vec<Container>>,
    pub(super) swarm: Part<SwarmView>,
    /// Unlike `swarm`, this is set only when it changes.
    pub(super) ports: Part<PortsView>,
}

/// What runs on this host.
#[derive(Debug)]
pub(super) struct HostView {
    /// When the listing began.
    pub(super) listed: Instant,
    pub(super) networks: Networks,
    /// The running containers, by the engine's identifiers of their endpoints.
    pub(super) containers: HashMap<String, Arc<Container>>,
    /// All running containers, including those without an endpoint.
    pub(super) running: Vec<Arc<Container>>,
    pub(super) daemon: DaemonConfig,
}

/// A manager's view of the swarm.
#[derive(Debug)]
pub(super) struct SwarmView {
    pub(super) services: Services,
    pub(super) networks: Arc<Networks>,
    pub(super) is_leader: bool,
}

/// The part of that view which concerns published ports.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PortsView {
    pub(super) requested: BTreeMap<String, Requested>,
    pub(super) networks: Arc<Networks>,
    pub(super) is_leader: bool,
}
