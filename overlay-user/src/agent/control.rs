//! What the agent answers over the API.

mod engine;
mod published;
mod routes;
mod runtime;
mod services;

use std::{future::Future, path::Path, sync::Arc};

use super::{Shared, attach, endpoint_ports, ipam, keys, members, registry, report, ways};
use crate::{
    api::{
        server::{Answer, Control, Refusal},
        types::{
            Accepted, Change, DropInfo, EndpointAdd, EndpointLabels, IpamFault, IpamInfo, KeyInfo,
            KeyInstall, KeyInstalled, LabelledEndpoint, Lease, Leased, NetworkCreate, NetworkInfo,
            NetworkLabel, NodeInfo, NodeKey, Notes, Ping, PortsPublish, PublishedCreate, PublishedInfo,
            Reserve, RouteCreate, RouteInfo, Row, ServiceCreate, ServiceInfo, ServicePut, Status, Table,
        },
    },
    cluster::EndpointId,
    kernel::netns::NamespaceFds,
};

/// The API's way to the agent.
#[derive(Clone)]
pub(super) struct Handle(Shared, Arc<runtime::Runtimes>);

impl Handle {
    pub(super) fn new(agent: Shared, run_dir: &Path, heartbeat: super::Heartbeat) -> Self {
        Self(agent, Arc::new(runtime::Runtimes::new(run_dir, heartbeat)))
    }

    /// Does something as a whole: the client may go away, what was begun is finished.
    async fn whole<T, F>(&self, work: impl FnOnce(Shared) -> F) -> Answer<T>
    where
        T: Send + 'static,
        F: Future<Output = Answer<T>> + Send + 'static,
    {
        tokio::spawn(work(Arc::clone(&self.0)))
            .await
            .unwrap_or_else(|error| Err(Refusal::failed(format!("the agent failed: {error}; see its log"))))
    }

    /// Takes in what was just told the engine.
    async fn follow(&self) -> Answer<()> {
        self.whole(|agent| async move {
            agent.lock().await.follow().await;
            Ok(())
        })
        .await
    }

    /// Finds an endpoint by its id, or by its name where only one has it.
    async fn find(&self, id: &str) -> Answer<EndpointId> {
        let agent = self.0.lock().await;
        let endpoints = agent.state.cluster().map(|cluster| &cluster.endpoints);
        if let Ok(id) = id.parse::<EndpointId>()
            && (endpoints.is_some_and(|endpoints| endpoints.contains_key(&id)) || agent.publishes(&id).await)
        {
            return Ok(id);
        }
        let all = endpoints.into_iter().flatten();
        let mut named = all.filter(|(_, endpoint)| endpoint.name.as_deref() == Some(id)).map(|(id, _)| id);
        match (named.next(), named.next()) {
            (Some(id), None) => Ok(id.clone()),
            (Some(_), Some(_)) => {
                Err(Refusal::conflict(format!("more than one endpoint is named {id:?}; give the id of one")))
            }
            (None, _) => {
                Err(Refusal::not_found(format!("there is no endpoint {id:?}; see `overlay endpoint list`")))
            }
        }
    }
}

impl Control for Handle {
    async fn status(&self) -> Answer<Status> {
        let gossip = match self.gossip().await {
            Some(gossip) => {
                self.0.lock().await.note_gossip().await;
                Some(members::status(&gossip).await)
            }
            None => None,
        };
        let mut agent = self.0.lock().await;
        agent.look_at_silent();
        let status = report::status(&mut agent)?;
        Ok(Status { gossip, ..status })
    }

    async fn networks(&self) -> Answer<Vec<NetworkInfo>> {
        Ok(report::networks(&*self.0.lock().await))
    }

    async fn network(&self, name: String) -> Answer<NetworkInfo> {
        let networks = report::networks(&*self.0.lock().await);
        let named = networks.iter().find(|network| network.name == name);
        // What people call it may be that of two: of Docker's and of another's.
        let mut labelled = networks.iter().filter(|network| network.label.as_deref() == Some(&name));
        match (named, labelled.next(), labelled.next()) {
            (Some(network), ..) | (None, Some(network), None) => Ok(network.clone()),
            (None, Some(_), Some(_)) => Err(Refusal::conflict(format!(
                "more than one network is called {name:?}; give the name of one"
            ))),
            (None, None, _) => {
                Err(Refusal::not_found(format!("there is no network {name:?}; see `overlay network list`")))
            }
        }
    }

