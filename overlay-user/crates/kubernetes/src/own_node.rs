//! Reads this node's Node once, for the decisions that precede the engine's start.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context as _, anyhow, bail};
use overlay_model::{config::Config, paths::Paths};
use tokio::time::timeout;

use super::{
    client,
    node::{NodeFacts, NodeObject, Protection},
    watch::Watched as _,
};

const TIMEOUT: Duration = Duration::from_secs(3);

async fn read(paths: &Paths, config: &Config) -> anyhow::Result<NodeFacts> {
    let server = client::connect(paths, &config.cluster.kubernetes).await?;
    let failed = |error: &(dyn std::error::Error + 'static)| anyhow!(server.failure("read this Node", error));
    let api = NodeObject::api(&server, "v1");
    let object = timeout(TIMEOUT, api.get(&config.node.name)).await.map_err(|error| failed(&error))?;
    object.map_err(|error| failed(&error))?.facts().node().cloned().context("the object is no Node")
}

/// The address of this node's Node; `None` if the Node has none yet, or cannot be read.
pub async fn node_address(paths: &Paths, config: &Config) -> Option<IpAddr> {
    read(paths, config).await.inspect_err(|error| tracing::warn!("{error}")).ok()?.address
}

/// Refuses to move this node from flannel if its traffic would lose its encryption.
pub fn check_migration(paths: &Paths, config: &Config) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let node = runtime.block_on(read(paths, config))?;
    let protection = Protection::of([&node].into_iter());
    match node.flannel.and_then(|flannel| flannel.loses_encryption(&config.cluster.kubernetes, protection)) {
        Some(finding) => bail!("{}; {}", finding.message, finding.fix),
        None => Ok(()),
    }
}
