//! Keeps Docker's routing mesh from bypassing ingress rules. Runs on every node.
//!
//! The mesh reaches a task through its interface in the ingress network, where no policy applies. A task whose published
//! ports we serve does not need that interface, so it is down while the task has ingress rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, Result};
use overlay_host::{netlink::container::Container, netns};
use overlay_model::{
    cluster::ServiceId,
    problem::{Problem, ProblemCode},
};
use overlay_util::words::quoted;

use crate::{
    agent::AgentApi,
    driver::Driver,
    engine::Container as Task,
    runner::{Job, Next, Turn},
    snapshot::HostView,
};

/// Interval between checks. The agent has no events for policies.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Whether each endpoint in the ingress network is up.
#[derive(Default)]
pub(super) struct Mesh(BTreeMap<String, bool>);

impl Job for Mesh {
    const TASK: &str = "keep the routing mesh from restricted tasks";
    type View = HostView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<HostView>) -> Result<Next> {
        if !driver.read(|content| content.networks.values().any(|network| network.create.publish)) {
            turn.report(None::<Problem>);
            return Ok(Next::OnChange);
        }
        let ports = driver.agent().published().await?;
        let containers = &turn.view.containers;
        let names = |only_restricted: bool| -> BTreeSet<String> {
            let ports =
                ports.iter().filter(|port| port.mesh_vni.is_some() && (port.restricted || !only_restricted));
            ports.filter_map(|port| Some(port.service.parse::<ServiceId>().ok()?.name().to_owned())).collect()
        };
        let (served, restricted, mut problems) = (names(false), names(true), Vec::new());
        self.0.retain(|endpoint, _| containers.contains_key(endpoint));
        for (endpoint, task) in containers {
            let Some(service) = &task.service else { continue };
            let is_up = !restricted.contains(service);
            // An earlier run of the plugin may have left the interface down.
            let is_stale =
                self.0.get(endpoint).map_or_else(|| served.contains(service), |was_up| *was_up != is_up);
            if is_stale && task.networks.get(endpoint) == turn.view.ingress() {
                match set_interface(task, endpoint, is_up).await {
                    Ok(()) => _ = self.0.insert(endpoint.clone(), is_up),
                    Err(error) => problems.push(problem(task, is_up, &error)),
                }
            }
        }
        turn.report(problems);
        Ok(Next::After(POLL_INTERVAL))
    }
}

async fn set_interface(task: &Task, endpoint: &str, is_up: bool) -> Result<()> {
    let settings = task.settings.as_ref().context("Docker cannot inspect it")?;
    // A task that has exited has no namespace.
    let namespace = settings.netns.as_ref().filter(|path| !matches!(path.try_exists(), Ok(false)));
    let Some((namespace, mac)) = namespace.zip(task.attachment(endpoint).and_then(|it| it.mac)) else {
        return Ok(());
    };
    tracing::debug!(task = task.name, is_up, "setting the interface of a task in the routing mesh");
    Ok(Container::connect(&netns::open(namespace)?)?.set_up(mac, is_up).await?)
}

fn problem(task: &Task, is_up: bool, error: &anyhow::Error) -> Problem {
    let effect = if is_up { "may not reach" } else { "may bypass the ingress rules of" };
    let message = format!("the routing mesh {effect} task {}: {error}", quoted(&task.name));
    Problem::new(ProblemCode::PolicyBypassed, message).with_fix("see Docker's log")
}
