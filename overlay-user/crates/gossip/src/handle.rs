//! The `Gossip` handle: the engine's main loop, and the operations that change the cluster.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use overlay_common::{Vni, probe::NodeId};
use overlay_model::cluster::{EndpointId, EndpointRequest, Service, ServiceId, error::MembershipError};
use overlay_util::tasks::Tasks;
use overlay_util::throttle::Throttle;
use tokio::{
    sync::{Mutex, Notify, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until},
};

use super::{
    bootstrap,
    engine::Gossiper,
    host::{Host, System},
    join::{self, JoinError},
    membership::{
        liveness::Alive,
        machine::Machine,
        record::{Definition, Key, Mode, NodeRecord},
    },
    options::{Options, Rtts},
    probe,
    transport::{Counters, SharedRing},
};

/// Polling interval when no updates arrive.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay for batching changes before they are announced.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// Interval at which peer state is saved.
pub(super) const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a save, so that a busy host with many endpoints does other work too.
const SAVE_THROTTLE: Throttle = Throttle { factor: 20, min: SAVE_INTERVAL, max: Duration::from_mins(1) };
/// Delay before retrying a failed bind: a newly assigned address may not be usable yet.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The handle of a running engine.
#[derive(Clone)]
pub struct Gossip {
    tasks: Tasks,
    pub(super) host: Arc<dyn Host>,
    pub(super) engine: Arc<Mutex<Gossiper>>,
    /// Wakes the main loop.
    pub(super) wake: Arc<Notify>,
    /// Signals that the view may have changed.
    pub(super) changed: Arc<Notify>,
    /// Set to stop the background tasks.
    stopped: watch::Sender<bool>,
    /// The node name and address may change at run time.
    pub(super) options: watch::Sender<Options>,
    pub(super) ring: Option<SharedRing>,
    pub(super) seeds: Arc<[SocketAddr]>,
    pub(super) counters: Arc<Counters>,
    pub(super) rtts: Rtts,
}

/// A node as this one sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The node name.
    pub name: String,
    /// The record that the node publishes about itself.
    pub record: NodeRecord,
    /// Its liveness.
    pub alive: Alive,
    /// Whether it was dead, and has sent only one heartbeat since.
    pub has_just_returned: bool,
    /// Its gossip address; `None` for this node and for peers not seen since the agent started.
    pub address: Option<SocketAddr>,
    /// The round-trip time, once measured.
    pub rtt: Option<Duration>,
}

impl Gossip {
    /// Joins the cluster: receives the peers' state, then publishes this node's records.
    ///
    /// # Errors
    ///
    /// Fails if the socket or the state directory is unusable, or another node has the same name.
    pub async fn join(options: Options) -> Result<Self, JoinError> {
        Self::join_as(NodeId::NONE, options).await
    }

    /// Like `join`, for a node whose programs reply to probes with an ID.
    pub async fn join_as(id: NodeId, options: Options) -> Result<Self, JoinError> {
        Self::join_on(Arc::new(System::new(id, &options)), options).await
    }

    pub(super) async fn join_on(host: Arc<dyn Host>, options: Options) -> Result<Self, JoinError> {
        let engine = Arc::new(Mutex::new(join::join(&options, &host).await?));
        let (wake, changed) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let stopped = watch::Sender::new(false);
        let gossip = Self {
            tasks: Tasks::default(),
            host,
            engine,
            wake,
            changed,
            stopped,
            ring: options.ring.clone(),
            seeds: options.seeds.clone().into(),
            counters: Arc::clone(&options.counters),
            rtts: Arc::clone(&options.rtts),
            options: watch::Sender::new(options),
        };
        gossip.wake_on_update().await;
        gossip.tasks.spawn_infallible("gossip", &gossip, |this| this.clone().until_stopped(this.run()));
        gossip.tasks.spawn_infallible("liveness probes", &gossip, |this| {
            let probing = probe::run(Arc::clone(&this.engine), Arc::clone(&this.host));
            this.until_stopped(probing)
        });
        gossip
            .tasks
            .spawn_infallible("key ring", &gossip, |this| this.clone().until_stopped(this.follow_ring()));
        Ok(gossip)
    }

