//! Finds out why nodes of a swarm are missing from the cluster, and which ports are closed between them.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use futures_util::future::join_all;
use overlay_api::types::{NodeInfo, NodeState, Status};
use overlay_model::{
    config::{GOSSIP_PORT, KEY_PORT},
    paths::ABSENCE_FILE,
};
use tokio::{net::TcpStream, time::timeout};

use super::engine::{Dockerd, Swarm, SwarmNode};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of connecting to a TCP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Open,
    /// Nothing listens, as on the gossip port, or a firewall rejects the connection in the same way.
    Refused,
    Filtered,
}

impl Port {
    pub(super) async fn of(address: SocketAddr) -> Self {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => Self::Open,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Self::Refused,
            Ok(Err(_)) | Err(_) => Self::Filtered,
        }
    }
}

/// The gossip port of an agent.
pub(super) fn gossip_port(status: &Status) -> u16 {
    let address = status.gossip.as_ref().and_then(|gossip| gossip.address.parse::<SocketAddr>().ok());
    address.map_or(GOSSIP_PORT, |address| address.port())
}

/// The swarm's nodes that are up and not in the `cluster`, each with its fault and the remedy. Empty unless the plugin of
/// a manager has this run directory.
pub async fn absent_nodes(
    run_dir: &Path,
    status: &Status,
    cluster: &[NodeInfo],
) -> anyhow::Result<Vec<(String, String)>> {
    if !run_dir.join(ABSENCE_FILE).exists() {
        return Ok(Vec::new());
    }
    let engine = Dockerd::recorded(run_dir);
    let own = match engine.swarm().await? {
        Swarm::Member(own) if own.is_manager => own,
        Swarm::Unready(reason) => anyhow::bail!(reason),
        Swarm::Member(_) | Swarm::None => return Ok(Vec::new()),
    };
    let mut nodes = engine.linux_nodes(&own.node_id).await?;
    nodes.retain(|node| !cluster.iter().any(|member| is_same(node, member)));
    let (port, is_autolocked) = (gossip_port(status), engine.is_autolocked().await?);
    let diagnose = async |node: SwarmNode| {
        let gossip = match node.address.filter(|_| node.has_plugin) {
            Some(ip) => Port::of((ip, port).into()).await,
            None => Port::Refused,
        };
        let why = fault(node.has_plugin, (port, gossip), is_autolocked);
        (node.name, why)
    };
    Ok(join_all(nodes.into_iter().map(diagnose)).await)
}

fn is_same(node: &SwarmNode, member: &NodeInfo) -> bool {
    let gossip = member.gossip.as_ref().and_then(|address| address.parse::<SocketAddr>().ok());
    let mut addresses =
        member.vteps.iter().filter_map(|vtep| vtep.parse::<IpAddr>().ok()).chain(gossip.map(|at| at.ip()));
    member.state != NodeState::Gone
        && (member.name == node.name || addresses.any(|ip| Some(ip) == node.address))
}

fn fault(has_plugin: bool, (port, gossip): (u16, Port), is_autolocked: bool) -> String {
    let ports = format!("open UDP and TCP {port} between the nodes, and TCP {KEY_PORT} on the managers");
    match gossip {
        _ if !has_plugin => "Docker reports no enabled plugin on it; run `overlay swarm install`".to_owned(),
        Port::Filtered => format!("its TCP port {port} does not respond; {ports}"),
        Port::Open | Port::Refused if is_autolocked => format!(
            "it has not joined; under autolock, give it the key with `overlay swarm install --set KEY=- < TOKEN`, as \
             `overlay cluster token` prints it, and open UDP {port}"
        ),
        Port::Open | Port::Refused => format!("it has not joined; {ports}, and see `overlay status` on it"),
    }
}
