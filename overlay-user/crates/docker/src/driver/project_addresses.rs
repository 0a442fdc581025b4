//! Chooses a new network's subnet in Docker's usual range, if the Compose files of the network's containers expect that range.

use std::collections::BTreeSet;

use ipnet::IpNet;
use overlay_api::types::FreeSubnetRequest;
use tokio::{task::spawn_blocking, time::timeout};

use super::{Driver, engine_state::LIST_TIMEOUT};
use crate::{agent::AgentApi, compose_file::Project, engine::Container, subnets::pool_in_dockers_range};

impl<A: AgentApi> Driver<A> {
    /// `name` is the cluster's name for the Docker network with this ID. `None` leaves the choice to the usual pools, and `status` then
    /// notes a container that expects another range.
    pub(super) async fn expected_subnet(&self, name: &str, id: &str) -> Option<IpNet> {
        // With such pools, a bridge would not be in the usual range either.
        if !self.engine.daemon_config().address_pools.is_empty() {
            return None;
        }
        // A booting engine does not answer. Compose creates all containers before it starts the first one.
        self.snapshot.host_events.current()?;
        let list = async { tokio::try_join!(self.engine.networks(), self.engine.all_containers()) };
        let (networks, mut containers) = timeout(LIST_TIMEOUT, list).await.ok()?.ok()?;
        let docker_name = &networks.get(id)?.name;
        containers
            .retain(|container| container.is_in(id, docker_name) && container.compose_files().is_some());
        if containers.is_empty() || !spawn_blocking(move || expect_dockers_range(&containers)).await.ok()? {
            return None;
        }
        self.agent.free_subnet(name, &FreeSubnetRequest::new(vec![pool_in_dockers_range()])).await.ok()
    }
}

fn expect_dockers_range(containers: &[Container]) -> bool {
    let projects: BTreeSet<_> = containers.iter().filter_map(Container::compose_files).collect();
    projects.into_iter().any(|(files, dir)| Project::read(files, dir).expects_dockers_range(files))
}
