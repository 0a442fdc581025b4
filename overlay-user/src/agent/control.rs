//! The agent's implementation of the API.
//!
//! A request that changes the cluster is one value, an `Edit`:
//!
//! 1. `admit` (`agent/control/edit.rs`) resolves labels and short names, and checks that this host can provide the
//!    result.
//! 2. `Store::apply` validates and stores it. Without a store the engine refuses, and `file` responds with the text for
//!    `cluster.toml`.
//! 3. The agent applies the engine's events, and `edited` reads the object for the response.

mod connections;
mod edit;
mod endpoints;
mod flows;
mod label_ports;
mod networks;
mod peers;
mod perf;
mod ping;
mod policies;
mod published;
mod runtime;
mod traces;

use std::{collections::BTreeMap, future::Future, path::Path, sync::Arc, time::Duration};

use overlay_api::{
    server::{ApiError, ApiResult, Control, Edit, EditOptions, Edited},
    types::{
        Accepted, Change, ConnectionList, ConnectionQuery, DropInfo, EndpointAdd, IpamFault, IpamInfo,
        KeyInfo, KeyInstall, KeyInstalled, LabelledEndpoint, Lease, Leased, NetworkInfo, NodeInfo, NodeKey,
        Notes, PerfConnect, PerfResult, PerfServe, PerfServer, Ping, PortsPublish, PublishedInfo, Reserve,
        RouteInfo, Row, ServiceInfo, Status, Table,
    },
};
use overlay_host::netns::NamespaceFds;
use overlay_model::{cluster::Route, names};
use tokio::{
    sync::{Mutex, MutexGuard, RwLock},
    time::{sleep, timeout},
};

use self::{runtime::Runtimes, traces::Traces};
use super::{Agent, Shared, Update, health::Heartbeat, report};
use crate::engine::{Engine, Feature, Rejected, members};

/// How long the response to an edit waits for the programs that this edit needs. The client waits longer.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The API server's handle to the agent.
#[derive(Clone)]
pub(super) struct Handle {
    agent: Shared,
    runtimes: Arc<Runtimes>,
    /// Held while the connection table is read, so that concurrent requests take one thread.
    connection_scan: Arc<Mutex<()>>,
    /// Shared by the deletions of endpoints that are under way. An addition waits for them, because it may get a deleted ID, and a
    /// deletion continues after its client has timed out.
    deletions: Arc<RwLock<()>>,
    perf: Arc<perf::Slots>,
    traces: Arc<Traces>,
}

impl Handle {
    pub(super) fn new(agent: Shared, run_dir: &Path, heartbeat: Heartbeat) -> Self {
        let runtimes = Arc::new(Runtimes::new(run_dir, heartbeat));
        let traces = Arc::new(Traces::new(run_dir));
        Self {
            agent,
            runtimes,
            connection_scan: Arc::default(),
            deletions: Arc::default(),
            perf: Arc::default(),
            traces,
        }
    }

    /// The engine, for calls that must not hold the agent's lock.
    async fn engine(&self) -> Arc<dyn Engine> {
        Arc::clone(&self.agent.lock().await.engine)
    }

    /// Locks the agent once the programs are loaded that a request waits for.
    async fn lock_when_loaded(&self, is_waiting: impl Fn(&Agent) -> bool) -> MutexGuard<'_, Agent> {
        loop {
            let agent = self.agent.lock().await;
            if !is_waiting(&agent) {
                return agent;
            }
            drop(agent);
            sleep(LOAD_POLL_INTERVAL).await;
        }
    }

    /// The objects that are stored but not in effect.
    async fn rejected(&self) -> Rejected {
        match self.engine().await.store() {
            Some(store) => store.rejected().await,
            None => Rejected::default(),
        }
    }

    /// Runs `work` in its own task, so that it finishes even if the client disconnects.
    async fn to_completion<T, F>(&self, work: impl FnOnce(Self) -> F) -> ApiResult<T>
    where
        T: Send + 'static,
        F: Future<Output = ApiResult<T>> + Send + 'static,
    {
        tokio::spawn(work(self.clone()))
            .await
            .unwrap_or_else(|error| Err(ApiError::failed(format!("the agent failed: {error}; see its log"))))
    }

    /// Applies the engine's pending changes, so that the response reflects a write.
    async fn apply_changes(&self) -> ApiResult<()> {
        self.to_completion(|this| async move {
            this.agent.lock().await.apply_changes().await;
            Ok(())
        })
        .await
    }
}

/// The single object of a `kind` that has `name`.
fn only_match<T>(mut matches: impl Iterator<Item = T>, kind: &str, name: &str) -> ApiResult<T> {
    match (matches.next(), matches.next()) {
        (Some(only), None) => Ok(only),
        (Some(_), Some(_)) => {
            let key = if kind == "network" { "name" } else { "ID" };
            Err(ApiError::conflict(format!(
                "more than one {kind} is named {name:?}; specify it by its {key}"
            )))
        }
        (None, _) => {
            Err(ApiError::not_found(format!("there is no {kind} {name:?}; see `overlay {kind} list`")))
        }
    }
}

