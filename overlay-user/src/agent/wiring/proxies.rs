//! The part for the IPv6 clients and the broadcasts of Docker's published ports.

use async_trait::async_trait;
use overlay_model::problem::ExtendedCode;

use super::{
    Agent,
    part::{Due, Part, Update},
};
use crate::agent::{broadcasts, ipv6_ports};

/// Opens and closes the proxies.
pub(super) struct Proxies;

#[async_trait]
impl Part for Proxies {
    fn name(&self) -> &'static str {
        "the proxies of published ports"
    }

    fn observe(&self, update: Update, _: &mut Agent) -> Due {
        // A new policy must close a proxy at once.
        Due::Now.when(update.changes_state() && update != Update::RemoteEndpoints)
    }

    async fn sync(&self, agent: &mut Agent) {
        let Some(cluster) = agent.state.cluster() else { return };
        let desired = ipv6_ports::targets(cluster, agent.endpoints.bindings(), &agent.dns.sandboxes.all());
        agent.ipv6_ports.sync(desired).await;
        agent.health.update(ExtendedCode::ProxyFull, agent.ipv6_ports.check_capacity());
        let desired = broadcasts::targets(cluster, agent.endpoints.bindings(), &agent.new_networks);
        let unrelayed = agent.firewall.ports_mut().relay_broadcasts(&desired, &agent.broadcasts);
        agent.health.update(ExtendedCode::BroadcastNotForwarded, agent.broadcasts.check(unrelayed));
    }

    async fn audit(&self, agent: &mut Agent) {
        self.sync(agent).await;
    }
}
