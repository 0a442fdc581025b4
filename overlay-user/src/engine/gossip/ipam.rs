//! Address usage, reservations and leases, converted to the API's types.

use std::collections::BTreeMap;

use async_trait::async_trait;
use ipnet::IpNet;
use overlay_api::{
    server::{ApiError, ApiResult},
    types::{BlockInfo, IpamFault, IpamInfo, Lease, Leased, Reserve, SubnetInfo},
};
use overlay_gossip::membership::ipam::{BlockState, BlockUse, Ipam, IpamProblem, SubnetUse};

use super::GossipEngine;
use crate::engine;

#[async_trait]
impl engine::Ipam for GossipEngine {
    async fn usage(&self) -> Vec<IpamInfo> {
        let gossip = &self.gossip;
        let mut infos = Vec::new();
        let networks =
            gossip.with_cluster(|cluster| cluster.networks.keys().cloned().collect::<Vec<_>>()).await;
        for network in networks {
            infos.extend(gossip.ipam(&network).await.map(info));
        }
        infos
    }

    async fn check(&self) -> Vec<IpamFault> {
        let gossip = &self.gossip;
        let fault = |problem: &IpamProblem| {
            // The serde tag is the code.
            let fields: BTreeMap<String, serde_json::Value> =
                serde_json::to_value(problem).and_then(serde_json::from_value).unwrap_or_default();
            let code = fields.get("code").and_then(serde_json::Value::as_str).unwrap_or("unknown");
            IpamFault { code: code.to_owned(), message: problem.to_string() }
        };
        gossip.ipam_check().await.iter().map(fault).collect()
    }

    async fn reserve(&self, network: &str, reserve: &Reserve) -> ApiResult<IpamInfo> {
        let gossip = &self.gossip;
        let prefix: IpNet = reserve.prefix.parse().map_err(|_| {
            ApiError::invalid(format!(
                "PREFIX: {:?} is not a prefix; write it like 10.1.0.0/28",
                reserve.prefix
            ))
        })?;
        let done = if reserve.end {
            gossip.change(|machine| machine.unreserve(network, prefix)).await
        } else {
            gossip.change(|machine| machine.reserve(network, prefix)).await
        };
        done?;
        let found = gossip.ipam(network).await.map(info);
        found.ok_or_else(|| ApiError::not_found(format!("network {network:?} is gone")))
    }

    async fn lease(&self, container: Option<&str>, network: &str, lease: &Lease) -> ApiResult<Leased> {
        let gossip = &self.gossip;
        let subnet: IpNet = lease.subnet.parse().map_err(|_| {
            ApiError::invalid(format!(
                "subnet: {:?} is not a prefix; write it like 10.1.0.0/24",
                lease.subnet
            ))
        })?;
        let ip = gossip.allocate_address_for(container, network, subnet).await?;
        Ok(Leased { ip: ip.to_string() })
    }
}

fn info(ipam: Ipam) -> IpamInfo {
    IpamInfo { network: ipam.network, subnets: ipam.subnets.into_iter().map(subnet).collect() }
}

fn subnet(subnet: SubnetUse) -> SubnetInfo {
    SubnetInfo {
        subnet: subnet.subnet.to_string(),
        size: saturated(subnet.size),
        reserved: subnet.reserved.iter().map(ToString::to_string).collect(),
        gateways: subnet.gateways.iter().map(ToString::to_string).collect(),
        blocks: subnet.blocks.into_iter().map(block).collect(),
        used_outside_blocks: subnet.used_outside_blocks,
    }
}

fn block(block: BlockUse) -> BlockInfo {
    let state = match block.state {
        BlockState::Held => "held",
        BlockState::Settling => "settling",
        BlockState::Reclaimable => "reclaimable",
    };
    BlockInfo {
        block: block.block.to_string(),
        node: block.node,
        state: state.to_owned(),
        used: block.used,
        size: saturated(block.size),
    }
}

fn saturated(size: u128) -> u64 {
    u64::try_from(size).unwrap_or(u64::MAX)
}
