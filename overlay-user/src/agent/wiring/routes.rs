//! The parts for the host's routes, for the containers' routes to the host, and for the gateways' unreachable routes.

use async_trait::async_trait;
use overlay_model::problem::ProblemCode;

use super::{
    Agent,
    part::{Due, Part, Update},
};
use crate::agent::{gateway_bridge::bridged_addresses, host_routes::Needs, large_datagrams};

/// Keeps the routes to pods, VIPs, aliases and endpoints.
pub(super) struct Routes;

#[async_trait]
impl Part for Routes {
    fn name(&self) -> &'static str {
        "the host's routes"
    }

    fn observe(&self, update: Update, agent: &mut Agent) -> Due {
        // The routes of a pod network grow with the cluster, and none leads to a single pod.
        let may_wait = agent.engine.capabilities().pod_network.is_some()
            && agent.host_routes.is_synced()
            && !matches!(update, Update::Cluster | Update::Services | Update::Node);
        if may_wait {
            Due::Soon.when(update == Update::Bindings)
        } else {
            // The routes' MTUs follow those of the devices, which change after the tables.
            Due::Now.when(update.changes_state() || update == Update::Tables)
        }
    }

    async fn sync(&self, agent: &mut Agent) {
        let Agent { host_routes, state, endpoints, host, health, engine, dns, .. } = agent;
        host_routes.update_aliases(state);
        match engine.capabilities().pod_network {
            Some(network) => {
                host_routes.sync_pods(network, state, endpoints.bindings(), &**host, health).await;
            }
            None => {
                if let Some(cluster) = state.cluster() {
                    let addresses = bridged_addresses(state, &dns.sandboxes.all());
                    host_routes.update_bridged(addresses, cluster, &**host).await;
                }
                agent.sync_endpoint_routes().await;
            }
        }
    }

    async fn audit(&self, agent: &mut Agent) {
        agent.host_routes.audit(&*agent.host, &mut agent.reconciler.findings, &agent.health).await;
        self.sync(agent).await;
        if let Some(table) = agent.reconciler.datapath.connections() {
            agent.host_routes.scan_retired(table);
        }
    }

    fn is_behind(&self, agent: &Agent) -> bool {
        agent.health.problem(ProblemCode::HostRoute).is_some()
    }
}

impl Agent {
    async fn sync_endpoint_routes(&mut self) {
        let mtus = if self.is_stopping {
            Vec::new()
        } else {
            large_datagrams::routes(&self.state, &self.endpoints, &*self.host)
        };
        let Self { host_routes, state, endpoints, host, health, redirects, .. } = self;
        let interfaces = redirects.interfaces(state, endpoints.bindings());
        let global =
            interfaces.filter_map(|(network, name)| Some((network.to_owned(), host.device_index(name)?)));
        let needs = Needs { mtus, global: global.collect() };
        host_routes.sync_endpoints(needs, state, endpoints.bindings(), &**host, health).await;
    }

    /// Prepares for the agent's exit. An earlier release would lower the MTU of the host's port and keep the routes with the larger MTU, so the port
    /// would drop large packets in silence.
    pub(in crate::agent) async fn withdraw_route_mtus(&mut self) {
        self.is_stopping = true;
        if self.engine.capabilities().pod_network.is_none() {
            self.sync_endpoint_routes().await;
        }
    }
}

/// Keeps the routes to the host in Docker's containers.
pub(super) struct Replies;

#[async_trait]
impl Part for Replies {
    fn name(&self) -> &'static str {
        "the containers' routes to the host"
    }

    fn observe(&self, update: Update, _: &mut Agent) -> Due {
        // A port gets its carrier when Docker has set the container's interface up.
        Due::Soon.when(matches!(
            update,
            Update::Tables | Update::LocalEndpoints | Update::Bindings | Update::Netlink | Update::Carrier
        ))
    }

    async fn sync(&self, agent: &mut Agent) {
        let sources = agent.gateway_sources();
        agent.reply_routes.sync(&agent.state, agent.endpoints.bindings(), &sources, &*agent.host).await;
    }
}

/// Counts the host's connections to the containers to which it has no route.
pub(super) struct Attempts;

#[async_trait]
impl Part for Attempts {
    fn name(&self) -> &'static str {
        "the counters of the host's connections"
    }

    fn observe(&self, update: Update, agent: &mut Agent) -> Due {
        Due::Soon.when(update.changes_state() && agent.engine.capabilities().pod_network.is_none())
    }

    async fn sync(&self, agent: &mut Agent) {
        let sources = agent.gateway_sources();
        agent.host_attempts.sync(&agent.state, &sources, &*agent.firewall.kernel);
    }
}

/// Keeps the packets for other networks from leaving by egress.
pub(super) struct Unreachable;

#[async_trait]
impl Part for Unreachable {
    fn name(&self) -> &'static str {
        "the unreachable routes"
    }

    fn observe(&self, update: Update, _: &mut Agent) -> Due {
        Due::Now.when(update.changes_state() || update == Update::Netlink)
    }

    async fn sync(&self, agent: &mut Agent) {
        if agent.unreachable.sync(&mut agent.state, &*agent.host) {
            agent.notify(Update::Node);
        }
    }

    fn is_behind(&self, agent: &Agent) -> bool {
        agent.unreachable.has_failed()
    }
}
