//! Starts the containers whose restart has failed during an outage of the agent or the driver. The engine tries only once.

use std::collections::BTreeSet;

use anyhow::Result;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::quoted;
use tokio::time::Instant;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
    snapshot::FailedRestarts,
};

#[derive(Default)]
pub(super) struct Restarts {
    /// The number of outages that are repaired. The driver's start follows one too.
    outages: Option<u64>,
    /// When the last of them has ended. No event follows a failed restart, so only a later list may show it.
    ended: Option<Instant>,
    /// The IDs of the containers that the driver has tried to start since then.
    tried: BTreeSet<String>,
}

impl Job for Restarts {
    const TASK: &str = "restart the containers that an outage has stopped";
    type View = FailedRestarts;

    async fn run<A: AgentApi>(
        &mut self,
        driver: &Driver<A>,
        turn: &mut Turn<FailedRestarts>,
    ) -> Result<Next> {
        let outages = Some(turn.view.outages);
        if self.outages != outages {
            driver.agent().nodes().await?;
            *self = Self { outages, ended: Some(Instant::now()), tried: BTreeSet::new() };
        }
        let is_recent = self.ended.is_some_and(|ended| ended.elapsed() < 2 * RESYNC_INTERVAL);
        let mut problems = Vec::new();
        for (container, error) in &turn.view.containers {
            if is_recent
                && !self.tried.contains(&container.id)
                && driver.engine.start(container).await.is_ok()
            {
                tracing::info!(container = container.name, "started a container whose restart had failed");
                continue;
            }
            self.tried.insert(container.id.clone());
            let message = format!("Docker does not restart container {}: {error}", quoted(&container.name));
            problems.push(Problem::new(ProblemCode::ContainerStopped, message));
        }
        self.tried.retain(|id| turn.view.containers.iter().any(|(container, _)| container.id == *id));
        turn.report(problems);
        Ok(Next::OnChange)
    }
}
