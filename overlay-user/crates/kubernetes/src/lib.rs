//! The `kubernetes` engine, which reads the cluster from an API server.
//!
//! It watches Nodes, Services, `EndpointSlices` and NetworkPolicies. Each node allocates addresses from its own podCIDRs,
//! so Namespaces and the Pods of other nodes are watched only while a policy is enforced.
//! `watch` feeds the `View`, which is pure and turns objects into the agent's events. `assumptions` finds the objects that
//! contradict the view. `announce` updates this node's Node object.
//!
//! # The paths of packets
//!
//! - **A packet to a remote pod** goes through the gateway. The route's next hop is the remote host, whose FDB entry
//!   has the VTEP. `pod_mac` derives the pod's MAC address from that host's MAC address and the destination IP address,
//!   so the receiver gets an ordinary frame.
//! - **A ClusterIP** is outside the subnets and has no FDB entry. `service::locate` finds it in `VIPS`, and the gateway
//!   forwards the translated packet. The host reaches it through a route to its own interface (`agent/host_routes.rs`).
//! - **A NodePort** is translated to the ClusterIP by nftables, and then works like a published port.
//! - **A backend that is not a pod**, such as the API server, is reached through the host. The host's own connection to
//!   such a backend is hairpinned back to the host with the VIP as its source. If the backend is on the host itself,
//!   nftables changes that source to the backend's address. The mark `BALANCED` keeps the host from applying DNAT a
//!   second time.
//! - **During a migration**, the pod CIDR of a node without an agent is outside the network. Its packets leave through
//!   the host, unmasqueraded, and follow flannel's routes (`kubernetes/src/migration.rs`).
//! - **A load balancer's address or a NodePort with a `Local` policy** is also a VIP, for its ports only. So a pod's
//!   connection to it is translated at the pod, and keeps its source address.

mod announce;
mod assumptions;
mod claims;
mod client;
mod deprecated;
mod flannel;
mod foreign_device;
mod health_checks;
mod migration;
mod node;
mod objects;
mod own_node;
mod pods;
mod policy;
mod proxy;
mod service;
mod slice;
#[cfg(test)]
mod tests;
mod topology;
mod view;
mod warnings;
mod watch;

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use overlay_model::{
    cluster::{EndpointId, EndpointRequest},
    config::Config,
    paths::{Paths, state::PODS},
    problem::{Finding, Problem},
    tables::event::Event,
};
use overlay_util::{
    state_file::{Loaded, StateFile},
    tasks::Tasks,
};
use tokio::{
    sync::watch::Sender,
    time::{sleep, timeout},
};

pub use self::{
    announce::leave,
    client::{cause, choose_proxy},
    node::Announcement,
    own_node::{check_migration, node_address},
    pods::PodError,
};
use self::{
    pods::{Pods, SavedPods},
    view::View,
};

/// The name of the pod network.
pub const NETWORK: &str = "pods";
/// The file in the state directory with the names of this node's pods.
pub const PODS_FILE: &str = PODS.name;
/// The file in the run directory with the URL of the kubelet's API server.
pub const SERVER_FILE: &str = "api-server";
/// How long a starting agent waits for the initial sync before it serves requests without a cluster.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new pod waits for its rules to become known; less than the plugin waits for the agent.
const RULES_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a new pod waits for the claim of its addresses.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay of `Changes::settled`.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// A handle to the engine.
#[derive(Clone)]
pub struct Kubernetes(Arc<Shared>);

struct Shared {
    tasks: Tasks,
    view: Mutex<View>,
    changed: Sender<()>,
    pods_file: StateFile,
}

/// Wakes its holder when the engine may have new events.
pub struct Changes(tokio::sync::watch::Receiver<()>);

impl Changes {
    /// Waits for the next change. The first call returns at once.
    pub async fn next(&mut self) {
        // The engine's tasks keep the sender for as long as the runtime lives.
        let _open = self.0.changed().await;
    }

    /// Like `next`, for work that reads all objects. It holds the view's lock, so the agent must get the change first.
    async fn settled(&mut self) {
        self.next().await;
        sleep(SETTLE_TIME).await;
        self.0.mark_unchanged();
    }
}

impl Kubernetes {
    /// The supervisor of its background tasks.
    pub fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// Starts watching the API server. `is_attached` reports whether an endpoint still has a device from a previous
    /// agent.
    pub async fn start(
        paths: &Paths,
        config: &Config,
        own: Announcement,
        is_attached: impl Fn(&EndpointId) -> bool + Send + 'static,
    ) -> anyhow::Result<Self> {
        let server = client::connect(paths, &config.cluster.kubernetes).await?;
        let pods_file = PODS.at(&paths.state_dir);
        // A power failure may corrupt the file, which is no loss because it also ends the pods.
        let saved = match pods_file.load(|text| serde_json::from_slice(text).ok()) {
            Ok(Loaded::Found(saved)) => saved,
            Ok(Loaded::Missing | Loaded::Corrupt) | Err(_) => SavedPods::default(),
        };
        let pods = Pods::new(&config.node.name, saved, is_attached);
        let mut view = View::new(&config.node.name, &config.cluster.kubernetes, own, pods);
        view.public_address = config.node.public_address;
        let view = Mutex::new(view);
        let this =
            Self(Arc::new(Shared { tasks: Tasks::default(), view, changed: Sender::new(()), pods_file }));
        foreign_device::read_routes(&this);
        let (tasks, connected) = (this.tasks(), (this.clone(), server));
        tasks.spawn_infallible("foreign devices", &this, foreign_device::run);
        watch::spawn_all(tasks, &connected);
        tasks.spawn_infallible("Events", &connected, |(this, server)| warnings::run(this, server));
        tasks.spawn_infallible("the Node's annotations", &connected, |(this, server)| {
            announce::run(this, server)
        });
        tasks.spawn_infallible("the addresses of new pods", &connected, |(this, server)| {
            announce::run_claims(this, server)
        });
        tasks.spawn_infallible("health check ports", &this, health_checks::run);
        let healthz = (this.clone(), config.cluster.kubernetes.healthz_port);
        tasks.spawn_infallible("the healthz port", &healthz, |(this, port)| proxy::run(this, port));
        // On timeout, `take_events` reports what is still missing.
        this.wait_while(INITIAL_SYNC_TIMEOUT, |view| !view.is_synced()).await;
        Ok(this)
    }

