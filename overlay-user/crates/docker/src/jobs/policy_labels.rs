//! Publishes the policy labels of Swarm services as policies named `NETWORK.SERVICE`. Runs on managers.
//!
//! In a network with policies, a service without such labels gets a policy without rules. Nodes keep a new task
//! isolated until its service has a policy, so it does not matter whether the task or the policy arrives first.

mod plan;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc};

use anyhow::Result;

use self::plan::{Plan, Swarm, refusal};
pub(crate) use self::plan::{forwarded_queries, is_audited, is_like_rule_label, read_rules};
use crate::{
    agent::{AgentApi, AgentError},
    driver::Driver,
    engine::{NetworkSpec, Networks},
    runner::{Job, Next, Turn},
    snapshot::SwarmView,
};

#[derive(Default)]
pub(super) struct Policies;

impl Job for Policies {
    const TASK: &str = "apply the services' policy labels";
    type View = SwarmView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<SwarmView>) -> Result<Next> {
        let view = Arc::clone(&turn.view);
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
        let Plan { puts, mut stale, mut problems } = swarm.plan(&existing);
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
        Ok(Next::OnChange)
    }
}