    async fn network_create(&self, create: NetworkCreate) -> Answer<NetworkInfo> {
        if let Some(gossip) = self.editor().await? {
            registry::create_network(&self.0, &gossip, &create).await?;
            self.follow().await?;
            return self.network(create.name).await;
        }
        let block = report::network_block(&*self.0.lock().await, &create)?;
        Err(Refusal::conflict(format!(
            "engine \"file\" is read-only; to create the network, add this to the cluster file:\n\n{block}"
        )))
    }

    async fn network_delete(&self, name: String) -> Answer<()> {
        let name = self.network(name).await?.name;
        if let Some(gossip) = self.editor().await? {
            registry::delete_network(&gossip, &name).await?;
            self.follow().await?;
            return Ok(());
        }
        Err(Refusal::conflict(format!(
            "engine \"file\" is read-only; to delete network {name:?}, remove it and its endpoints from the cluster file"
        )))
    }

    async fn endpoints(&self) -> Answer<Vec<LabelledEndpoint>> {
        let refused = self.refused().await;
        let agent = self.0.lock().await;
        let mut endpoints = report::endpoints(&agent);
        endpoints.extend(report::quarantined(&agent, &refused));
        Ok(endpoints)
    }

    async fn endpoint(&self, id: String) -> Answer<LabelledEndpoint> {
        let id = self.find(&id).await?;
        if let Some(info) = report::endpoint(&*self.0.lock().await, &id) {
            return Ok(info);
        }
        let id = id.to_string();
        let mut endpoints = self.endpoints().await?.into_iter();
        endpoints
            .find(|endpoint| endpoint.info.id == id)
            .ok_or_else(|| Refusal::not_found(format!("endpoint {id} is gone")))
    }

    async fn endpoint_add(&self, add: EndpointAdd, namespace: NamespaceFds) -> Answer<LabelledEndpoint> {
        let work = |agent| async move { attach::add_endpoint(&agent, add, &namespace).await };
        let id = self.whole(work).await?;
        self.endpoint(id.to_string()).await
    }

    async fn endpoint_labels(&self, id: String, labels: EndpointLabels) -> Answer<LabelledEndpoint> {
        let id = self.find(&id).await?;
        registry::name_endpoint(&self.writable().await?, &id, labels).await?;
        self.follow().await?;
        self.endpoint(id.to_string()).await
    }

    async fn ports_publish(&self, id: String, asked: PortsPublish) -> Answer<LabelledEndpoint> {
        let id = self.find(&id).await?;
        let shown = id.to_string();
        self.whole(|agent| async move { endpoint_ports::publish(&agent, &id, &asked).await }).await?;
        self.endpoint(shown).await
    }

    async fn network_label(&self, name: String, label: NetworkLabel) -> Answer<NetworkInfo> {
        registry::label_network(&self.writable().await?, &name, &label.label).await?;
        self.follow().await?;
        self.network(name).await
    }

    async fn notes(&self, notes: Notes) -> Answer<()> {
        self.0.lock().await.health.set_notes(notes.notes);
        Ok(())
    }

    async fn endpoint_delete(&self, id: String) -> Answer<()> {
        let id = self.find(&id).await?;
        match self.gossip().await {
            Some(gossip) => {
                self.whole(|agent| async move {
                    registry::delete_endpoint(&agent, &gossip, &id).await?;
                    agent.lock().await.follow().await;
                    Ok(())
                })
                .await
            }
            None => self.whole(|agent| async move { agent.lock().await.delete_endpoint(&id).await }).await,
        }
    }

    async fn services(&self) -> Answer<Vec<ServiceInfo>> {
        services::list(self).await
    }

    async fn service(&self, id: String) -> Answer<ServiceInfo> {
        services::show(self, &id).await
    }

    async fn service_create(&self, create: ServiceCreate) -> Answer<ServiceInfo> {
        services::create(self, create).await
    }

    async fn service_put(&self, id: String, put: ServicePut) -> Answer<ServiceInfo> {
        services::put(self, &id, &put).await
    }

    async fn service_delete(&self, id: String) -> Answer<()> {
        services::delete(self, &id).await
    }

