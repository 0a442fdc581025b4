//! Names the members that an edit has not reached.

use std::time::{Duration, Instant};

use overlay_api::{
    client::Client,
    types::{NodeInfo, NodeState},
};
use overlay_util::words::{list, quoted};
use tokio::time::sleep;

use super::args::{Command, Ipam, Key, Network, Policy, Publish, Route, Service};

/// How long the members have to confirm, and the additional time for each of them.
const TIMEOUT: Duration = Duration::from_secs(1);
const TIMEOUT_PER_NODE: Duration = Duration::from_millis(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) const fn is_edit(command: &Command) -> bool {
    matches!(
        command,
        Command::Network(Network::Create(_) | Network::Update(_) | Network::Delete(_))
            | Command::Service(Service::Add(_) | Service::Update(_) | Service::Delete(_))
            | Command::Policy(Policy::Add(_) | Policy::Delete(_))
            | Command::Publish(Publish::Add(_) | Publish::Delete { .. })
            | Command::Route(Route::Add { .. } | Route::Delete(_))
            | Command::Key(Key::Revoke(_) | Key::Restore(_))
            | Command::Ipam(Ipam::Reserve(_) | Ipam::Unreserve(_))
    )
}

/// Returns a warning about the members that an edit may not have reached. Gossip exchanges records together with heartbeats.
pub(super) async fn warning(client: &Client) -> Option<String> {
    let mut nodes = silent_nodes(client).await?;
    // The agent may have noticed only now a heartbeat that arrived before the edit.
    if !nodes.iter().any(is_up) {
        nodes = silent_nodes(client).await?;
    }
    let names = list(nodes.iter().map(|node| format!("node {}", quoted(&node.name))));
    (!nodes.is_empty()).then(|| {
        format!("the change is stored, but not confirmed by {names}; it applies there once the agents reach each other")
    })
}

const fn is_up(node: &NodeInfo) -> bool {
    matches!(node.state, NodeState::Known | NodeState::Unroutable)
}

/// Waits for a heartbeat from each member that is up, and returns the members without one.
async fn silent_nodes(client: &Client) -> Option<Vec<NodeInfo>> {
    let start = Instant::now();
    loop {
        let age = start.elapsed();
        let mut nodes: Vec<NodeInfo> = client.get("/v1/nodes").await.ok()?;
        let timeout = TIMEOUT + TIMEOUT_PER_NODE * nodes.len() as u32;
        nodes.retain(|node| node.silent_ms.is_some_and(|silent| u128::from(silent) >= age.as_millis()));
        if age > timeout || !nodes.iter().any(is_up) {
            return Some(nodes);
        }
        sleep(POLL_INTERVAL).await;
    }
}
