//! The agent's part of an edit: it resolves names and checks this host first, and reads the result afterwards.

use std::time::{Duration, Instant};

use overlay_api::{
    policy::PolicyControl as _,
    server::{ApiError, ApiResult, Control as _, Edit, EditOptions, Edited},
    types::{NetworkCreate, PublishedCreate, PublishedInfo, RouteCreate},
};
use overlay_model::cluster::{NodePort, Route, Routing, error::MembershipError as EditError};
use tokio::time::sleep;

use super::{Handle, networks};
use crate::engine::request;

/// How long a request waits for a new published port to work on this host.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(4);
const PUBLISH_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Handle {
    /// Replaces labels and short names with the keys of the store, and refuses what this host cannot provide.
    pub(super) async fn admit(&self, edit: &mut Edit, options: EditOptions) -> ApiResult<()> {
        match edit {
            Edit::CreateNetwork(create) => networks::admit(&*self.agent.lock().await, create, options)?,
            Edit::UpdateNetwork(name, update) => {
                self.resolve_network(name).await?;
                if update.encrypted == Some(true)
                    && let Some(store) = self.engine().await.store()
                    && store.is_translated_by_default(name).await
                {
                    update.routing.get_or_insert(Routing::Vxlan);
                }
                networks::admit_update(&*self.agent.lock().await, name, update, options)?;
            }
            Edit::DeleteNetwork(name) => self.resolve_network(name).await?,
            Edit::NameEndpoint(id, _) => *id = self.find_endpoint(id).await?.to_string(),
            Edit::CreateService(create) => {
                self.resolve_network(&mut create.network).await?;
                let id = request::service_id(create)?.to_string();
                if options.replace && self.services().await?.iter().any(|service| service.id == id) {
                    *edit = Edit::UpdateService(id, request::replacement(create.clone()));
                }
            }
            Edit::UpdateService(id, _) | Edit::DeleteService(id) => *id = self.service(id.clone()).await?.id,
            Edit::CreateRoute(create) => {
                for name in &mut create.networks {
                    self.resolve_network(name).await?;
                }
            }
            Edit::DeleteRoute(id) => {
                let mut names = request::route_networks(id)?.map(str::to_owned);
                for name in &mut names {
                    // A route can outlive its network.
                    let _unknown = self.resolve_network(name).await;
                }
                *id = names.join(".");
            }
            Edit::PublishPort(create) => self.admit_ports(create, options).await?,
            Edit::UnpublishPort(id) => *id = request::port_id(id)?.id(),
            Edit::PutPolicy(create) => {
                self.resolve_network(&mut create.text.network).await?;
                create.text.normalize();
                self.admit_policy(create).await?;
            }
            Edit::DeletePolicy(name) => {
                *name = self.find_policy(name).await?.name;
                if let Some((container, _)) = name.split_once('@') {
                    return Err(ApiError::conflict(format!(
                        "this policy comes from the labels of container {container:?}; create that again without them"
                    )));
                }
            }
            Edit::LabelNetwork(..)
            | Edit::HoldNetwork(..)
            | Edit::ReleaseNetwork(_)
            | Edit::PutService(..)
            | Edit::RevokeKeys(_)
            | Edit::RestoreKeys(_)
            | Edit::ForgetNode(_) => {}
        }
        Ok(())
    }

    /// Reads the object that a stored edit has changed.
    pub(super) async fn edited(&self, edit: Edit, options: EditOptions) -> ApiResult<Edited> {
        Ok(match edit {
            Edit::CreateNetwork(NetworkCreate { name, .. })
            | Edit::UpdateNetwork(name, _)
            | Edit::HoldNetwork(name, _)
            | Edit::LabelNetwork(name, _) => Edited::Network(self.network(name).await?),
            Edit::NameEndpoint(id, _) => Edited::Endpoint(self.endpoint(id).await?),
            Edit::CreateService(create) => {
                Edited::Service(self.service(request::service_id(&create)?.to_string()).await?)
            }
            Edit::PutService(id, _) | Edit::UpdateService(id, _) => Edited::Service(self.service(id).await?),
            Edit::CreateRoute(RouteCreate { networks: [one, other] }) => {
                let route = Route::new(&one, &other);
                let created = self.routes().await?.into_iter().find(|info| info.id == route.to_string());
                Edited::Route(created.ok_or(EditError::NoRoute(route))?)
            }
            Edit::PublishPort(create) => Edited::Published(self.wait_for_ports(&create, options).await?),
            Edit::PutPolicy(create) => Edited::Policy(self.policy(create.name).await?),
            Edit::DeleteNetwork(_)
            | Edit::ReleaseNetwork(_)
            | Edit::DeleteService(_)
            | Edit::DeleteRoute(_)
            | Edit::UnpublishPort(_)
            | Edit::DeletePolicy(_)
            | Edit::RevokeKeys(_)
            | Edit::RestoreKeys(_)
            | Edit::ForgetNode(_) => Edited::Nothing {},
        })
    }

    /// Replaces a network's label with its name.
    pub(super) async fn resolve_network(&self, name: &mut String) -> ApiResult<()> {
        if !self.agent.lock().await.state.cluster().is_some_and(|cluster| cluster.networks.contains_key(name))
        {
            *name = self.network(name.clone()).await?.name;
        }
        Ok(())
    }

    async fn admit_ports(&self, create: &mut PublishedCreate, options: EditOptions) -> ApiResult<()> {
        request::port_range(create, options)?;
        create.service = self.service(create.service.clone()).await?.id;
        let (service, ports) =
            (request::parse_service_id(&create.service)?, request::published(create, options)?);
        let agent = &mut *self.agent.lock().await;
        agent.endpoints.check_publishable(service.network(), &agent.state, &*agent.host)?;
        // Whether an orchestrator can publish a port must not depend on which node receives the request.
        if !create.managed {
            agent.firewall.check_ports(
                &ports,
                &agent.state,
                agent.endpoints.bindings(),
                &mut agent.health,
            )?;
        }
        Ok(())
    }

    /// Waits until new ports work, and returns the first. This host may need an interface in the network first.
    async fn wait_for_ports(
        &self,
        create: &PublishedCreate,
        options: EditOptions,
    ) -> ApiResult<PublishedInfo> {
        let (range, start) = (request::port_range(create, options)?, Instant::now());
        loop {
            let found = self.published_ports(|at| range.contains(at)).await;
            // Nobody waits for a port that a label requested.
            if create.managed
                || found.iter().all(|info| info.why.is_none())
                || start.elapsed() >= PUBLISH_TIMEOUT
            {
                let first = NodePort { port: create.port, protocol: range.first().protocol };
                return Ok(found.into_iter().next().ok_or(EditError::NotPublished(first))?);
            }
            sleep(PUBLISH_POLL_INTERVAL).await;
        }
    }
}
