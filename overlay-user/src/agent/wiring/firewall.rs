//! The part for the host's firewall.

use async_trait::async_trait;
use overlay_model::problem::ProblemCode;

use super::{
    Agent,
    part::{Due, Part, Update},
};
use crate::agent::gateway_sources::GatewaySources;

/// Keeps our nftables table, and the ports that it forwards.
pub(super) struct Firewall;

#[async_trait]
impl Part for Firewall {
    fn name(&self) -> &'static str {
        "the firewall"
    }

    fn observe(&self, update: Update, agent: &mut Agent) -> Due {
        if update == Update::Ruleset && agent.firewall.needs_check() {
            agent.firewall.invalidate();
            return Due::Now;
        }
        // These rules uphold policies, and the rules of a pod network are part of its services.
        let is_urgent = agent
            .state
            .cluster()
            .is_some_and(|cluster| !cluster.policies.is_empty() || !cluster.pod_cidrs.is_empty());
        if update == Update::Bindings
            || is_urgent && update.changes_state() && update != Update::RemoteEndpoints
        {
            return Due::Now;
        }
        // Nothing reports a change of the forwarding sysctls.
        Due::Soon.when(update.changes_state() || update == Update::Tick)
    }

    async fn sync(&self, agent: &mut Agent) {
        let sources = agent.gateway_sources().for_firewall(agent.endpoints.bindings());
        let has_redirect_address =
            agent.redirects.interfaces(&agent.state, agent.endpoints.bindings()).next().is_some();
        let Agent { firewall, state, endpoints, reconciler, health, .. } = agent;
        firewall.set_extras(sources, has_redirect_address);
        // While programs are staged, those of the previous version are attached, and may not know the marks of these rules.
        if reconciler.datapath.is_staged() || !firewall.is_outdated(state, endpoints.bindings()) {
            return;
        }
        let is_changed = firewall.ensure(state, endpoints.bindings(), &mut reconciler.findings, health);
        if agent.update_taken_ports().await || is_changed {
            agent.notify(Update::Node);
        }
    }

    async fn audit(&self, agent: &mut Agent) {
        agent.firewall.invalidate();
        self.sync(agent).await;
        agent.firewall.check_forwarded(
            &agent.state,
            agent.underlay.device_name(),
            &agent.ipv6_ports,
            &mut agent.health,
        );
    }

    fn is_behind(&self, agent: &Agent) -> bool {
        agent.health.problem(ProblemCode::Firewall).is_some()
    }
}

impl Agent {
    pub(super) fn gateway_sources(&self) -> GatewaySources {
        GatewaySources::find(
            &self.state,
            &self.new_networks,
            self.endpoints.bindings(),
            &self.dns.sandboxes.all(),
        )
    }

    /// Records and announces the published ports that another owner has here. Returns whether they changed.
    async fn update_taken_ports(&mut self) -> bool {
        let ports = self.firewall.ports_mut().taken();
        if let Some(membership) = self.engine.membership()
            && self.state.own_node().is_some_and(|node| node.taken_ports != ports)
        {
            membership.announce_taken_ports(ports.clone()).await;
        }
        self.state.set_taken_ports(ports)
    }
}
