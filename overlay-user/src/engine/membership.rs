//! The interface of an engine whose agents talk to each other.

use std::net::IpAddr;

use async_trait::async_trait;
use overlay_api::{server::ApiResult, types::GossipStatus};
use overlay_gossip::transport::Queries;
use overlay_model::{
    cluster::{Cluster, EndpointId, Node, NodePort, PortRanges, Vteps, policy::Bypass},
    problem::{Problem, ProblemCode},
    wireguard::NodeKey,
};

use super::{Engine, Member};

/// This node's announcements to its peers, and what it knows about them.
#[async_trait]
pub(crate) trait Membership: Sync {
    /// Announces this node's addresses, after every read of the underlay.
    async fn announce_addresses(&self, vteps: Vteps, others: Vec<IpAddr>);

    /// Announces the host ports of a local endpoint.
    async fn announce_host_ports(&self, id: &EndpointId, ports: PortRanges);

    /// Announces the published ports that this node does not forward.
    async fn announce_taken_ports(&self, ports: Vec<NodePort>);

    /// Announces the interfaces of other drivers that the container of a local endpoint has.
    async fn announce_bypasses(&self, id: &EndpointId, bypasses: Vec<Bypass>);

    /// Announces this node's WireGuard keys, once its devices use them.
    async fn announce_keys(&self, keys: Vec<NodeKey>);

    /// Announces whether the interface of a local endpoint is up.
    async fn announce_carrier(&self, id: &EndpointId, has_carrier: bool);

    /// Renames this node.
    async fn rename(&self, name: &str) -> anyhow::Result<()>;

    /// Announces that the agent is stopping but its node keeps forwarding.
    async fn pause(&self);

    /// Removes this node from the cluster permanently.
    async fn leave(&self);

    /// The TCP and UDP port that the engine listens on, and its description for error messages.
    fn listen_port(&self) -> (u16, &'static str);

    /// All nodes with their liveness.
    async fn members(&self) -> Vec<Member>;

    /// The members that a cluster lacks, as it does the dead ones.
    async fn absent_from(&self, cluster: &Cluster) -> Vec<Node>;

    /// Records that the host of a silent node is up.
    async fn record_reply(&self, node: &str);

    /// Whether a node has announced that the interface of its endpoint is down.
    async fn lacks_carrier(&self, node: &str, id: &EndpointId) -> bool;

    /// Source addresses of cluster messages that belong to no node, which is a sign of NAT.
    async fn unknown_senders(&self) -> Vec<IpAddr>;

    /// Confirms a mass deletion that the engine holds back. Returns the number of endpoints.
    async fn accept_deletions(&self) -> usize;

    /// Sends a request to another node's agent, and returns its response.
    async fn ask(&self, node: &str, request: &[u8]) -> ApiResult<Vec<u8>>;

    /// The requests of other nodes' agents.
    fn queries(&self) -> Queries;

    /// Runs the engine's health checks. The agent records each result; `None` clears the code.
    async fn check_health(&self) -> Vec<(ProblemCode, Option<Problem>)>;

    /// The accepted edits that have lost a conflict, earliest first.
    async fn lost_edits(&self) -> Vec<Problem>;

    /// The engine's own section of `overlay status`.
    async fn status(&self) -> GossipStatus;
}

/// All nodes with their liveness; none if the engine does not track it.
pub(crate) async fn members(engine: &dyn Engine) -> Vec<Member> {
    match engine.membership() {
        Some(membership) => membership.members().await,
        None => Vec::new(),
    }
}
