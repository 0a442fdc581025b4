//! The handlers for networks, routes and published ports that do more than pass an edit to the engine.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use tokio::time::sleep;

use super::Handle;
use crate::{
    agent::{Agent, firewall::check_forwarding, underlay::check_vni},
    api::{
        server::{ApiError, ApiResult, Control as _},
        types::{NetworkCreate, NetworkUpdate, PublishedCreate, PublishedInfo, RouteCreate, RouteInfo},
    },
    cluster::{InvalidPort, NodePort, Published, Route, Routing, ServicePort},
    engine::{Edit, EditError, request},
};

/// How long `publish` waits for a new port to work on this host.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(4);
const PUBLISH_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Handle {
    /// Validates a new network against this host, and fills in this node's default for encryption.
    pub(super) async fn prepare_network(&self, create: &mut NetworkCreate) -> ApiResult<()> {
        request::check_network(create)?;
        let agent = self.agent.lock().await;
        create.encrypted.get_or_insert(agent.encryption.is_default());
        // The store decides about a network that already exists.
        if agent.state.cluster().is_some_and(|cluster| cluster.networks.contains_key(&create.name)) {
            return Ok(());
        }
        create.vni.map_or(Ok(()), |vni| check_vni(&create.name, vni, &agent.state))?;
        Self::check_routing(&agent, create)?;
        Self::check_hosts(&agent, create)
    }

    /// Validates a change of a network against this host, and stores it.
    pub(super) async fn update_network(&self, name: &str, update: NetworkUpdate) -> ApiResult<()> {
        let agent = self.agent.lock().await;
        let network = agent.state.network(name).map_err(|error| ApiError::not_found(error.to_string()))?;
        let wanted = request::updated_network(network, update)?;
        if agent.engine.store().is_some() {
            request::check_network(&wanted)?;
            Self::check_routing(&agent, &wanted)?;
            // Check only what is new for the hosts. Published ports need them in the network too.
            let mut added = wanted.clone();
            added.egress &= !network.egress;
            if let Some(cluster) = agent.state.cluster().filter(|cluster| cluster.has_hosts(network)) {
                added.host = wanted.host || wanted.egress || cluster.is_published(name);
                added
                    .subnets
                    .retain(|text| !text.parse().is_ok_and(|subnet| network.subnets.contains(&subnet)));
            }
            Self::check_hosts(&agent, &added)?;
        }
        drop(agent);
        self.edit(Edit::UpdateNetwork(wanted)).await
    }

    /// Checks that a network can have its routing mode.
    fn check_routing(agent: &Agent, create: &NetworkCreate) -> ApiResult<()> {
        create.routing.check_encryption(create.encrypted == Some(true)).map_err(ApiError::invalid)?;
        if create.routing == Routing::Auto {
            agent.state.check_direct(&create.name, &request::subnets(create)?).map_err(ApiError::conflict)?;
        }
        Ok(())
    }

    /// Checks that the hosts can provide what a network requires of them.
    fn check_hosts(agent: &Agent, create: &NetworkCreate) -> ApiResult<()> {
        if create.host || create.egress {
            agent.endpoints.check_all_hosts_can_join(
                &create.name,
                &request::subnets(create)?,
                &agent.state,
            )?;
        }
        if create.egress {
            check_forwarding(agent.state.node_name(), &request::gateways(create)?)?;
        }
        Ok(())
    }

    /// All routes, including those that are not in effect.
    pub(super) async fn list_routes(&self) -> Vec<RouteInfo> {
        let rejected = self.engine().await.rejected().await.routes;
        let rejected = rejected.into_iter().map(|route| (route.key, Some(route.reason)));
        let agent = self.agent.lock().await;
        let active = agent.state.cluster().into_iter().flat_map(|cluster| &cluster.routes);
        let all: BTreeMap<_, _> = rejected.chain(active.map(|route| (route.clone(), None))).collect();
        let info = |(route, why): (Route, _)| RouteInfo {
            id: route.to_string(),
            networks: route.names().map(str::to_owned),
            why,
        };
        all.into_iter().map(info).collect()
    }

    pub(super) async fn create_route(&self, create: RouteCreate) -> ApiResult<RouteInfo> {
        // The request may use labels.
        let [one, other] = create.networks;
        let (one, other) = (self.network(one).await?.name, self.network(other).await?.name);
        let route = Route::new(&one, &other);
        self.edit(Edit::CreateRoute(one, other)).await?;
        let created = self.list_routes().await.into_iter().find(|info| info.id == route.to_string());
        Ok(created.ok_or(EditError::NoRoute(route))?)
    }

    /// Deletes a route. Its ID may name the networks in either order.
    pub(super) async fn delete_route(&self, id: &str) -> ApiResult<()> {
        let (one, other) = id.split_once('.').ok_or_else(|| {
            ApiError::not_found(format!("there is no route {id:?}; a route is named NETWORK.NETWORK"))
        })?;
        let mut names = [one.to_owned(), other.to_owned()];
        for name in &mut names {
            // A route can outlive its network.
            if let Ok(network) = self.network(name.clone()).await {
                *name = network.name;
            }
        }
        let [one, other] = names;
        self.edit(Edit::DeleteRoute(one, other)).await
    }

    /// All published ports, including those that do not work.
    pub(super) async fn list_published(&self) -> Vec<PublishedInfo> {
        let rejected = self.engine().await.rejected().await.ports;
        let rejected = rejected.into_iter().map(|port| (port.key, (port.value, Some(port.reason))));
        let agent = &*self.agent.lock().await;
        let active = agent.state.cluster().into_iter().flat_map(|cluster| {
            let error = |at, to| agent.firewall.port_error(at, to, cluster, &agent.health);
            cluster.published.iter().map(move |(at, to)| (*at, (to.clone(), error(*at, to))))
        });
        let all: BTreeMap<_, _> = rejected.chain(active).collect();
        let info = |(at, (to, why)): (NodePort, (Published, _))| PublishedInfo {
            id: at.to_string(),
            port: at.port,
            protocol: at.protocol.to_string(),
            service: to.service.to_string(),
            target: to.port,
            managed: to.managed,
            why,
        };
        all.into_iter().map(info).collect()
    }

    /// Publishes a service on a port of every node.
    pub(super) async fn publish(&self, create: PublishedCreate) -> ApiResult<PublishedInfo> {
        let invalid = |error: InvalidPort| ApiError::invalid(error.to_string());
        let target = create.target.unwrap_or(create.port);
        if create.port == 0 || target == 0 {
            return Err(ApiError::invalid("port 0 is invalid; use a port from 1 to 65535"));
        }
        let protocol = create.protocol.parse().map_err(invalid)?;
        let at = NodePort::of(ServicePort { protocol, port: create.port, target }).map_err(invalid)?;
        // The request may use the service's name.
        let service = self.service(create.service).await?.id;
        let service =
            service.parse().map_err(|_| ApiError::failed("a service without an ID; see the log"))?;
        let to = Published { service, port: target, managed: create.managed };
        {
            let agent = &mut *self.agent.lock().await;
            agent.endpoints.check_publishable(to.service.network(), &agent.state)?;
            // Whether an orchestrator can publish a port must not depend on which node receives the request.
            if !to.managed {
                agent.firewall.check_port(
                    at,
                    &to,
                    &agent.state,
                    agent.endpoints.bindings(),
                    &mut agent.health,
                )?;
            }
        }
        self.edit(Edit::PublishPort(at, to)).await?;
        let created = async || self.list_published().await.into_iter().find(|info| info.id == at.to_string());
        let start = Instant::now();
        // This host may need an interface in the network first. Nobody waits for a port that a label requested.
        while !create.managed
            && start.elapsed() < PUBLISH_TIMEOUT
            && created().await.is_some_and(|info| info.why.is_some())
        {
            sleep(PUBLISH_POLL_INTERVAL).await;
        }
        Ok(created().await.ok_or(EditError::NotPublished(at))?)
    }
}
