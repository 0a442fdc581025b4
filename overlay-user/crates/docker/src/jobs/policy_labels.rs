//! Publishes the policy labels of Swarm services as policies named `NETWORK.SERVICE`. Runs on managers.
//!
//! In a network with policies, a service without such labels gets a policy without rules. Nodes keep a new task
//! isolated until its service has a policy, so it does not matter whether the task or the policy arrives first.

mod plan;
mod relabelled;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Result;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::quoted;

pub(crate) use self::plan::{forwarded_queries, is_audited, is_like_rule_label, read_rules};
use self::{
    plan::{Plan, Swarm, refusal},
    relabelled::Relabelled,
};
use crate::{
    agent::{AgentApi, AgentError},
    driver::Driver,
    engine::{NetworkSpec, Networks},
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
    snapshot::SwarmView,
};

/// How long `status` notes that a network's first rules may have come after its tasks.
const NOTE_TIME: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(super) struct Policies {
    /// When each network was last in `Plan::unguarded`.
    unguarded_at: BTreeMap<String, Instant>,
    relabelled: Relabelled,
}

impl Policies {
    fn notes(&mut self, unguarded: &BTreeSet<&str>, now: Instant) -> impl Iterator<Item = Problem> {
        self.unguarded_at.extend(unguarded.iter().map(|name| ((*name).to_owned(), now)));
        self.unguarded_at.retain(|_, at| now < *at + NOTE_TIME);
        self.unguarded_at.keys().map(|name| {
            let message = format!("network {} has got its first policy labels, and tasks that started with them may have been open for a moment", quoted(name));
            Problem::new(ProblemCode::PolicyLate, message)
        })
    }
}

impl Job for Policies {
    const TASK: &str = "apply the services' policy labels";
    type View = SwarmView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<SwarmView>) -> Result<Next> {
        let view = Arc::clone(&turn.view);
        // A request that times out may still take effect, so the labels are recorded before the first request.
        self.relabelled.observe(&view);
        let mut networks = Networks::clone(&view.networks);
        // The engine does not list the swarm's own `host` and `bridge`.
        for id in view.services.specs.values().flat_map(|service| &service.networks) {
            networks
                .entry(id.clone())
                .or_insert_with(|| NetworkSpec { name: id.clone(), ..NetworkSpec::default() });
        }
        let agent = driver.agent();
        let ours: BTreeSet<String> =
            agent.networks().await?.into_iter().map(|network| network.name).collect();
        let existing = agent.policies().await?;
        let swarm = Swarm { services: &view.services.specs, networks: &networks, ours: &ours };
        let Plan { puts, mut stale, unguarded, mut problems } = swarm.plan(&existing);
        self.unguarded_at
            .retain(|name, _| networks.values().any(|it| it.name == *name && !it.options.policy));
        let started =
            unguarded.iter().filter(|(service, network)| !self.relabelled.contains(service, network));
        let unguarded = started.filter_map(|(_, id)| Some(networks.get(id)?.name.as_str())).collect();
        problems.extend(self.notes(&unguarded, Instant::now()));
        if stale.iter().any(|policy| policy.text.has_rules()) {
            // The tasks of a removed service keep their rules until they have stopped.
            let tasks = agent
                .endpoints()
                .await?
                .into_iter()
                .filter_map(|task| Some(format!("{}.{}", task.network, task.service?)));
            let running: BTreeSet<String> = tasks.collect();
            stale.retain(|policy| !(policy.text.has_rules() && running.contains(&policy.name)));
        }
        if !(puts.is_empty() && stale.is_empty() || view.is_leader || turn.is_late) {
            return Ok(Next::LeftToLeader);
        }
        for policy in stale {
            match agent.delete_policy(&policy.name).await {
                Ok(()) | Err(AgentError::Missing(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        for (service, put) in puts {
            match agent.put_policy(&put).await {
                Ok(()) | Err(AgentError::Missing(_)) => {}
                Err(AgentError::Refused(why)) => {
                    problems.push(refusal(service, "has a policy that the cluster refuses", &why));
                    if put.text.has_rules() {
                        // If this is refused too, the service has no policy, and new tasks stay isolated.
                        let _refused =
                            agent.put_policy(&plan::fallback(&put, Some(put.text.audit), &existing)).await;
                    }
                }
                Err(error @ AgentError::Unavailable(_)) => return Err(error.into()),
            }
        }
        turn.report(problems);
        Ok(if self.unguarded_at.is_empty() { Next::OnChange } else { Next::After(RESYNC_INTERVAL) })
    }
}
