//! Finds the networks that the engine has created on this host, and that the driver's state lacks. The engine
//! does not create them again, so no container starts in them.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use overlay_model::{
    paths::state::DOCKER,
    problem::{Problem, ProblemCode},
};
use overlay_util::words::quoted;
use tokio::time::Instant;

use crate::{
    agent::AgentApi,
    driver::{Driver, Scope},
    runner::{Job, Next, Turn},
    snapshot::HostView,
};

/// The engine still lists a network for a moment after the driver has deleted it.
const GRACE: Duration = Duration::from_secs(1);

/// Since when the driver lacks each network, by the engine's identifier.
#[derive(Debug, Default)]
pub(super) struct LostNetworks(BTreeMap<String, Instant>);

impl Job for LostNetworks {
    const TASK: &str = "compare its state with Docker's networks";
    type View = HostView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<HostView>) -> Result<Next> {
        let (HostView { listed, networks, containers, .. }, scope) = (&*turn.view, driver.scope());
        let ours = if scope == Scope::Swarm { driver.agent().networks().await? } else { Vec::new() };
        let (before, mut problems) = (std::mem::take(&mut self.0), Vec::new());
        for (id, network) in networks {
            let is_created = match scope {
                // A swarm's network exists on a host only while it has containers there.
                Scope::Swarm => {
                    ours.iter().any(|ours| ours.name == *id)
                        && containers
                            .iter()
                            .any(|(endpoint, it)| it.networks.get(endpoint) == Some(&network.name))
                }
                Scope::Cluster => network.local_driver.as_ref().is_some_and(|name| driver.has_name(name)),
            };
            if is_created
                && !driver
                    .read(|content| content.networks.contains_key(id) || content.deferred.contains_key(id))
            {
                let since =
                    *self.0.entry(id.clone()).or_insert(before.get(id).copied().unwrap_or_else(Instant::now));
                problems.extend((*listed >= since + GRACE).then(|| problem(&network.name, scope)));
            }
        }
        let next = if problems.len() < self.0.len() { Next::Retry } else { Next::OnChange };
        turn.report(problems);
        Ok(next)
    }
}

fn problem(network: &str, scope: Scope) -> Problem {
    let (shown, file) = (quoted(network), DOCKER.name);
    let message =
        format!("Docker network {shown} is missing from {file}, so no container starts in it on this host");
    Problem::new(ProblemCode::StateLost, message).with_fix(match scope {
        Scope::Swarm => "stop all its containers on this host, for example by draining the node".to_owned(),
        Scope::Cluster => {
            format!("stop its containers, run `docker network rm {network}`, and create it again")
        }
    })
}
