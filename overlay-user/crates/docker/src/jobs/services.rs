//! Syncs swarm services to the cluster. Managers publish each service's VIP on our networks, and its tasks as backends.
//!
//! A task is a backend while it is running, which implies healthy, and its desired state is running. When the desired
//! state changes, the engine waits two seconds before it signals the task (`Shutdown` in dockerd's container
//! controller), and all nodes must know by then.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use anyhow::Result;
use overlay_api::types::{Problem, ServiceInfo, ServicePut};
use overlay_model::problem::{self, ProblemCode};
use tokio::time::Instant;

use crate::{
    agent::{AgentApi, AgentError},
    driver::Driver,
    engine::SwarmService,
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
    snapshot::SwarmView,
};

/// The view that the cluster is known to have, and when that was last verified.
#[derive(Default)]
pub(super) struct Services(Option<(Arc<SwarmView>, Instant)>);

impl Job for Services {
    const TASK: &str = "update the services' backends";
    type View = SwarmView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<SwarmView>) -> Result<Next> {
        let view = Arc::clone(&turn.view);
        let (served, recent) =
            (&view.services.served, self.0.as_ref().filter(|(_, at)| at.elapsed() < RESYNC_INTERVAL));
        let known = recent.and_then(|(last, at)| Some((changes(&last.services.served, served)?, *at)));
        // Only the leader applies changes immediately, so only it can diff against its last sync.
        let incremental = known.filter(|(steps, _)| view.is_leader || steps.is_empty());
        let is_incremental = incremental.is_some();
        self.0 = None;
        let (steps, at) = match incremental {
            Some(incremental) => incremental,
            None => (compare(driver, served).await?, Instant::now()),
        };
        if !(steps.is_empty() || view.is_leader || turn.is_late) {
            return Ok(Next::LeftToLeader);
        }
        let mut refused = Vec::new();
        for step in &steps {
            let (id, result) = match step {
                Step::Put(id, put) => (id, driver.agent().put_service(id, put).await),
                Step::Delete(id) => (id, driver.agent().delete_service(id).await),
            };
            match result {
                Ok(()) | Err(AgentError::Missing(_)) => {}
                Err(AgentError::Refused(why)) => refused.push(problem(id, &why)),
                Err(error @ AgentError::Unavailable(_)) => return Err(error.into()),
            }
        }
        if !is_incremental {
            turn.report(refused);
        } else if !refused.is_empty() {
            // A full sync records all problems together.
            return Ok(Next::Retry);
        }
        self.0 = Some((view, at));
        Ok(Next::OnChange)
    }
}

/// A change of the services.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Create or update a service.
    Put(String, ServicePut),
    /// Delete a service.
    Delete(String),
}

/// The steps from the last sync to the swarm's services; `None` if anything but tasks has changed.
fn changes(
    last: &BTreeMap<String, SwarmService>,
    served: &BTreeMap<String, SwarmService>,
) -> Option<Vec<Step>> {
    let same = last.len() == served.len();
    let is_same =
        |(id, served): (&String, &SwarmService)| last.get(id).is_some_and(|last| last.vip == served.vip);
    let changed = served.iter().filter(|(id, served)| last.get(*id) != Some(served));
    (same && served.iter().all(is_same)).then(|| changed.map(|(id, served)| put(id, served, 0)).collect())
}

/// The step that creates or updates a service. See `ServicePut` for `rev`.
fn put(id: &str, served: &SwarmService, rev: u64) -> Step {
    let put = ServicePut {
        rev,
        vips: vec![served.vip.clone()],
        endpoints: served.tasks.iter().cloned().collect(),
        ..ServicePut::default()
    };
    Step::Put(id.to_owned(), put)
}

/// Queries the cluster's services and plans the steps to the swarm's.
async fn compare<A: AgentApi>(
    driver: &Driver<A>,
    served: &BTreeMap<String, SwarmService>,
) -> Result<Vec<Step>, AgentError> {
    let networks = driver.agent().networks().await?;
    let networks = networks.iter().map(|network| network.name.as_str()).collect();
    let existing = driver.agent().services().await?;
    let existing = existing.iter().map(|service| (service.id.as_str(), service)).collect();
    Ok(steps(served, &existing, &networks))
}

/// Plans the steps that make the cluster's services match the swarm's services on our networks.
fn steps(
    served: &BTreeMap<String, SwarmService>,
    existing: &BTreeMap<&str, &ServiceInfo>,
    networks: &BTreeSet<&str>,
) -> Vec<Step> {
    let network = |id: &str| id.split_once('.').map(|(network, _)| network.to_owned());
    let is_ours = |id: &str| network(id).is_some_and(|network| networks.contains(network.as_str()));
    let mut steps = Vec::new();
    for (id, served) in served.iter().filter(|(id, _)| is_ours(id)) {
        let known = existing.get(id.as_str());
        let is_known = known.is_some_and(|known| {
            let tasks: BTreeSet<&str> = known.backends.iter().map(|task| task.ip.as_str()).collect();
            known.vips == [served.vip.as_str()] && tasks.iter().eq(served.tasks.iter())
        });
        if !is_known {
            steps.push(put(id, served, known.map_or(0, |known| known.rev) + 1));
        }
    }
    // Services that users created have no revision.
    let gone = existing.iter().filter(|(id, service)| service.rev != 0 && !served.contains_key(**id));
    steps.extend(gone.map(|(id, _)| Step::Delete((*id).to_owned())));
    steps
}

fn problem(id: &str, why: &str) -> Problem {
    let message = format!("Docker service {id} is not reachable at its VIP: {why}");
    problem::Problem::new(ProblemCode::ServiceRefused, message)
        .with_fix("connect to tasks.NAME until this is fixed")
        .into()
}
