//! The part that tells the cluster about this node.

use async_trait::async_trait;
use overlay_model::problem::{Problem, ProblemCode};

use super::{
    Agent,
    part::{Due, Part, Update},
};
use crate::{agent::host_routes, engine::NodeStatus};

/// Announces what the earlier parts have put in place.
pub(super) struct Announcements;

#[async_trait]
impl Part for Announcements {
    fn name(&self) -> &'static str {
        "announcements"
    }

    fn observe(&self, update: Update, _: &mut Agent) -> Due {
        Due::Now.when(matches!(update, Update::Tables | Update::Bindings | Update::Netlink | Update::KeyTick))
    }

    async fn sync(&self, agent: &mut Agent) {
        agent.announce_keys().await;
        if agent.engine.capabilities().pod_network.is_some() {
            agent.engine.announce_status(&agent.node_status());
        }
    }

    async fn audit(&self, agent: &mut Agent) {
        self.sync(agent).await;
        agent.announce_carriers().await;
        agent.announce_host_ports().await;
        agent.sync_node_name().await;
    }
}

impl Agent {
    /// Announces this node's keys once the datapath sends and receives with them.
    async fn announce_keys(&self) {
        if let Some(keys) = self.encryption.keys_to_announce(&self.state)
            && self.reconciler.is_current()
            && let Some(membership) = self.engine.membership()
        {
            membership.announce_keys(keys).await;
        }
    }

    /// Announces the carrier of every port, which may have changed without a notification.
    async fn announce_carriers(&self) {
        if self.recovery.is_enabled()
            && let Some(membership) = self.engine.membership()
            && let Ok(links) = self.host.links().await
        {
            for (id, link) in
                self.state.bindings().filter_map(|(id, ifindex)| Some((id, links.get(&ifindex)?)))
            {
                membership.announce_carrier(id, link.operational).await;
            }
        }
    }

    pub(super) fn node_status(&self) -> NodeStatus {
        let pod_network = self.engine.capabilities().pod_network;
        NodeStatus {
            vteps: self.underlay.vteps(&self.state),
            vxlan_port: self.underlay.vxlan_port(),
            keys: self.encryption.public_keys(),
            is_up: pod_network
                .and_then(|network| host_routes::interface(network, self.endpoints.bindings(), &*self.host))
                .is_some()
                && self.firewall.is_applied()
                && !self.reconciler.datapath.is_staged(),
        }
    }

    /// Renames the node after the hostname changed.
    async fn sync_node_name(&mut self) {
        let Some(name) = self.hostname.take_change() else { return };
        if let Some(membership) = self.engine.membership()
            && let Err(error) = membership.rename(&name).await
        {
            let node = self.state.node_name();
            let message = format!("this host is called {name} now, and stays node {node}: {error}");
            return self.health.report(Problem::new(ProblemCode::Renamed, message));
        }
        tracing::info!(name, "the hostname changed; the node is renamed");
        self.health.clear(ProblemCode::Renamed);
        self.state.rename(name);
        self.apply_changes().await;
        self.notify(Update::Node);
    }
}