impl Control for Handle {
    async fn edit(&self, edit: Edit) -> ApiResult<Edited> {
        self.edit_with(edit, EditOptions::default()).await
    }

    async fn edit_with(&self, mut edit: Edit, options: EditOptions) -> ApiResult<Edited> {
        self.admit(&mut edit, options).await?;
        let engine = self.engine().await;
        let Some(store) = engine.store() else {
            return Err(engine.refuse_edit(edit, options, self.agent.lock().await.state.cluster()));
        };
        let before = if let Edit::UpdateNetwork(name, _) = &edit {
            self.agent.lock().await.state.network(name).ok().cloned()
        } else {
            None
        };
        let was_waiting = self.agent.lock().await.reconciler.is_waiting();
        store.apply(edit.clone(), options).await?;
        self.apply_changes().await?;
        if !was_waiting {
            drop(timeout(LOAD_TIMEOUT, self.lock_when_loaded(|agent| agent.reconciler.is_waiting())).await);
        }
        let mut edited = self.edited(edit, options).await?;
        if let (Some(before), Edited::Network(info)) = (before, &mut edited) {
            networks::note_restarts(&self.agent.lock().await.state, &before, info);
        }
        Ok(edited)
    }

    async fn evicted_flows(&self) -> u64 {
        self.agent.lock().await.reconciler.datapath.connections().map_or(0, |table| table.evicted())
    }

    async fn status(&self) -> ApiResult<Status> {
        self.agent.lock().await.check_engine().await;
        let gossip = match self.engine().await.membership() {
            Some(membership) => Some(membership.status().await),
            None => None,
        };
        Ok(Status { gossip, ..self.agent.lock().await.status()? })
    }

    async fn networks(&self) -> ApiResult<Vec<NetworkInfo>> {
        Ok(report::networks(&self.agent.lock().await.state))
    }

    async fn network(&self, name: String) -> ApiResult<NetworkInfo> {
        let networks = self.networks().await?;
        if let Some(network) = networks.iter().find(|network| network.name == name) {
            return Ok(network.clone());
        }
        // Labels are not unique: two container engines may use the same one.
        only_match(
            networks.into_iter().filter(|network| network.label.as_ref() == Some(&name)),
            "network",
            &name,
        )
    }

    async fn endpoints(&self) -> ApiResult<Vec<LabelledEndpoint>> {
        let rejected = self.rejected().await.endpoints;
        let agent = self.agent.lock().await;
        Ok(report::endpoints(&agent.state, agent.endpoints.bindings(), rejected))
    }

    async fn endpoint(&self, id: String) -> ApiResult<LabelledEndpoint> {
        let id = self.find_endpoint(&id).await?;
        let agent = self.agent.lock().await;
        if let Some(info) = report::endpoint(&agent.state, agent.endpoints.bindings(), &id) {
            return Ok(info);
        }
        drop(agent);
        // It may be quarantined.
        let id = id.to_string();
        let mut endpoints = self.endpoints().await?.into_iter();
        endpoints
            .find(|endpoint| endpoint.info.id == id)
            .ok_or_else(|| ApiError::not_found(format!("endpoint {id} is gone")))
    }

    async fn endpoint_add(
        &self,
        mut add: EndpointAdd,
        namespace: NamespaceFds,
    ) -> ApiResult<LabelledEndpoint> {
        drop(self.deletions.write().await);
        let _refused_later = self.resolve_network(&mut add.network).await;
        let id = self.to_completion(|this| async move { this.add_endpoint(&add, &namespace).await }).await?;
        self.endpoint(id.to_string()).await
    }

    async fn ports_publish(&self, id: String, request: PortsPublish) -> ApiResult<LabelledEndpoint> {
        let id = self.find_endpoint(&id).await?;
        let text = id.to_string();
        self.to_completion(|this| async move { this.publish_endpoint_ports(&id, &request).await }).await?;
        self.endpoint(text).await
    }

    async fn endpoint_delete(&self, id: String) -> ApiResult<()> {
        let under_way = Arc::clone(&self.deletions).read_owned().await;
        let id = self.find_endpoint(&id).await?;
        self.to_completion(|this| async move {
            let _under_way = under_way;
            this.delete_endpoint(&id).await
        })
        .await
    }

    async fn notes(&self, notes: Notes) -> ApiResult<()> {
        let mut agent = self.agent.lock().await;
        agent.health.set_notes(notes.notes);
        if agent.underlay.set_builtin_networks(notes.builtin_networks) {
            agent.update(Update::Netlink).await;
        }
        Ok(())
    }

    async fn services(&self) -> ApiResult<Vec<ServiceInfo>> {
        let engine = self.engine().await;
        let rejected = self.rejected().await.services;
        let revisions = match engine.store() {
            Some(store) => store.service_revisions().await,
            None => BTreeMap::new(),
        };
        let mut agent = self.agent.lock().await;
        let flows = agent.reconciler.datapath.flows()?;
        Ok(report::services(&agent.state, &rejected, &revisions, &flows))
    }

    async fn service(&self, id: String) -> ApiResult<ServiceInfo> {
        let services = self.services().await?;
        only_match(names::resolve(&services, &id).all.into_iter(), "service", &id).cloned()
    }

