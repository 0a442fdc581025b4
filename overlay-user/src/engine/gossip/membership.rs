//! Announces this node to its peers, and reports on them.

use std::{net::IpAddr, time::Duration};

use async_trait::async_trait;
use overlay_api::{
    server::{ApiError, ApiResult},
    types::{GossipStatus, NodeState},
};
use overlay_gossip::{
    Peer,
    membership::{liveness::Alive, record::NodeRecord},
    transport::Queries,
};
use overlay_model::{
    cluster::{Cluster, EndpointId, Node, NodePort, PortRanges, Vteps, policy::Bypass},
    problem::{Problem, ProblemCode},
    wireguard::NodeKey,
};
use overlay_util::words::quoted;

use super::{GossipEngine, lost, problems};
use crate::engine::{Member, Membership};

#[async_trait]
impl Membership for GossipEngine {
    async fn announce_addresses(&self, vteps: Vteps, others: Vec<IpAddr>) {
        self.gossip.move_to(vteps.first());
        self.gossip
            .set_node(|node| NodeRecord { vteps: vteps.iter().collect(), addresses: others, ..node })
            .await;
    }

    async fn announce_host_ports(&self, id: &EndpointId, ports: PortRanges) {
        self.gossip.change(|machine| machine.set_host_ports(id, ports)).await;
    }

    async fn announce_bypasses(&self, id: &EndpointId, bypasses: Vec<Bypass>) {
        let _deleted_meanwhile = self.gossip.change(|machine| machine.set_bypasses(id, bypasses)).await;
    }

    async fn announce_taken_ports(&self, ports: Vec<NodePort>) {
        self.gossip.set_node(|node| NodeRecord { taken_ports: ports, ..node }).await;
    }

    async fn announce_keys(&self, keys: Vec<NodeKey>) {
        self.gossip.set_node(|node| NodeRecord { wireguard: keys, ..node }).await;
    }

    async fn announce_carrier(&self, id: &EndpointId, has_carrier: bool) {
        self.gossip.set_carrier(id, has_carrier).await;
    }

    async fn rename(&self, name: &str) -> anyhow::Result<()> {
        Ok(self.gossip.rename(name).await?)
    }

    async fn pause(&self) {
        self.gossip.pause().await;
    }

    async fn leave(&self) {
        self.gossip.leave().await;
    }

    fn listen_port(&self) -> (u16, &'static str) {
        (self.gossip.address().port(), "the gossip of the nodes")
    }

    async fn members(&self) -> Vec<Member> {
        let silences = self.gossip.silences().await;
        self.gossip
            .peers()
            .await
            .into_iter()
            .filter_map(|peer| member(silences.get(&peer.name).copied(), peer))
            .collect()
    }

    async fn absent_from(&self, cluster: &Cluster) -> Vec<Node> {
        self.gossip.absent_from(cluster).await
    }

    async fn record_reply(&self, node: &str) {
        self.gossip.record_reply(node).await;
    }

    async fn lacks_carrier(&self, node: &str, id: &EndpointId) -> bool {
        self.gossip.lacks_carrier(node, id).await
    }

    async fn unknown_senders(&self) -> Vec<IpAddr> {
        self.gossip.unknown_peers().await
    }

    async fn accept_deletions(&self) -> usize {
        let endpoints = self.gossip.held().await;
        self.gossip.accept().await;
        endpoints
    }

    async fn ask(&self, node: &str, request: &[u8]) -> ApiResult<Vec<u8>> {
        let (peer, name) =
            (self.gossip.peers().await.into_iter().find(|peer| peer.name == node), quoted(node));
        let peer = peer.ok_or_else(|| {
            ApiError::not_found(format!("there is no node {name}; see `overlay node list`"))
        })?;
        if !peer.record.answers_queries {
            return Err(ApiError::conflict(format!("node {name} is too old to be asked; upgrade it")));
        }
        let silent = || {
            let remedy = format!("start it, or open UDP port {} between the hosts", self.port);
            ApiError::unavailable(format!("the agent of node {name} does not respond; {remedy}"))
        };
        let address = peer.address.filter(|_| peer.alive.is_visible()).ok_or_else(silent)?;
        self.queries.ask(address, request).await.ok_or_else(silent)
    }

    fn queries(&self) -> Queries {
        self.queries.clone()
    }

    async fn check_health(&self) -> Vec<(ProblemCode, Option<Problem>)> {
        problems::check(&self.gossip).await
    }

    async fn lost_edits(&self) -> Vec<Problem> {
        let unlisted = lost::unlisted(self.gossip.unlisted_lost_edits().await);
        self.gossip.lost_edits().await.into_iter().map(lost::problem).chain(unlisted).collect()
    }

    async fn status(&self) -> GossipStatus {
        problems::status(&self.gossip).await
    }
}

/// Converts a peer. Returns `None` if its record has no valid VTEP.
fn member(silence: Option<Duration>, peer: Peer) -> Option<Member> {
    Some(Member {
        vteps: Vteps::of(peer.record.vteps.iter().copied())?,
        outage: match peer.alive {
            Alive::Up => None,
            Alive::Upgrading => Some(NodeState::Upgrading),
            Alive::AgentDown => Some(NodeState::AgentDown),
            Alive::Dead => Some(NodeState::Dead),
            Alive::Gone => Some(NodeState::Gone),
        },
        is_forwarded_to: peer.alive.is_visible(),
        replies_to_probes: peer.record.answers_probes,
        vxlan_port: peer.record.vxlan_port,
        name: peer.name,
        version: peer.record.version,
        address: peer.address,
        rtt: peer.rtt,
        silence,
    })
}
