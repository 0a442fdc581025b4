//! The part for the ports that Compose projects publish on other nodes.

use async_trait::async_trait;

use super::{
    Agent,
    part::{Due, Part, Update},
};

/// Lets the local containers of a project reach those ports at this host's addresses.
pub(super) struct RemotePorts;

#[async_trait]
impl Part for RemotePorts {
    fn name(&self) -> &'static str {
        "the ports on other nodes"
    }

    fn observe(&self, update: Update, _: &mut Agent) -> Due {
        Due::Now.when(matches!(
            update,
            Update::Cluster | Update::RemoteEndpoints | Update::LocalEndpoints | Update::Bindings
        ))
    }

    async fn sync(&self, agent: &mut Agent) {
        if agent.remote_ports.sync(&mut agent.state, agent.endpoints.bindings(), &*agent.firewall.kernel) {
            agent.notify(Update::Node);
        }
    }

    async fn audit(&self, agent: &mut Agent) {
        agent.remote_ports.invalidate();
        self.sync(agent).await;
    }
}
