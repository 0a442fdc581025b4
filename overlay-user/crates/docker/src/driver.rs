//! The network driver: carries out the engine's requests through the agent.
//!
//! Every request is idempotent and may arrive after a crash of either side. Deletions that fail are retried later,
//! since the engine does not repeat them.

mod allocation;
mod conflicts;
mod deferred;
mod endpoint;
mod engine_state;
mod freed;
mod gateway_bridge;
mod guard;
mod hosts;
mod network;
mod ports;
mod problems;
mod project_addresses;
mod rejoin;
mod requester;
mod takeover;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use ipnet::IpNet;
use overlay_api::types::NewNetwork;
use tokio::sync::{RwLock, RwLockWriteGuard};

pub(super) use self::deferred::{is_placeholder, placeholder};
#[cfg(feature = "decoders")]
pub(super) use self::network::network_of;
use self::{freed::Freed, problems::Problems, rejoin::Rejoins};
use super::{
    agent::{AgentApi, AgentError},
    engine::Dockerd,
    snapshot::{Part, Snapshot},
    store::{Content, PendingDelete, Store},
    wire::Capabilities,
};

/// Name prefix of the devices that are handed to an engine.
pub(super) const DEVICE_PREFIX: &str = "oc";
/// The scope of the driver's networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The swarm: its managers create the network and allocate its addresses.
    Swarm,
    /// The cluster, without a swarm: each engine creates the network under the same name.
    Cluster,
}

/// An error for the engine: one sentence, with the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DriverError {
    /// The request cannot be carried out.
    #[error("{0}")]
    Refused(String),
    /// The agent does not respond, so the same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

type DriverResult<T> = Result<T, DriverError>;

/// The driver.
pub(super) struct Driver<A> {
    agent: A,
    scope: Scope,
    /// The engine's name for a driver that it finds by its socket.
    name: Option<String>,
    store: Mutex<Store>,
    /// Whether the agent encrypts a network whose options do not say.
    encrypts_by_default: bool,
    problems: Mutex<Problems>,
    rejoins: Mutex<Rejoins>,
    awaited_lines: Mutex<hosts::AwaitedLines>,
    /// The allocated networks that the cluster does not have yet.
    allocated: Mutex<BTreeMap<String, NewNetwork>>,
    /// Held while they are created.
    creating: tokio::sync::Mutex<()>,
    /// Each run of `delete_pending` holds a read lock.
    deleting: RwLock<()>,
    freed: Mutex<Freed>,
    /// Set after each allocation.
    pub(super) allocations: Part<()>,
    /// The names of Docker's own overlay networks by VNI, as last listed by the engine.
    builtin_vnis: Mutex<BTreeMap<u32, String>>,
    /// The endpoints of running containers, as last reported by the engine; `None` before its first report.
    running: Mutex<Option<BTreeSet<String>>>,
    /// The network that the latest request for each pool has named, until the engine creates that network.
    pool_names: Mutex<BTreeMap<IpNet, String>>,
    /// The swarm's data path address on this host.
    data_path: Mutex<Option<IpAddr>>,
    /// The number of requests that have failed because the agent was unavailable.
    outages: AtomicU64,
    pub(super) engine: Dockerd,
    pub(super) snapshot: Snapshot,
    /// Set when the problems may have changed.
    pub(super) findings: Part<()>,
}

impl<A: AgentApi> Driver<A> {
    pub(super) fn set_pool_name(&self, pool: IpNet, name: &str) {
        self.pool_names.lock().unwrap_or_else(PoisonError::into_inner).insert(pool, name.to_owned());
    }

    pub(super) fn take_pool_name(&self, pool: IpNet) -> Option<String> {
        self.pool_names.lock().unwrap_or_else(PoisonError::into_inner).remove(&pool)
    }

    fn rejoins(&self) -> MutexGuard<'_, Rejoins> {
        self.rejoins.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn new(agent: A, scope: Scope, store: Store) -> Self {
        Self {
            agent,
            scope,
            name: None,
            store: Mutex::new(store),
            encrypts_by_default: false,
            problems: Mutex::default(),
            rejoins: Mutex::default(),
            awaited_lines: Mutex::default(),
            allocated: Mutex::default(),
            creating: tokio::sync::Mutex::default(),
            deleting: RwLock::default(),
            freed: Mutex::default(),
            allocations: Part::default(),
            builtin_vnis: Mutex::default(),
            running: Mutex::default(),
            pool_names: Mutex::default(),
            data_path: Mutex::default(),
            outages: AtomicU64::new(0),
            engine: Dockerd::default(),
            snapshot: Snapshot::default(),
            findings: Part::default(),
        }
    }

