//! Starts the containers whose restart has failed during an outage of the agent or the driver. The engine tries only once.

use std::collections::BTreeMap;

use anyhow::Result;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::quoted;
use tokio::time::Instant;

use crate::{
    agent::AgentApi,
    driver::Driver,
    engine::Container,
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
};

#[derive(Default)]
pub(super) struct Restarts {
    /// The number of outages that are repaired. The driver's start follows one too.
    outages: Option<u64>,
    /// When the last of them has ended. No event follows a failed restart, so only a later list may show it.
    ended: Option<Instant>,
    /// The stopped containers by ID, each with the error of its restart.
    stopped: BTreeMap<String, Option<String>>,
}

impl Job for Restarts {
    const TASK: &str = "restart the containers that an outage has stopped";
    type View = Vec<Container>;

    async fn run<A: AgentApi>(
        &mut self,
        driver: &Driver<A>,
        turn: &mut Turn<Vec<Container>>,
    ) -> Result<Next> {
        let Some(host) = driver.snapshot.host.current() else { return Ok(Next::Retry) };
        let (outages, mut ours) = (Some(driver.outages()), host.networks.clone());
        if self.outages != outages {
            driver.agent().nodes().await?;
            *self = Self { outages, ended: Some(Instant::now()), stopped: BTreeMap::new() };
        }
        let is_recent = self.ended.is_some_and(|ended| ended.elapsed() < 2 * RESYNC_INTERVAL);
        driver.read(|content| ours.retain(|id, _| content.networks.contains_key(id)));
        let (mut stopped, mut problems) = (BTreeMap::new(), Vec::new());
        for container in turn.view.as_slice() {
            let is_ours = ours.iter().any(|(id, network)| container.is_in(id, &network.name));
            if !container.has_exited || container.service.is_some() || !is_ours {
                continue;
            }
            let error = match self.stopped.get(&container.id) {
                Some(known) => known.clone(),
                None => driver.engine.restart_error(container).await?,
            };
            if let Some(error) = &error {
                if is_recent
                    && !self.stopped.contains_key(&container.id)
                    && driver.engine.start(container).await.is_ok()
                {
                    tracing::info!(
                        container = container.name,
                        "started a container whose restart had failed"
                    );
                    continue;
                }
                let message =
                    format!("Docker does not restart container {}: {error}", quoted(&container.name));
                problems.push(Problem::new(ProblemCode::ContainerStopped, message));
            }
            stopped.insert(container.id.clone(), error);
        }
        self.stopped = stopped;
        turn.report(problems);
        Ok(Next::OnChange)
    }
}
