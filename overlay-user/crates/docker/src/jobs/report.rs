//! Finds the requests that have no effect, and passes all findings to the agent's status.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use overlay_api::types::Notes;
use overlay_common::DropReason;
use tokio::time::Instant;

use crate::{
    agent::{AgentApi, AgentError},
    driver::Driver,
    requests::{Reviewed, is_unlabelled_router},
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
    snapshot::HostView,
};

/// Interval between runs while there are findings. The agent tells neither its restart nor an update of a network.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How long a container is reported after anti-spoofing has dropped its last packet.
const REPORT_TIME: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(super) struct Review {
    /// When anti-spoofing last dropped a packet of each endpoint, by the endpoint's ID in the cluster.
    spoofed: BTreeMap<String, Instant>,
    /// The position in the agent's flows.
    cursor: u64,
}

impl Review {
    async fn read_drops(&mut self, agent: &impl AgentApi) -> Result<(), AgentError> {
        let listed = agent.flows(self.cursor).await?;
        let spoofed = listed.flows.into_iter().filter(|it| it.drop_reason() == Some(DropReason::SpoofedIp));
        self.spoofed.extend(spoofed.filter_map(|flow| Some((flow.source.endpoint?, Instant::now()))));
        self.spoofed.retain(|_, at| at.elapsed() < REPORT_TIME);
        self.cursor = listed.cursor;
        Ok(())
    }
}

impl Job for Review {
    const TASK: &str = "review the options of networks and containers";
    const DEBOUNCE: Duration = Duration::from_millis(500);
    type View = HostView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<HostView>) -> Result<Next> {
        let (ours, view, scope) = (&driver.agent().networks().await?, &*turn.view, driver.scope());
        let stored = &driver.read(Clone::clone);
        let has_router = view.running.iter().any(|container| is_unlabelled_router(container));
        if has_router {
            self.read_drops(driver.agent()).await?;
        }
        let reviewed = Reviewed { view, stored, ours, scope, spoofing: self.spoofed.keys().collect() };
        let lacks_proxy = reviewed.has_backend_without_proxy();
        let needs_endpoints = lacks_proxy || reviewed.of_projects().next().is_some();
        let mut problems =
            reviewed.findings(&if needs_endpoints { driver.agent().endpoints().await? } else { Vec::new() });
        problems
            .extend(driver.snapshot.swarm.current().and_then(|it| reviewed.undiscovered_ports(&it.services)));
        let is_settled = problems.is_empty() && !has_router && !lacks_proxy;
        let next = if is_settled { Next::OnChange } else { Next::After(POLL_INTERVAL) };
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
