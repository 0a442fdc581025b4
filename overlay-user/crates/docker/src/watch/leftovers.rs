//! Lists what failed and lost calls have left behind on this host.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::Result;
use tokio::time::Instant;

use crate::{
    agent::AgentApi,
    driver::Driver,
    engine::Container,
    runner::{Job, Next, Turn},
    snapshot::{FailedRestarts, HostView, OrphansView},
};

/// Most containers start within this time, so their networks need not be inspected.
const START_TIME: Duration = Duration::from_secs(1);

/// Since when each endpoint has had no running container.
#[derive(Default)]
pub(crate) struct ListOrphans(BTreeMap<String, Instant>);

impl Job for ListOrphans {
    const TASK: &str = "list the endpoints of removed containers";
    type View = HostView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<HostView>) -> Result<Next> {
        let host = Arc::clone(&turn.view);
        let mut unused = driver.read(|content| content.endpoints.clone());
        // A network that is not listed may belong to another engine.
        unused.retain(|id, it| !host.containers.contains_key(id) && host.networks.contains_key(&it.network));
        self.0.retain(|id, _| unused.contains_key(id));
        let (mut orphans, mut inspected) = (BTreeMap::new(), BTreeMap::new());
        for (id, endpoint) in &unused {
            let since = *self.0.entry(id.clone()).or_insert_with(Instant::now);
            if host.listed <= since + START_TIME {
                continue;
            }
            if !inspected.contains_key(&endpoint.network) {
                inspected.insert(&endpoint.network, driver.engine.endpoints(&endpoint.network).await?);
            }
            if !inspected[&endpoint.network].contains(id) {
                orphans.insert(id.clone(), since);
            }
        }
        driver.snapshot.orphans.set(OrphansView { host, orphans });
        Ok(Next::OnChange)
    }
}

#[derive(Default)]
pub(crate) struct ListFailedRestarts {
    outages: u64,
    /// The stopped containers that were inspected since the last outage, by ID, each with the error of its restart.
    inspected: BTreeMap<String, Option<String>>,
}

impl Job for ListFailedRestarts {
    const TASK: &str = "inspect the stopped containers";
    type View = Vec<Container>;

    async fn run<A: AgentApi>(
        &mut self,
        driver: &Driver<A>,
        turn: &mut Turn<Vec<Container>>,
    ) -> Result<Next> {
        let Some(host) = driver.snapshot.host.current() else { return Ok(Next::Retry) };
        let outages = driver.outages();
        let mut ours = host.networks.clone();
        driver.read(|content| ours.retain(|id, _| content.networks.contains_key(id)));
        let (mut inspected, mut containers) = (BTreeMap::new(), Vec::new());
        for container in turn.view.iter().filter(|it| it.has_exited && it.service.is_none()) {
            if !ours.iter().any(|(id, network)| container.is_in(id, &network.name)) {
                continue;
            }
            let error = match self.inspected.get(&container.id) {
                Some(known) if self.outages == outages => known.clone(),
                _ => driver.engine.restart_error(container).await?,
            };
            containers.extend(error.clone().map(|error| (container.clone(), error)));
            inspected.insert(container.id.clone(), error);
        }
        *self = Self { outages, inspected };
        driver.snapshot.failed_restarts.set(FailedRestarts { outages, containers });
        Ok(Next::OnChange)
    }
}
