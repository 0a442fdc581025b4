//! The parts for the devices of the local endpoints.

use async_trait::async_trait;
use overlay_model::problem::ProblemCode;

use super::{
    Agent,
    part::{Due, Part, Update},
};
use crate::agent::endpoints::Binding;

/// Removes the devices that have no endpoint, and repairs the others.
pub(super) struct Devices;

#[async_trait]
impl Part for Devices {
    fn name(&self) -> &'static str {
        "devices"
    }

    fn observe(&self, update: Update, _: &mut Agent) -> Due {
        // The engine reports no change when it gives up a quarantined endpoint.
        Due::Now.when(matches!(update, Update::Cluster | Update::LocalEndpoints | Update::Tick))
    }

    async fn sync(&self, agent: &mut Agent) {
        agent.endpoints.delete_leftovers(&*agent.host).await;
        agent.remove_orphans().await;
    }

    async fn audit(&self, agent: &mut Agent) {
        self.sync(agent).await;
        let Agent { endpoints, state, host, reconciler, health, .. } = agent;
        let result = endpoints.audit_devices(state, &**host, &mut reconciler.findings).await;
        health.set(ProblemCode::Veth, result.err());
        endpoints.check_containers(state, &**host, health).await;
        endpoints.retry_save();
        endpoints.check_saved(health);
    }

    fn is_behind(&self, agent: &Agent) -> bool {
        agent.endpoints.has_leftovers()
    }
}

/// Gives each device the MTU of its network.
pub(super) struct Mtus;

#[async_trait]
impl Part for Mtus {
    fn name(&self) -> &'static str {
        "MTUs"
    }

    fn observe(&self, update: Update, agent: &mut Agent) -> Due {
        Due::Now.when(
            update == Update::Tables
                || update == Update::Bindings && agent.endpoints.lacks_port_mtu(&agent.state),
        )
    }

    async fn sync(&self, agent: &mut Agent) {
        let Agent { endpoints, state, host, reconciler, health, .. } = agent;
        endpoints.sync_mtus(state, &**host, &mut reconciler.findings, health).await;
    }
}

impl Agent {
    /// Deletes the devices of endpoints that the cluster no longer assigns to this node. A container keeps its device
    /// if its endpoint was lost instead.
    async fn remove_orphans(&mut self) {
        let orphans: Vec<_> = self.state.orphans().map(|(id, ifindex)| (id.clone(), ifindex)).collect();
        let mut lost = Vec::new();
        for (id, ifindex) in orphans {
            if self.engine.publishes(&id).await {
                // The endpoint is quarantined: it gets no traffic now, but may take effect again.
                continue;
            }
            if self.recovery.is_enabled() && !self.endpoints.bindings().get(&id).is_some_and(Binding::is_host)
            {
                lost.push(id);
                continue;
            }
            tracing::warn!(endpoint = %id, "not in the cluster any more; its interface is removed");
            if let Err(error) = self.remove_device(&id, ifindex).await {
                tracing::warn!(%ifindex, %error, "cannot delete a veth");
            }
        }
        let problem = self.recovery.problem(&lost, |device| self.host.device_index(device).is_some());
        self.health.update(ProblemCode::EndpointLost, problem);
    }
}
