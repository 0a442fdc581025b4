//! Lists what failed and lost calls have left behind on this host.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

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
    /// The IDs of the stopped containers in which an inspection since the last outage has found no failed restart.
    cleared: BTreeSet<String>,
    /// The IDs of the other stopped containers, each with its last run. The driver's own attempt looks like a manual start.
    failed: BTreeMap<String, Option<SystemTime>>,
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
        let (mut cleared, mut containers) = (BTreeSet::new(), Vec::new());
        let mut failed = BTreeMap::new();
        for container in turn.view.iter().filter(|it| it.has_exited && it.service.is_none()) {
            if !ours.iter().any(|(id, network)| container.is_in(id, &network.name)) {
                continue;
            }
            let is_cleared = self.outages == outages && self.cleared.contains(&container.id);
            let start = if is_cleared { None } else { driver.engine.failed_start(container).await? };
            match start.filter(|it| it.is_by_policy || self.failed.get(&container.id) == Some(&it.last_run)) {
                Some(start) => {
                    failed.insert(container.id.clone(), start.last_run);
                    containers.push((container.clone(), start.error));
                }
                None => _ = cleared.insert(container.id.clone()),
            }
        }
        *self = Self { outages, cleared, failed };
        driver.snapshot.failed_restarts.set(FailedRestarts { outages, containers });
        Ok(Next::OnChange)
    }
}