    pub(super) async fn until_stopped(self, work: impl Future<Output = ()>) {
        let mut stopped = self.stopped.subscribe();
        tokio::select! {
            () = work => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
    }

    /// The supervisor of its background tasks.
    pub const fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    pub(super) async fn wake_on_update(&self) {
        let woken = Arc::clone(&self.wake);
        self.engine.lock().await.on_update(move || woken.notify_one()).await;
    }

    /// The main loop.
    async fn run(self) {
        let mut turn = interval(POLL_INTERVAL);
        turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut version, mut save_due, mut is_saved) = (0, Instant::now() + SAVE_INTERVAL, true);
        let (mut due, mut policies) = (Instant::now(), 0);
        loop {
            tokio::select! {
                _ = turn.tick() => {}
                () = self.wake.notified() => sleep(BATCH_DELAY).await,
                () = sleep_until(due) => {
                    due = self.engine.lock().await.gossip();
                    continue;
                }
            }
            let mut engine = self.engine.lock().await;
            if engine.needs_restart(self.address()) {
                let options = self.options.borrow().clone();
                let restarted = engine.respawn(&options.listen_config()).await;
                drop(engine);
                match restarted {
                    Ok(()) => self.wake_on_update().await,
                    Err(error) => {
                        tracing::error!("cannot gossip at {}: {error:#}; trying again", options.address);
                        sleep(RETRY_DELAY).await;
                    }
                }
                continue;
            }
            engine.poll().await;
            due = engine.gossip();
            if engine.version() != version {
                version = engine.version();
                self.changed.notify_one();
                is_saved = false;
                // An agent that crashes and then reaches no peer must not fall back to earlier policies.
                let latest = engine.machine.policy_version();
                if std::mem::replace(&mut policies, latest) != latest {
                    save_due = Instant::now();
                }
            }
            if !is_saved && Instant::now() >= save_due {
                let start = Instant::now();
                self.save_peers(&engine);
                (save_due, is_saved) = (Instant::now() + SAVE_THROTTLE.pause(start.elapsed()), true);
            }
        }
    }

    /// Applies a change to the state machine, then saves and publishes the resulting records.
    pub async fn change<T>(&self, work: impl FnOnce(&mut Machine) -> T) -> T {
        let mut engine = self.engine.lock().await;
        engine.machine.set_time(self.host.time());
        let done = work(&mut engine.machine);
        engine.flush().await;
        drop(engine);
        self.wake.notify_one();
        self.changed.notify_one();
        done
    }

    /// Creates a network.
    pub async fn create_network(
        &self,
        name: &str,
        vni: Option<Vni>,
        definition: Definition,
    ) -> Result<Vni, MembershipError> {
        self.change(|machine| machine.create_network(name, vni, definition)).await
    }

    /// Deletes a network that has no endpoints.
    pub async fn delete_network(&self, name: &str) -> Result<(), MembershipError> {
        self.change_with_retry(|machine| machine.delete_network(name)).await
    }

    /// Creates a service, waiting if its VIP must be leased first.
    pub async fn create_service(&self, id: &ServiceId, service: &Service) -> Result<(), MembershipError> {
        self.change_when_settled(|machine| machine.create_service(id, service.clone())).await
    }

    /// Adds a local endpoint, waiting if its address must be leased first.
    pub async fn add_endpoint(&self, request: &EndpointRequest) -> Result<EndpointId, MembershipError> {
        self.change_with_retry(|machine| machine.add_endpoint(request.clone())).await
    }

    /// Allocates an address of a subnet for an external IPAM client, waiting if a block must be leased first.
    pub async fn allocate_address(&self, network: &str, subnet: IpNet) -> Result<IpAddr, MembershipError> {
        self.allocate_address_for(None, network, subnet).await
    }

    /// The same for the container with this name, which gets its former address if that is free.
    pub async fn allocate_address_for(
        &self,
        name: Option<&str>,
        network: &str,
        subnet: IpNet,
    ) -> Result<IpAddr, MembershipError> {
        self.change_when_settled(|machine| machine.allocate_address_for(name, network, subnet)).await
    }

