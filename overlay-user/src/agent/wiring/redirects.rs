//! The part for the host's REDIRECT rules.

use async_trait::async_trait;
use overlay_model::problem::{ExtendedCode, Finding, ProblemCode};

use super::{
    Agent,
    part::{Due, Part, Update},
};

/// Keeps the address at which redirected connections arrive.
pub(super) struct Redirects;

#[async_trait]
impl Part for Redirects {
    fn name(&self) -> &'static str {
        "the address for REDIRECT rules"
    }

    fn observe(&self, update: Update, agent: &mut Agent) -> Due {
        if update == Update::Ruleset {
            agent.redirects.invalidate();
        }
        Due::Soon.when(matches!(update, Update::Ruleset | Update::Bindings | Update::Node))
    }

    async fn sync(&self, agent: &mut Agent) {
        if agent.redirects.detect(&agent.state, agent.endpoints.bindings(), &*agent.firewall.kernel) {
            // The routes and the firewall must be ready for the address. They come earlier, so they sync before this part does again.
            return agent.notify(Update::Bindings);
        }
        let Agent { redirects, state, endpoints, firewall, host, health, .. } = agent;
        let has_problem = [ProblemCode::HostRoute, ProblemCode::Firewall]
            .iter()
            .any(|code| health.problem(*code).is_some());
        if has_problem || firewall.lacks_redirect_guard() {
            return;
        }
        let error = redirects.sync(state, endpoints.bindings(), &*firewall.kernel, &**host).await.err();
        let message =
            |error| format!("this host's REDIRECT rules may drop the connections of containers: {error:#}");
        health.update(
            ExtendedCode::RedirectDrops,
            error.map(|error| Finding::new(ExtendedCode::RedirectDrops, message(error))),
        );
    }

    /// Nothing reports a change of iptables-legacy.
    async fn audit(&self, agent: &mut Agent) {
        agent.redirects.invalidate();
        self.sync(agent).await;
    }
}
