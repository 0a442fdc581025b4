//! Adds and deletes endpoints, and publishes their ports. These handlers release the agent's lock while they wait.

use std::{collections::BTreeMap, time::Duration};

use overlay_api::{
    server::{ApiError, ApiResult},
    types::{EndpointAdd, PortsPublish},
};
use overlay_host::netns::NamespaceFds;
use overlay_model::{
    cluster::{Endpoint, EndpointId, policy::STARTING_LABEL},
    names,
};
use tokio::time::{Instant, sleep};

use super::Handle;
use crate::{
    agent::endpoints::{find_declared, host},
    engine::{EndpointSource, request},
};

/// How long a network's first container on this host waits for egress.
const EGRESS_TIMEOUT: Duration = Duration::from_secs(10);
const EGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the agent checks for missing host endpoints.
const HOST_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Handle {
    /// Finds an endpoint by its ID, or by any name that no other has.
    pub(super) async fn find_endpoint(&self, id: &str) -> ApiResult<EndpointId> {
        let agent = self.agent.lock().await;
        let endpoints = agent.state.cluster().map(|cluster| &cluster.endpoints);
        if let Ok(id) = id.parse::<EndpointId>()
            && (endpoints.is_some_and(|endpoints| endpoints.contains_key(&id))
                || agent.engine.publishes(&id).await)
        {
            return Ok(id);
        }
        let found = names::resolve(endpoints.into_iter().flat_map(BTreeMap::values), id);
        super::only_match(found.all.into_iter().map(Endpoint::id), "endpoint", id)
    }

    /// Attaches a container to a new endpoint, or to a declared one if the engine creates none.
    pub(super) async fn add_endpoint(&self, add: &EndpointAdd, fds: &NamespaceFds) -> ApiResult<EndpointId> {
        let engine = self.engine().await;
        let (id, is_new) = match engine.endpoint_source() {
            EndpointSource::Declared => (find_declared(add, &self.agent.lock().await.state)?, false),
            EndpointSource::Local(allocator) => {
                if !add.host {
                    allocator.prepare(add.name.as_deref()).await;
                }
                (self.agent.lock().await.allocate_locally(allocator, add).await?, true)
            }
            EndpointSource::Cluster(allocator) => {
                let mut requested = request::endpoint(add, &allocator.network(&add.network).await?)?;
                let unbound = {
                    let mut agent = self.agent.lock().await;
                    // The state may still list an endpoint that the engine has released.
                    agent.apply_changes().await;
                    let found = agent.endpoints.find_unbound(&requested, &agent.state);
                    found.filter(|id| add.host || !host::is_required(id, &agent.state))
                };
                // Docker tells only later which container gets the device.
                let is_unidentified = add.hand_over && add.name.is_none() && add.labels.is_empty();
                requested.labels.extend(is_unidentified.then(|| STARTING_LABEL.to_owned()));
                let found = match unbound {
                    Some(id) if is_unidentified => allocator.reset(&id).await.map(|()| (id, false))?,
                    Some(id) => (id, false),
                    None => (allocator.allocate(requested, add.allocated).await?, true),
                };
                self.agent.lock().await.apply_changes().await;
                found
            }
        };
        let result = self.attach(&id, add, fds).await;
        if result.is_err() && is_new {
            engine.release_endpoint(&id).await;
        } else if let EndpointSource::Local(allocator) = engine.endpoint_source() {
            allocator.wait_announced(&id).await;
        }
        result.map(|()| id)
    }

    /// Creates an endpoint's devices and installs its port. A failure leaves no device behind.
    async fn attach(&self, id: &EndpointId, add: &EndpointAdd, fds: &NamespaceFds) -> ApiResult<()> {
        let mut agent = self.agent.lock().await;
        let spec = agent.begin_attach(id, add)?;
        let creation = agent.host.create_pair(&spec, fds);
        drop(agent);
        let created = creation.await;
        let port = self.agent.lock().await.finish_attach(id, add, spec, created).await?;
        let mut agent =
            self.lock_when_loaded(|agent| agent.reconciler.is_waiting_for(id, &agent.state)).await;
        agent.check_attached(id, port).await
    }

    /// Unbinds a container and deletes its endpoint.
    pub(super) async fn delete_endpoint(&self, id: &EndpointId) -> ApiResult<()> {
        let engine = self.engine().await;
        let EndpointSource::Cluster(allocator) = engine.endpoint_source() else {
            return self.agent.lock().await.delete_endpoint(id).await;
        };
        if engine.publishes(id).await {
            let mut agent = self.agent.lock().await;
            if agent.state.bound(id).is_some() {
                agent.unbind(id).await?;
                agent.settle().await;
            }
            allocator.delete(id).await?;
        } else {
            allocator.delete(id).await?;
        }
        self.agent.lock().await.apply_changes().await;
        Ok(())
    }

    /// Replaces an endpoint's published ports. If the request says so, it first waits until egress works.
    pub(super) async fn publish_endpoint_ports(
        &self,
        id: &EndpointId,
        request: &PortsPublish,
    ) -> ApiResult<()> {
        let deadline = Instant::now() + EGRESS_TIMEOUT;
        loop {
            let mut agent = self.agent.lock().await;
            let ready = if request.wait_for_egress { agent.check_host_access(id) } else { Ok(()) };
            match ready {
                Ok(()) => return agent.set_endpoint_ports(id, &request.ports).await,
                Err(refusal) if Instant::now() >= deadline => return Err(refusal),
                Err(_) => drop(agent),
            }
            sleep(EGRESS_POLL_INTERVAL).await;
        }
    }

    /// Creates and removes the host's own endpoints for as long as the agent runs.
    pub(in crate::agent) async fn run_host_endpoints(self) {
        loop {
            self.sync_host_endpoints().await;
            sleep(HOST_POLL_INTERVAL).await;
        }
    }

    pub(in crate::agent) async fn sync_host_endpoints(&self) {
        let missing = {
            let agent = self.agent.lock().await;
            host::missing(&agent.state, agent.endpoints.bindings())
        };
        let mut first_error = None;
        for add in missing {
            let added = match NamespaceFds::own() {
                Ok(own) => self.add_endpoint(&add, &own).await,
                Err(error) => Err(ApiError::failed(error.to_string())),
            };
            first_error = first_error.or(added.err().map(|refusal| refusal.message));
        }
        self.agent.lock().await.sync_host_endpoints(first_error).await;
    }
}