    /// Subscribes to changes.
    pub fn changes(&self) -> Changes {
        let mut receiver = self.0.changed.subscribe();
        receiver.mark_changed();
        Changes(receiver)
    }

    /// The changes since the last call.
    pub fn take_events(&self) -> Vec<Event> {
        let mut view = self.view();
        let summary = |view: &View| (view.pods.saved().cidr.clone(), view.pods.saved().has_policies);
        let (before, events) = (summary(&view), view.take_events());
        let has_changed = summary(&view) != before;
        drop(view);
        if has_changed {
            self.save_pods();
            self.wake();
        }
        events
    }

    /// Sets what this node announces to the others.
    pub fn announce(&self, own: Announcement) {
        if self.view().own != own {
            self.change(|view| view.own = own);
        }
    }

    /// Waits for the objects that determine a new pod's rules. If they do not arrive, `add_endpoint` fails.
    pub async fn wait_for_rules(&self, name: Option<&str>) {
        let is_pending = |view: &View| {
            matches!(view.check_rules_known(name), Err(PodError::PoliciesPending | PodError::UnknownPod(_)))
        };
        self.wait_while(RULES_TIMEOUT, is_pending).await;
    }

    /// Waits until the API server tells the other nodes which Pod has a new endpoint. The pod starts even if it does not.
    pub async fn wait_for_claim(&self, id: &EndpointId) {
        let Some(endpoint) = self.view().pods.get(id) else { return };
        self.wait_while(CLAIM_TIMEOUT, |view| view.awaits_claim(&endpoint)).await;
    }

    /// Allocates a pod's addresses. The host's addresses are fixed.
    pub fn add_endpoint(&self, request: &EndpointRequest) -> Result<EndpointId, PodError> {
        let id = self.change(|view| view.add_endpoint(request))?;
        self.save_pods();
        Ok(id)
    }

    /// Releases a pod's addresses.
    pub fn delete_endpoint(&self, id: &EndpointId) {
        self.change(|view| {
            view.detached
                .record(view.pods.get(id).into_iter().flat_map(|endpoint| endpoint.ips), Instant::now());
            view.pods.delete(id);
        });
        self.save_pods();
    }

    /// The endpoints of this node's pods.
    pub fn pods(&self) -> Vec<EndpointId> {
        let pods = &self.view().pods;
        pods.endpoints().map(|endpoint| endpoint.id()).chain(pods.stranded().keys().cloned()).collect()
    }

    /// Whether a pod has addresses from a previous pod CIDR.
    pub fn is_stranded(&self, id: &EndpointId) -> bool {
        self.view().pods.stranded().contains_key(id)
    }

    /// Problems that make pods unreachable.
    pub fn problems(&self) -> Vec<Problem> {
        self.view().problems()
    }

    /// The Pods and Nodes that contradict what this node assumes.
    pub fn findings(&self) -> Vec<Finding> {
        assumptions::compare(&self.view(), Instant::now())
    }

    /// The address of this node's Node.
    pub fn node_address(&self) -> Option<IpAddr> {
        let view = self.view();
        view.objects.node(&view.name)?.address
    }

    /// The names of the Nodes that are not ready.
    pub fn not_ready_nodes(&self) -> BTreeSet<String> {
        let view = self.view();
        view.objects.nodes().filter(|(_, node)| node.is_not_ready).map(|(name, _)| name.to_owned()).collect()
    }

    /// Posts an Event while the rules of a local pod do not fit into a list.
    pub fn report_overflow(&self, problem: Option<Problem>) {
        if self.view().overflow != problem {
            self.change(|view| view.overflow = problem);
        }
    }

    /// A warning about the enforcement of network policies.
    pub fn note(&self) -> Option<Problem> {
        self.view().note()
    }

    fn save_pods(&self) {
        let mut view = self.view();
        if view.pods.take_file_lost() {
            self.0.pods_file.mark_lost();
        }
        let text = serde_json::to_vec(view.pods.saved()).unwrap_or_default();
        if let Err(error) = self.0.pods_file.write(&text) {
            tracing::warn!(file = %self.0.pods_file.path().display(), %error, "cannot save the pod names");
        }
    }

    /// Waits until the view no longer meets a condition, or for the limit.
    async fn wait_while(&self, limit: Duration, is_pending: impl Fn(&View) -> bool) {
        let mut changes = self.changes();
        let ended = async {
            while is_pending(&self.view()) {
                changes.next().await;
            }
        };
        let _timed_out = timeout(limit, ended).await;
    }

    fn view(&self) -> MutexGuard<'_, View> {
        self.0.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, change: impl FnOnce(&mut View) -> T) -> T {
        let result = change(&mut self.view());
        self.wake();
        result
    }

    fn wake(&self) {
        self.0.changed.send_replace(());
    }
}
