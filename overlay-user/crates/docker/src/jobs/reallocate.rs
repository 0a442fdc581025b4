//! Makes the swarm repeat the allocations that failed while the agent or the plugin was unavailable. By itself, it leaves
//! their tasks in state `New` for up to five minutes, and on an idle swarm for longer.

use anyhow::Result;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, Turn},
};

#[derive(Default)]
pub(super) struct Reallocate;

impl Job for Reallocate {
    const TASK: &str = "make the swarm repeat its failed allocations";
    type View = String;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<String>) -> Result<Next> {
        // Without the agent, the allocation would fail again.
        driver.agent().nodes().await?;
        driver.engine.repeat_allocations(&turn.view).await?;
        tracing::info!("made the swarm repeat its failed allocations");
        Ok(Next::OnChange)
    }
}