    /// Publishes a lost endpoint of this node again, as the peers remember it or else from `installed`.
    pub async fn recover_endpoint(
        &self,
        id: &EndpointId,
        installed: EndpointRequest,
    ) -> Result<(), MembershipError> {
        self.engine.lock().await.recover((u64::MAX, 0)).await;
        let key = Key::Endpoint(id.clone());
        self.change(
            |machine| {
                if machine.publishes(&key) { Ok(()) } else { machine.add_endpoint(installed).map(drop) }
            },
        )
        .await
    }

    /// Announces whether the interface of a local endpoint is up, if that has changed.
    pub async fn set_carrier(&self, id: &EndpointId, has_carrier: bool) {
        let node = self.options.borrow().node.clone();
        if self.lacks_carrier(&node, id).await == has_carrier {
            self.change(|machine| machine.set_carrier(id, has_carrier)).await;
        }
    }

    /// Deletes an endpoint of this node.
    pub async fn delete_endpoint(&self, id: &EndpointId) -> Result<(), MembershipError> {
        self.change(|machine| machine.delete_endpoint(id)).await
    }

    /// Records that the host of a silent node is up.
    pub async fn record_reply(&self, node: &str) {
        self.change(|machine| machine.record_reply(node)).await;
    }

    /// Updates this node's own record, for example its addresses.
    pub async fn set_node(&self, change: impl FnOnce(NodeRecord) -> NodeRecord) {
        self.change(|machine| machine.set_node(change)).await;
    }

    /// Removes a silent node from the cluster, and its addresses from the seeds.
    ///
    /// # Errors
    ///
    /// Fails if the node is up or does not exist.
    pub async fn remove_node(&self, name: &str) -> Result<(), MembershipError> {
        // Its gossip address is unknown if it has been silent since this agent started.
        let record = self.engine.lock().await.machine.known().node(name).cloned();
        self.change(|machine| machine.forget_node(name)).await?;
        let is_at = |node: &NodeRecord, ip| node.vteps.contains(&ip) || node.nat.public_address == Some(ip);
        // Another node may have its address by now.
        let others = self.peers().await;
        let is_its = |seed: &&SocketAddr| {
            record.as_ref().is_some_and(|node| is_at(node, seed.ip()))
                && !others.iter().any(|other| is_at(&other.record, seed.ip()))
        };
        self.engine.lock().await.retire(self.seeds.iter().filter(is_its).copied());
        Ok(())
    }

    /// The seeds, without those of nodes that have left or were removed.
    pub async fn current_seeds(&self) -> Vec<SocketAddr> {
        let engine = self.engine.lock().await;
        self.seeds.iter().filter(|seed| !engine.left().contains(seed)).copied().collect()
    }

    /// Announces that this node leaves permanently, which invalidates its records.
    pub async fn leave(&self) {
        self.set_node(|node| NodeRecord { mode: Mode::Leaving, ..node }).await;
        sleep(POLL_INTERVAL + BATCH_DELAY).await;
    }

    /// Announces a temporary shutdown, unless the node is leaving. Its records stay valid.
    pub async fn pause(&self) {
        self.set_node(|node| match node.mode {
            Mode::Leaving => node,
            Mode::Up | Mode::Upgrading => NodeRecord { mode: Mode::Upgrading, ..node },
        })
        .await;
        // Wait for the iteration that announces it, and for the peers' follow-up requests.
        sleep(POLL_INTERVAL + BATCH_DELAY).await;
        self.save_peers(&*self.engine.lock().await);
    }

    /// Saves the peers' records and gossip addresses.
    fn save_peers(&self, engine: &Gossiper) {
        if let Err(error) =
            engine.store.save_peers(engine.machine.known(), engine.machine.liveness(), engine.machine.name())
        {
            tracing::warn!(%error, "cannot save the state of the other nodes");
        }
        let dir = self.options.borrow().state_dir.clone();
        if engine.has_synced()
            && let Err(error) = bootstrap::found_cluster(&dir)
        {
            tracing::warn!(%error, "cannot save that this node has reached its cluster");
        }
        if self.ring.is_some()
            && let Err(error) = bootstrap::update_seeds(&dir, &engine.members(), engine.left())
        {
            tracing::warn!(%error, "cannot save the gossip addresses of the other nodes");
        }
    }

    /// Stops gossiping.
    pub async fn stop(&self) {
        // Unlike `send`, this succeeds when there are no receivers.
        self.stopped.send_replace(true);
        self.engine.lock().await.shutdown().await;
    }
}
