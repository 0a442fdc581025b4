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

/// Waits for a heartbeat from each member that is up, and returns a warning about the others. Gossip exchanges records
/// together with heartbeats.
pub(super) async fn warning(client: &Client) -> Option<String> {
    let edited = Instant::now();
    loop {
        let age = edited.elapsed();
        let mut nodes: Vec<NodeInfo> = client.get("/v1/nodes").await.ok()?;
        let timeout = TIMEOUT + TIMEOUT_PER_NODE * nodes.len() as u32;
        nodes.retain(|node| node.silent_ms.is_some_and(|silent| Duration::from_millis(silent) > age));
        let is_up = |node: &NodeInfo| matches!(node.state, NodeState::Known | NodeState::Unroutable);
        if age > timeout || !nodes.iter().any(is_up) {
            let names = list(nodes.iter().map(|node| format!("node {}", quoted(&node.name))));
            return (!nodes.is_empty()).then(|| format!("the change is stored, but not confirmed by {names}; it applies there once the agents reach each other"));
        }
        sleep(POLL_INTERVAL).await;
    }
}
