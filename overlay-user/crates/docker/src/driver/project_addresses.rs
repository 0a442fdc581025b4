//! Reads the addresses that the Compose projects in a network expect. Docker knows nothing about the services on other hosts.

use ipnet::IpNet;
use overlay_api::types::FreeSubnetRequest;
use tokio::{task::spawn_blocking, time::timeout};

use super::{Driver, engine_state::LIST_TIMEOUT};
use crate::{agent::AgentApi, compose_file::Addresses, engine::Container, subnets::pool_in_dockers_range};

impl<A: AgentApi> Driver<A> {
    /// A subnet in Docker's usual range, if a project in the Docker network with this ID expects that range. `name` is the cluster's name
    /// for the network. Without such a subnet, `status` notes a container that expects the range.
    pub(super) async fn expected_subnet(&self, name: &str, id: &str) -> Option<IpNet> {
        // With such pools, a bridge would not be in the usual range either.
        if !self.engine.daemon_config().address_pools.is_empty()
            || !self.project_addresses(&[id.to_owned()]).await?.expects_dockers_range
        {
            return None;
        }
        self.agent.free_subnet(name, &FreeSubnetRequest::new(vec![pool_in_dockers_range()])).await.ok()
    }

    /// The addresses that may be fixed in a cluster network. Docker accepts a fixed address only in a subnet that the user has chosen.
    pub(crate) async fn fixed_addresses(&self, name: &str) -> Addresses {
        let ids: Vec<_> = self.read(|content| {
            let own = content.networks.iter().filter(|(_, network)| network.create.name == name);
            own.map(|(id, _)| id.clone()).filter(|id| !content.deferred.contains_key(id)).collect()
        });
        self.project_addresses(&ids).await.unwrap_or_default()
    }

    /// `None` if no Compose project has a container in the Docker networks with these IDs, or if the engine does not tell.
    async fn project_addresses(&self, ids: &[String]) -> Option<Addresses> {
        // A booting engine does not answer. Compose creates all containers before it starts the first one.
        ids.first().and(self.snapshot.host_events.current())?;
        let list = async { tokio::try_join!(self.engine.networks(), self.engine.all_containers()) };
        let (mut networks, mut containers) = timeout(LIST_TIMEOUT, list).await.ok()?.ok()?;
        networks.retain(|id, _| ids.contains(id));
        containers.retain(|container| {
            container.compose_files().is_some()
                && networks.iter().any(|(id, it)| container.is_in(id, &it.name))
        });
        containers.first()?;
        spawn_blocking(move || Addresses::of(containers.iter().filter_map(Container::compose_files)))
            .await
            .ok()
    }
}
