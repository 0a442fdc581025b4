//! Tests the ports between this node and the managers.

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use overlay_api::{
    client::{Client, segment},
    types::{NodeInfo, NodeState, Ping, Status},
};
use overlay_model::config::KEY_PORT;
use overlay_util::words::list;
use serde_json::Value;
use tokio::time::sleep;

use super::api::{items, text};
use crate::diagnosis::{Port, gossip_port};

/// How long a new agent may take to join the cluster and to become known to its nodes.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Fails with the ports to open. `swarm` is that part of the engine's `/info`.
pub(super) async fn check(agent: &Client, swarm: &Value) -> Result<()> {
    // A plugin of another version may have been kept, and be disabled.
    let Ok(status) = agent.get::<Status>("/v1/status").await else { return Ok(()) };
    let port = gossip_port(&status);
    let with_agent = check_tcp(swarm, port).await?;
    let start = Instant::now();
    loop {
        let result = check_agents(agent, &with_agent, port).await;
        if result.is_ok() || start.elapsed() > JOIN_TIMEOUT {
            return result;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The part of `check` that needs no agent, for this gossip port. Returns the managers that run one.
pub(super) async fn check_tcp(swarm: &Value, port: u16) -> Result<Vec<IpAddr>> {
    let others = items(&swarm["RemoteManagers"]).filter(|manager| manager["NodeID"] != swarm["NodeID"]);
    let managers = others.filter_map(|manager| text(&manager["Addr"]).parse::<SocketAddr>().ok());
    let test = async |manager: SocketAddr| {
        let of = |port| Port::of((manager.ip(), port).into());
        (manager.ip(), tokio::join!(Port::of(manager), of(port), of(KEY_PORT)))
    };
    let mut results = join_all(managers.map(test)).await;
    // A manager that is down tells nothing about the firewall.
    results.retain(|(_, (docker, ..))| *docker == Port::Open);
    for (ip, (_, gossip, key)) in &results {
        let closed = [(gossip, format!("UDP and TCP {port}")), (key, format!("TCP {KEY_PORT}"))];
        let closed = list(closed.iter().filter(|(state, _)| **state == Port::Filtered).map(|(_, name)| name));
        ensure!(closed.is_empty(), "the manager {ip} is not reachable; open {closed} between the nodes");
    }
    Ok(results.iter().filter(|(_, (.., key))| *key == Port::Open).map(|(ip, _)| *ip).collect())
}

/// Checks gossip and VXLAN to the managers that run an agent.
async fn check_agents(agent: &Client, managers: &[IpAddr], port: u16) -> Result<()> {
    let nodes: Vec<NodeInfo> = agent.get("/v1/nodes").await?;
    for ip in managers {
        let address = SocketAddr::new(*ip, port).to_string();
        let is_it =
            |node: &&NodeInfo| node.gossip.as_ref() == Some(&address) && node.state == NodeState::Known;
        let Some(node) = nodes.iter().find(is_it) else {
            bail!("the agent of the manager {ip} does not reply; open UDP {port} between the nodes");
        };
        let ping: Ping = agent.get(&format!("/v1/ping/{}", segment(&node.name))).await?;
        if let Some(problem) = ping.problem.filter(|_| ping.rtt_us.is_none()) {
            bail!("{}; {}", problem.message, problem.fix);
        }
    }
    Ok(())
}
