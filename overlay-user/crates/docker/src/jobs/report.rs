//! Finds the requests that have no effect, and passes all findings to the agent's status.

use std::time::Duration;

use anyhow::Result;
use overlay_api::types::Notes;

use crate::{
    agent::AgentApi,
    driver::Driver,
    requests::Reviewed,
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
    snapshot::HostView,
};

/// Interval between runs while there are findings. The agent tells neither its restart nor an update of a network.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Review;

impl Job for Review {
    const TASK: &str = "review the options of networks and containers";
    const DEBOUNCE: Duration = Duration::from_millis(500);
    type View = HostView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<HostView>) -> Result<Next> {
        let (ours, view, scope) = (&driver.agent().networks().await?, &*turn.view, driver.scope());
        let stored = &driver.read(Clone::clone);
        let reviewed = Reviewed { view, stored, ours, scope };
        let is_by_subnet = reviewed.by_subnet().next().is_some();
        let problems =
            reviewed.findings(&if is_by_subnet { driver.agent().endpoints().await? } else { Vec::new() });
        let next = if problems.is_empty() { Next::OnChange } else { Next::After(POLL_INTERVAL) };
        turn.report(problems);
        Ok(next)
    }
}

#[derive(Default)]
pub(super) struct Report;

impl Job for Report {
    const TASK: &str = "report to the agent";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let notes = driver.problems();
        let pause = if notes.is_empty() { RESYNC_INTERVAL } else { POLL_INTERVAL };
        driver.agent().notes(Notes { notes, builtin_networks: driver.builtin_networks() }).await?;
        Ok(Next::After(pause))
    }
}
