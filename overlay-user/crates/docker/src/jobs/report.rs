//! Finds the requests that have no effect, and passes all findings to the agent's status.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use overlay_api::types::Notes;
use overlay_common::DropReason;
use overlay_model::problem::Cause;

use crate::{
    agent::{AgentApi, AgentError},
    driver::{Driver, Scope},
    requests::{Reviewed, is_unlabelled_router, may_lack_link},
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
    snapshot::HostView,
};

/// Interval between runs while there are findings. The agent tells neither its restart nor an update of a network.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How long a container is reported after its last dropped packet or failed lookup.
const REPORT_TIME: Duration = Duration::from_mins(5);
/// The most names that are kept for one endpoint.
const MAX_FAILED_LOOKUPS: usize = 16;

#[derive(Default)]
pub(super) struct Review {
    /// When anti-spoofing last dropped a packet of each endpoint, by the endpoint's ID in the cluster.
    spoofed: BTreeMap<String, SystemTime>,
    /// When each endpoint last failed to resolve a name, by the endpoint's ID and the name.
    failed_lookups: BTreeMap<(String, String), SystemTime>,
    /// The position in the agent's flows.
    cursor: u64,
}

impl Review {
    async fn read_flows(&mut self, agent: &impl AgentApi) -> Result<(), AgentError> {
        let listed = agent.flows(self.cursor).await?;
        for flow in listed.flows {
            let (drop_reason, failure) = (flow.drop_reason(), flow.failure());
            // The flow's time is rounded down.
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(flow.last_seen + 1);
            let Some(endpoint) = flow.source.endpoint else { continue };
            if matches!(drop_reason, Some(DropReason::SpoofedIp | DropReason::SpoofedArp)) {
                self.spoofed.entry(endpoint).and_modify(|last| *last = time.max(*last)).or_insert(time);
            } else if let (Some(Cause::NotResolved), Some(name)) = (failure, flow.destination.name) {
                self.add_failed_lookup((endpoint, name), time);
            }
        }
        let oldest = SystemTime::now() - REPORT_TIME;
        self.spoofed.retain(|_, time| *time > oldest);
        self.failed_lookups.retain(|_, time| *time > oldest);
        self.cursor = listed.cursor;
        Ok(())
    }

    fn add_failed_lookup(&mut self, key: (String, String), time: SystemTime) {
        let others = self.failed_lookups.keys().filter(|other| other.0 == key.0 && other.1 != key.1);
        if others.count() < MAX_FAILED_LOOKUPS {
            self.failed_lookups.insert(key, time);
        }
    }

    fn failed_lookups(&self) -> BTreeMap<&String, Vec<(&String, SystemTime)>> {
        let mut by_endpoint = BTreeMap::<_, Vec<_>>::new();
        for ((id, name), time) in &self.failed_lookups {
            by_endpoint.entry(id).or_default().push((name, *time));
        }
        by_endpoint
    }
}

impl Job for Review {
    const TASK: &str = "review the options of networks and containers";
    const DEBOUNCE: Duration = Duration::from_millis(500);
    type View = HostView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<HostView>) -> Result<Next> {
        let (ours, view, scope) = (&driver.agent().networks().await?, &*turn.view, driver.scope());
        let stored = &driver.read(Clone::clone);
        let needs_flows = view.running.iter().any(|container| {
            is_unlabelled_router(container) || scope == Scope::Cluster && may_lack_link(view, container)
        });
        if needs_flows {
            self.read_flows(driver.agent()).await?;
        }
        let (spoofing, failed_lookups) = (&self.spoofed, self.failed_lookups());
        let reviewed = Reviewed { view, stored, ours, scope, spoofing, failed_lookups };
        let lacks_peer = reviewed.has_backend_without_proxy() || reviewed.needs_absent_service();
        let needs_endpoints =
            lacks_peer || !self.failed_lookups.is_empty() || reviewed.of_projects().next().is_some();
        let mut problems =
            reviewed.findings(&if needs_endpoints { driver.agent().endpoints().await? } else { Vec::new() });
        problems
            .extend(driver.snapshot.swarm.current().and_then(|it| reviewed.undiscovered_ports(&it.services)));
        problems.extend(reviewed.outsiders().await);
        let is_settled = problems.is_empty() && !needs_flows && !lacks_peer;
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
