//! Makes the swarm repeat the allocations that failed while the agent or the plugin was unavailable. By itself, it leaves
//! their tasks in state `New` for up to five minutes, and on an idle swarm for longer.

use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;

use crate::{
    agent::AgentApi,
    driver::Driver,
    engine::Swarm,
    runner::{Job, Next, Turn},
};

/// The allocator records a failure in this time.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The number of outages that are repaired. A plugin that has just started does not know which requests it has missed.
#[derive(Default)]
pub(super) struct Reallocate(Option<u64>);

impl Job for Reallocate {
    const TASK: &str = "make the swarm repeat its failed allocations";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let (outages, engine) = (driver.outages(), &driver.engine);
        if self.0 == Some(outages) {
            return Ok(Next::OnChange);
        }
        sleep(SETTLE_TIME).await;
        // Otherwise the allocation would fail again.
        driver.agent().nodes().await?;
        match engine.swarm().await? {
            Swarm::Member(node) if node.is_manager && (outages > 0 || engine.has_unallocated().await?) => {
                engine.repeat_allocations(&node.node_id).await?;
                tracing::info!("made the swarm repeat its failed allocations");
            }
            Swarm::Member(_) | Swarm::None => {}
            Swarm::Unready(_) => return Ok(Next::Retry),
        }
        self.0 = Some(outages);
        Ok(Next::OnChange)
    }
}
