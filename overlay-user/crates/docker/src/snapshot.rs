//! What the engine has, as last listed. Each part is listed and used on its own, so that a slow one delays no other.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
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
    /// The same as `host`. While the engine boots, it has only the containers of the `unlisted` endpoints.
    pub(super) identifiable: Part<HostView>,
    /// The endpoints that the engine has created since it last served its API.
    pub(super) unlisted: Part<BTreeSet<String>>,
    /// All containers, also the stopped ones. There may be thousands.
    pub(super) inventory: Part<Vec<Container>>,
    pub(super) orphans: Part<OrphansView>,
    pub(super) failed_restarts: Part<FailedRestarts>,
    pub(super) swarm: Part<SwarmView>,
    /// Unlike `swarm`, this is set only when it changes.
    pub(super) ports: Part<PortsView>,
    pub(super) managers: Part<ManagersView>,
    /// Whether this host may be the swarm's leader. It is checked while the allocator holds addresses here.
    pub(super) may_lead: Part<bool>,
    /// This manager's node ID. It is set whenever allocations of the swarm may have failed.
    pub(super) failed_allocations: Part<String>,
}

impl Snapshot {
    /// Has the container of a new endpoint listed.
    pub(super) fn expect_container(&self, endpoint: &str) {
        self.host_events.touch();
        if self.host.current().is_none() {
            self.unlisted.0.send_modify(|listing| match listing {
                Listing::Current(all) => _ = Arc::make_mut(all).insert(endpoint.to_owned()),
                Listing::Unknown | Listing::NoManager => {
                    *listing = Listing::Current(Arc::new([endpoint.to_owned()].into()));
                }
            });
        }
    }
}

/// What runs on this host.
#[derive(Clone, Debug)]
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

impl HostView {
    pub(super) fn new(listed: Instant, networks: Networks, daemon: DaemonConfig) -> Self {
        Self { listed, networks, containers: HashMap::new(), running: Vec::new(), daemon }
    }

    pub(super) fn add(&mut self, container: Container) {
        let container = Arc::new(container);
        self.containers.extend(container.networks.keys().map(|id| (id.clone(), Arc::clone(&container))));
        self.running.push(container);
    }

    /// The name of the routing mesh's network.
    pub(super) fn ingress(&self) -> Option<&String> {
        self.networks.values().find(|network| network.mesh_vni.is_some()).map(|network| &network.name)
    }
}

/// The driver's endpoints that the engine no longer has.
pub(super) struct OrphansView {
    pub(super) host: Arc<HostView>,
    /// Since when each endpoint has had no container, by the engine's identifier.
    pub(super) orphans: BTreeMap<String, Instant>,
}

/// The stopped containers in our networks that their restart policy has failed to start.
pub(super) struct FailedRestarts {
    /// The value of `Driver::outages` before the containers were inspected.
    pub(super) outages: u64,
    /// Each container with the engine's error.
    pub(super) containers: Vec<(Container, String)>,
}

/// The other managers that lack this plugin.
pub(super) struct ManagersView {
    pub(super) plugin: String,
    pub(super) host_names: Vec<String>,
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
