//! The part for the IPv6 clients of Docker's published ports.

use async_trait::async_trait;
use overlay_model::problem::ExtendedCode;

use super::{
    Agent,
    part::{Due, Part, Update},
};
use crate::agent::ipv6_ports::targets;

/// Opens and closes the proxies.
pub(super) struct Ipv6Proxies;

#[async_trait]
impl Part for Ipv6Proxies {
    fn name(&self) -> &'static str {
        "the ports for IPv6 clients"
    }

    fn observe(&self, update: Update, _: &mut Agent) -> Due {
        // A new policy must close a proxy at once.
        Due::Now.when(update.changes_state() && update != Update::RemoteEndpoints)
    }

    async fn sync(&self, agent: &mut Agent) {
        let Some(cluster) = agent.state.cluster() else { return };
        let desired = targets(cluster, agent.endpoints.bindings(), &agent.dns.sandboxes.all());
        agent.ipv6_ports.sync(desired).await;
        agent.health.update(ExtendedCode::ProxyFull, agent.ipv6_ports.check_capacity());
    }

    async fn audit(&self, agent: &mut Agent) {
        self.sync(agent).await;
    }
}
