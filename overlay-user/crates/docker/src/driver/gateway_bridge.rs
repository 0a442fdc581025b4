//! Keeps Docker's gateway bridge out of the subnets of our networks.
//!
//! Docker creates that bridge for the first container that has no gateway, with the first free subnet of its pools. It does not
//! look at the networks of other IPAM drivers, and cannot start a container whose network overlaps the bridge.

use std::time::Duration;

use ipnet::IpNet;
use overlay_api::types::{AddressPool, FreeSubnetRequest};
use overlay_host::firewall::GATEWAY_BRIDGE;
use overlay_model::cluster::prefixes_overlap;
use tokio::time::timeout;

use super::{Driver, Scope};
use crate::{
    agent::{AgentApi, AgentError},
    store::Network,
    subnets::bridge_subnets,
};

/// The start of a container waits for the bridge.
const TIMEOUT: Duration = Duration::from_secs(10);

impl<A: AgentApi> Driver<A> {
    /// Creates the bridge before a container of this network starts, if Docker would choose an overlapping subnet.
    pub(super) async fn prepare_gateway_bridge(&self, network: &Network) {
        // A booting engine serves no API, and has kept its bridge.
        if self.scope != Scope::Cluster
            || !network.uses_gateway_bridge()
            || self.snapshot.host.current().is_none()
        {
            return;
        }
        match timeout(TIMEOUT, self.create_gateway_bridge()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot create {GATEWAY_BRIDGE}"),
            Err(_) => tracing::warn!("cannot create {GATEWAY_BRIDGE}: Docker does not respond"),
        }
    }

    async fn create_gateway_bridge(&self) -> anyhow::Result<()> {
        let ours: Vec<IpNet> = self.read(|content| {
            content
                .networks
                .values()
                .filter(|it| it.uses_gateway_bridge())
                .flat_map(Network::subnets)
                .collect()
        });
        let is_ours = |subnet: &IpNet| ours.iter().any(|own| prefixes_overlap(*own, *subnet));
        let candidates = bridge_subnets(&self.engine.daemon_config().address_pools);
        let Some(first_overlap) = candidates.iter().position(is_ours) else { return Ok(()) };
        let _turn = self.creating.lock().await;
        // An existing bridge stays, because firewall rules may name its subnet. `status` reports an overlap.
        if self.engine.networks().await?.values().any(|network| network.name == GATEWAY_BRIDGE) {
            return Ok(());
        }
        for (index, subnet) in candidates.into_iter().enumerate() {
            if self.is_free(subnet).await? {
                if index > first_overlap {
                    self.engine.create_gateway_bridge(subnet).await?;
                    tracing::info!(%subnet, "created {GATEWAY_BRIDGE} outside the subnets of the networks");
                }
                break;
            }
        }
        Ok(())
    }

    /// Whether a subnet overlaps neither a cluster network nor a route of this host.
    async fn is_free(&self, subnet: IpNet) -> Result<bool, AgentError> {
        let request = FreeSubnetRequest::new(vec![AddressPool::new(subnet.to_string(), subnet.prefix_len())]);
        match self.agent.free_subnet(GATEWAY_BRIDGE, &request).await {
            Err(AgentError::Refused(_)) => Ok(false),
            result => result.map(|_| true),
        }
    }
}