    async fn routes(&self) -> ApiResult<Vec<RouteInfo>> {
        let rejected = self.rejected().await.routes;
        let rejected = rejected.into_iter().map(|route| (route.key, Some(route.reason)));
        let agent = self.agent.lock().await;
        let active = agent.state.cluster().into_iter().flat_map(|cluster| &cluster.routes);
        let all: BTreeMap<_, _> = rejected.chain(active.map(|route| (route.clone(), None))).collect();
        let info = |(route, why): (Route, _)| RouteInfo {
            id: route.to_string(),
            networks: route.names().map(str::to_owned),
            why,
        };
        Ok(all.into_iter().map(info).collect())
    }

    async fn published(&self) -> ApiResult<Vec<PublishedInfo>> {
        Ok(self.published_ports(|_| true).await)
    }

    async fn nodes(&self) -> ApiResult<Vec<NodeInfo>> {
        let members = members(&*self.engine().await).await;
        let agent = self.agent.lock().await;
        Ok(agent.nodes(&members))
    }

    async fn node_keys(&self) -> ApiResult<Vec<NodeKey>> {
        let agent = self.agent.lock().await;
        Ok(agent.encryption.node_keys(&agent.state))
    }

    async fn node_keys_rotate(&self) -> ApiResult<Vec<NodeKey>> {
        let agent = &mut *self.agent.lock().await;
        if !agent.engine.capabilities().rotates_keys {
            return Err(agent.engine.unsupported(Feature::KeyRotation));
        }
        agent.encryption.start_rotation(&mut agent.state)?;
        agent.update(Update::Netlink).await;
        Ok(agent.encryption.node_keys(&agent.state))
    }

    async fn ping(&self, to: String) -> ApiResult<Ping> {
        self.ping_all(&to).await
    }

    async fn perf_serve(&self, serve: PerfServe) -> ApiResult<PerfServer> {
        self.serve_test_anywhere(serve).await
    }

    async fn perf_connect(&self, connect: PerfConnect) -> ApiResult<PerfResult> {
        self.to_completion(|this| async move { this.run_test(&connect).await }).await
    }

    async fn events(&self) -> ApiResult<Vec<Change>> {
        Ok(self.agent.lock().await.health.events())
    }

    async fn ipam(&self) -> ApiResult<Vec<IpamInfo>> {
        Ok(self.engine().await.ipam()?.usage().await)
    }

    async fn ipam_check(&self) -> ApiResult<Vec<IpamFault>> {
        Ok(self.engine().await.ipam()?.check().await)
    }

    async fn ipam_reserve(&self, network: String, reserve: Reserve) -> ApiResult<IpamInfo> {
        let engine = self.engine().await;
        engine.ipam()?.reserve(&self.network(network).await?.name, &reserve).await
    }

    async fn lease(&self, network: String, lease: Lease) -> ApiResult<Leased> {
        self.lease_for(None, network, lease).await
    }

    async fn lease_for(&self, container: Option<String>, network: String, lease: Lease) -> ApiResult<Leased> {
        self.engine().await.ipam()?.lease(container.as_deref(), &network, &lease).await
    }

    async fn accept(&self) -> ApiResult<Accepted> {
        let engine = self.engine().await;
        let membership = engine.membership().ok_or_else(|| engine.unsupported(Feature::AcceptDeletions))?;
        Ok(Accepted { endpoints: membership.accept_deletions().await })
    }

    async fn leave(&self) -> ApiResult<()> {
        let engine = self.engine().await;
        let membership = engine.membership().ok_or_else(|| engine.unsupported(Feature::Leave))?;
        membership.leave().await;
        Ok(())
    }

    async fn keys(&self) -> ApiResult<Vec<KeyInfo>> {
        self.engine().await.keyring()?.list().await
    }

    async fn key_install(&self, install: KeyInstall) -> ApiResult<KeyInstalled> {
        self.engine().await.keyring()?.install(install).await
    }

    async fn key_use(&self, id: String) -> ApiResult<Vec<KeyInfo>> {
        self.engine().await.keyring()?.activate(&id).await
    }

    async fn key_remove(&self, id: String) -> ApiResult<()> {
        self.engine().await.keyring()?.remove(&id).await
    }

    async fn drops(&self) -> ApiResult<Vec<DropInfo>> {
        let agent = &mut *self.agent.lock().await;
        Ok(report::drops(&agent.state, agent.reconciler.datapath.drops()?, agent.firewall.drops()))
    }

    async fn connections(&self, query: ConnectionQuery) -> ApiResult<ConnectionList> {
        self.list_connections(query).await
    }

    async fn dump(&self, table: Table) -> ApiResult<Vec<Row>> {
        let agent = &mut *self.agent.lock().await;
        let datapath = &mut agent.reconciler.datapath;
        let small = match table {
            Table::Vteps | Table::Ports | Table::Flood => datapath.read_small()?,
            Table::Fdb | Table::Neigh => None,
        };
        Ok(report::dump(&agent.state, &small.map_or_else(|| datapath.read(), Ok)?, table))
    }
}
