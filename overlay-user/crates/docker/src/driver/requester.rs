//! Finds the container that asks for an address, so that it gets its former one. Docker names it only since version 29.
//!
//! The engine locks a container while it starts it or connects it to a network, and an inspection waits for that lock
//! (moby's `containerStart` and `ContainerInspect`). The requester is thus the container whose inspection does not return.

use ipnet::IpNet;
use tokio::time::timeout;

use super::{Driver, engine_state::LIST_TIMEOUT};
use crate::{
    agent::AgentApi,
    engine::{Container, EngineError},
};

/// Maximum number of concurrent inspections.
const MAX_INSPECTIONS: usize = 128;

impl<A: AgentApi> Driver<A> {
    /// The name of the container that asks for an address of a pool, or of another replica of its Compose service. `None` if
    /// unrelated containers start together, or if the engine is booting, when it serves no API.
    pub(crate) async fn requester(&self, pool: IpNet) -> Option<String> {
        // A booting engine accepts requests but does not answer them, so each address would wait for the timeout.
        self.snapshot.host_events.current()?;
        timeout(LIST_TIMEOUT, self.find_requester(pool)).await.ok()?.ok()?
    }

    async fn find_requester(&self, pool: IpNet) -> Result<Option<String>, EngineError> {
        let (mut networks, containers) =
            tokio::try_join!(self.engine.networks(), self.engine.all_containers())?;
        self.read(|content| {
            networks.retain(|id, _| {
                content.networks.get(id).is_some_and(|it| it.subnets().any(|own| own == pool))
            });
        });
        let is_member = |container: &Container| networks.iter().any(|(id, it)| container.is_in(id, &it.name));
        let stopped: Vec<_> = containers.iter().filter(|it| !it.is_running && is_member(it)).collect();
        let unconnected: Vec<_> = containers.iter().filter(|it| it.is_running && !is_member(it)).collect();
        for candidates in [stopped, unconnected] {
            let mut locked = Vec::new();
            for batch in candidates.chunks(MAX_INSPECTIONS) {
                locked.extend(self.engine.locked(batch).await?);
            }
            if let [first, others @ ..] = &locked[..] {
                return Ok(others.iter().all(|other| are_replicas(first, other)).then(|| first.name.clone()));
            }
        }
        Ok(None)
    }
}

fn are_replicas(one: &Container, other: &Container) -> bool {
    let is_same =
        |key| one.compose_label(key).is_some() && one.compose_label(key) == other.compose_label(key);
    ["project", "service", "oneoff"].into_iter().all(is_same)
}