    /// Sets whether the agent encrypts networks by default, which their MTU must allow for.
    pub(super) fn encrypting_by_default(self, encrypts_by_default: bool) -> Self {
        Self { encrypts_by_default, ..self }
    }

    pub(super) fn named(self, name: Option<String>) -> Self {
        Self { name, ..self }
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name.as_deref() == Some(name)
    }

    pub(super) const fn agent(&self) -> &A {
        &self.agent
    }

    pub(super) const fn scope(&self) -> Scope {
        self.scope
    }

    pub(super) fn state_dir(&self) -> PathBuf {
        self.lock().dir().to_owned()
    }

    /// Records that the engine got this error.
    pub(super) fn record_error(&self, error: &DriverError) {
        if matches!(error, DriverError::Unavailable(_)) {
            self.outages.fetch_add(1, Ordering::Relaxed);
            self.snapshot.host_events.touch();
        }
    }

    pub(super) fn outages(&self) -> u64 {
        self.outages.load(Ordering::Relaxed)
    }

    /// The driver's capabilities.
    pub(super) const fn capabilities(&self) -> Capabilities {
        // The engine's DNS requires global connectivity scope (libnetwork `agent.go`).
        let scope = match self.scope {
            Scope::Swarm => "global",
            Scope::Cluster => "local",
        };
        Capabilities { scope, connectivity_scope: "global" }
    }

    /// Clears the state after the engine has left its swarm. Networks are kept: the engine may still have them and will
    /// not create them again.
    pub(super) fn forget(&self) {
        self.allocated().clear();
        let Content { networks, images, .. } = self.read(Content::clone);
        if let Err(error) =
            self.update(|content| *content = Content { networks, images, ..Content::default() })
        {
            tracing::warn!("{error}");
        }
    }

    /// Removes endpoints from the store, by the engine's identifiers.
    pub(super) fn remove_endpoints(&self, gone: &BTreeSet<String>) {
        if let Err(error) = self.update(|content| content.endpoints.retain(|id, _| !gone.contains(id))) {
            tracing::warn!("{error}");
        }
    }

    /// Waits for the deletions that are under way, because a new endpoint may get the ID of a deleted endpoint. If the deletion of an
    /// endpoint in this network has failed, the returned guard also keeps it from being repeated.
    async fn finish_deletes(&self, network: &str) -> Option<RwLockWriteGuard<'_, ()>> {
        self.delete_pending().await;
        let guard = self.deleting.write().await;
        let is_pending =
            self.read(|content| content.pending_deletes.iter().any(|it| it.is_endpoint_in(network)));
        is_pending.then_some(guard)
    }

    pub(super) async fn delete_pending(&self) {
        let _running = self.deleting.read().await;
        for pending in self.read(|content| content.pending_deletes.clone()) {
            let result = match &pending {
                PendingDelete::Endpoint(id) => self.agent.delete_endpoint(id).await,
                PendingDelete::Network(name) => self.agent.delete_network(name).await,
            };
            match result.or_else(missing_is_done) {
                Ok(()) => {
                    if let Err(error) =
                        self.update(|content| content.pending_deletes.retain(|other| *other != pending))
                    {
                        tracing::warn!(%error, "cannot record a deletion in the driver's state");
                    }
                }
                Err(error) => {
                    tracing::debug!(?pending, %error, "deletion failed; will retry");
                    if matches!(error, AgentError::Unavailable(_)) {
                        return;
                    }
                }
            }
        }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Content) -> T) -> T {
        read(self.lock().content())
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Content)) -> DriverResult<()> {
        self.lock().change(change).map_err(|error| {
            DriverError::Refused(format!(
                "cannot save the driver's state: {error}; free space in the state directory or make it writable"
            ))
        })
    }

    /// Queues a deletion, and applies `also` in the same update.
    fn schedule_delete(&self, pending: PendingDelete, also: impl FnOnce(&mut Content)) -> DriverResult<()> {
        self.update(|content| {
            also(content);
            if !content.pending_deletes.contains(&pending) {
                content.pending_deletes.push(pending);
            }
        })
    }

    fn lock(&self) -> MutexGuard<'_, Store> {
        // A panic cannot leave partial changes, since they are made on a copy.
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn driver_error(error: AgentError) -> DriverError {
    match error {
        AgentError::Missing(why) | AgentError::Refused(why) => DriverError::Refused(why),
        AgentError::Unavailable(why) => DriverError::Unavailable(why),
    }
}

/// Treats "not found" as a successful deletion.
fn missing_is_done(error: AgentError) -> Result<(), AgentError> {
    if matches!(error, AgentError::Missing(_)) { Ok(()) } else { Err(error) }
}
