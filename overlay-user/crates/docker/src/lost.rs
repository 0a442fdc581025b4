//! Finds the networks that the engine has created on this host, and that the driver's state lacks. The engine
//! does not create them again, so no container starts in them.

use std::{collections::BTreeMap, time::Duration};

use overlay_api::types;
use overlay_model::{
    paths::state::DOCKER,
    problem::{Problem, ProblemCode},
};
use overlay_util::words::quoted;
use tokio::time::Instant;

use super::{driver::Scope, store::Content};

/// The engine still lists a network for a moment after the driver has deleted it.
const GRACE: Duration = Duration::from_secs(1);

/// Since when the driver lacks each network, by the engine's identifier.
#[derive(Debug, Default)]
pub(super) struct LostNetworks(BTreeMap<String, Instant>);

impl LostNetworks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the identifier and the name of each network that the engine has created with this driver.
    pub(super) fn update<'n>(
        &mut self,
        created: impl Iterator<Item = (&'n String, &'n String)>,
        stored: &Content,
        scope: Scope,
        now: Instant,
    ) -> Vec<types::Problem> {
        let (before, mut problems) = (std::mem::take(&mut self.0), Vec::new());
        for (id, name) in created.filter(|(id, _)| !stored.networks.contains_key(*id)) {
            let since = before.get(id).copied().unwrap_or(now);
            self.0.insert(id.clone(), since);
            if now >= since + GRACE {
                problems.push(problem(name, scope).into());
            }
        }
        problems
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