    async fn routes(&self) -> Answer<Vec<RouteInfo>> {
        Ok(routes::list(self).await)
    }

    async fn route_create(&self, create: RouteCreate) -> Answer<RouteInfo> {
        routes::create(self, create).await
    }

    async fn route_delete(&self, id: String) -> Answer<()> {
        routes::delete(self, &id).await
    }

    async fn published(&self) -> Answer<Vec<PublishedInfo>> {
        Ok(published::list(self).await)
    }

    async fn published_create(&self, create: PublishedCreate) -> Answer<PublishedInfo> {
        published::create(self, create).await
    }

    async fn published_delete(&self, id: String) -> Answer<()> {
        published::delete(self, &id).await
    }

    async fn nodes(&self) -> Answer<Vec<NodeInfo>> {
        let peers = match self.gossip().await {
            Some(gossip) => gossip.peers().await,
            None => Vec::new(),
        };
        Ok(report::nodes(&*self.0.lock().await, &peers))
    }

    async fn node_keys(&self) -> Answer<Vec<NodeKey>> {
        Ok(self.0.lock().await.node_keys())
    }

    async fn node_keys_rotate(&self) -> Answer<Vec<NodeKey>> {
        self.gossip_or(
            "has the keys of its cluster file; for another one, stop the node's agent, remove wireguard.key in its state directory, and write what `overlay key show` prints then",
        )
        .await?;
        let agent = &mut *self.0.lock().await;
        agent.rotate_keys().await?;
        Ok(agent.node_keys())
    }

    async fn node_key_revoke(&self, node: String, revoked: bool) -> Answer<()> {
        let gossip =
            self.gossip_or("has the keys of its cluster file; change the key of the [[node]]").await?;
        gossip.revoke(&node, revoked).await.map_err(registry::refusal)?;
        self.follow().await?;
        Ok(())
    }

    async fn node_forget(&self, name: String) -> Answer<()> {
        let gossip = self.gossip_or("has no nodes to give up; remove the node from the cluster file").await?;
        gossip.forget_node(&name).await.map_err(registry::refusal)?;
        self.follow().await?;
        Ok(())
    }

    async fn ping(&self, to: String) -> Answer<Ping> {
        ways::ping(&self.0, &to).await
    }

    async fn events(&self) -> Answer<Vec<Change>> {
        Ok(self.0.lock().await.health.history.changes())
    }

    async fn ipam(&self) -> Answer<Vec<IpamInfo>> {
        ipam::all(&self.leasing().await?).await
    }

    async fn ipam_check(&self) -> Answer<Vec<IpamFault>> {
        Ok(ipam::check(&self.leasing().await?).await)
    }

    async fn ipam_reserve(&self, network: String, reserve: Reserve) -> Answer<IpamInfo> {
        ipam::reserve(&self.leasing().await?, &network, &reserve).await
    }

    async fn lease(&self, network: String, lease: Lease) -> Answer<Leased> {
        ipam::lease(&self.leasing().await?, &network, &lease).await
    }

    async fn accept(&self) -> Answer<Accepted> {
        let gossip =
            self.gossip_or("holds no deletions back: what the cluster file says is done at once").await?;
        let endpoints = gossip.held().await;
        gossip.accept().await;
        Ok(Accepted { endpoints })
    }

    async fn leave(&self) -> Answer<()> {
        self.gossip_or("has no cluster to leave; remove the node from the cluster file").await?.leave().await;
        Ok(())
    }

    async fn keys(&self) -> Answer<Vec<KeyInfo>> {
        keys::list(&self.keyed().await?).await
    }

    async fn key_install(&self, install: KeyInstall) -> Answer<KeyInstalled> {
        keys::install(&self.keyed().await?, install).await
    }

    async fn key_use(&self, id: String) -> Answer<Vec<KeyInfo>> {
        keys::use_key(&self.keyed().await?, &id).await
    }

    async fn key_remove(&self, id: String) -> Answer<()> {
        keys::remove(&self.keyed().await?, &id).await
    }

    async fn drops(&self) -> Answer<Vec<DropInfo>> {
        report::drops(&mut *self.0.lock().await)
    }

    async fn dump(&self, table: Table) -> Answer<Vec<Row>> {
        report::dump(&mut *self.0.lock().await, table)
    }
}
