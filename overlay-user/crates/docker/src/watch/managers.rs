//! Watches the swarm's managers: their plugins, their leader, and its allocator.

use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;

use crate::{
    agent::AgentApi,
    driver::Driver,
    engine::Swarm,
    runner::{Job, Next, RESYNC_INTERVAL, RETRY_INTERVAL, Turn},
    snapshot::{Listing, ManagersView},
};

/// Interval between leadership checks while the allocator holds addresses.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The allocator records a failure in this time.
const SETTLE_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct ListManagers;

impl Job for ListManagers {
    const TASK: &str = "list the swarm's managers";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let Some(own) = driver.engine.manager() else {
            driver.snapshot.managers.0.send_replace(Listing::NoManager);
            return Ok(Next::After(RETRY_INTERVAL));
        };
        let plugin = driver.engine.plugin_name().await?;
        let host_names = driver.engine.managers_without(&plugin, &own.node_id).await?;
        driver.snapshot.managers.set(ManagersView { plugin, host_names });
        Ok(Next::After(2 * RESYNC_INTERVAL))
    }
}

#[derive(Default)]
pub(crate) struct CheckLeadership;

impl Job for CheckLeadership {
    const TASK: &str = "find the swarm's leader";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let is_irrelevant = driver.read(|content| content.allocations.allocators(|_| true).is_empty());
        // An engine that does not respond may still be the leader.
        driver.snapshot.may_lead.set(is_irrelevant || driver.engine.is_leader().await.unwrap_or(true));
        Ok(Next::After(POLL_INTERVAL))
    }
}

/// The number of outages that were checked. A plugin that has just started does not know which requests it has missed.
#[derive(Default)]
pub(crate) struct CheckAllocator(Option<u64>);

impl Job for CheckAllocator {
    const TASK: &str = "list the swarm's failed allocations";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let failed = &driver.snapshot.failed_allocations;
        let outages = driver.outages();
        if self.0 == Some(outages) {
            // A demoted manager must not keep retrying.
            if driver.engine.manager().is_none() && failed.current().is_some() {
                failed.forget();
                self.0 = None;
                return Ok(Next::Retry);
            }
            return Ok(Next::OnChange);
        }
        sleep(SETTLE_TIME).await;
        // While the agent is starting, allocations are merely waiting for it.
        driver.agent().nodes().await?;
        match driver.engine.swarm().await? {
            Swarm::Member(node)
                if node.is_manager && (outages > 0 || driver.engine.has_unallocated().await?) =>
            {
                failed.set(node.node_id);
            }
            Swarm::Member(_) | Swarm::None => {}
            Swarm::Unready(_) => return Ok(Next::Retry),
        }
        self.0 = Some(outages);
        Ok(Next::OnChange)
    }
}
