//! `overlay cluster init`, `join` and `token`, which need no agent.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
};

use anyhow::Context as _;
use overlay_gossip::{bootstrap, transport::JoinToken};
use overlay_host::netlink::{Host, UnderlaySelect};
use overlay_model::{
    config::{Config, GOSSIP_PORT, PublicAddress},
    paths::Paths,
};

use super::{
    args::{ClusterInit, Output},
    output, secret,
};
use crate::agent::{self, AgentArgs};

/// Creates a cluster and prints its join token.
pub(super) fn init(paths: &Paths, args: &ClusterInit) -> anyhow::Result<String> {
    let config = paths.config.exists().then(|| Config::load_joined(&paths.config)).transpose()?;
    let port = config.as_ref().map_or(GOSSIP_PORT, |config| config.cluster.gossip.port);
    let seed = match &args.seed {
        Some(seed) => parse_seed(seed, port)?,
        None => SocketAddr::new(advertise_address(config.as_ref())?, port),
    };
    let public = config.and_then(|config| config.node.public_address).and_then(PublicAddress::address);
    let public = public.map(|ip| SocketAddr::new(ip, port)).filter(|public| public.ip() != seed.ip());
    show(
        args.output,
        &bootstrap::init_with_seeds(&paths.state_dir, public.into_iter().chain([seed]).collect())?,
    )
}

/// Stores a join token, after the checks of an agent that starts with it.
pub(super) fn join(paths: &Paths, file: &Path, replace_key: bool) -> anyhow::Result<String> {
    let text = secret::read_token(file)?;
    let token: JoinToken = text.trim().parse()?;
    let lacks_key = || bootstrap::lacks_key(&paths.state_dir, &token);
    let replaces_key = lacks_key();
    let refusal = "the token is outdated, not in use yet, or belongs to another cluster; print the current one with `overlay cluster token` on another node, leave this cluster with `overlay uninstall`, or add --replace-key if this is the current token of the same cluster";
    anyhow::ensure!(replace_key || !(replaces_key && super::commands::has_working_key(paths)), refusal);
    let store = if replace_key { bootstrap::replace_key } else { bootstrap::accept };
    agent::configure_with(paths, &AgentArgs { join: Some(text), insecure: false }, store)?;
    anyhow::ensure!(!lacks_key(), refusal);
    let outcome = if replaces_key {
        "its key has replaced this host's"
    } else {
        "this host joins the cluster when its agent runs"
    };
    Ok(format!("stored the token; {outcome}\n"))
}

/// Prints the join token of this host's cluster.
pub(super) fn token(paths: &Paths, output: Output) -> anyhow::Result<String> {
    show(output, &bootstrap::token(&paths.state_dir)?)
}

fn show(output: Output, token: &JoinToken) -> anyhow::Result<String> {
    secret::protect_output();
    let shown = serde_json::json!({ "token": token.to_string(), "seeds": token.seeds() });
    output::render(output, &shown, |_| format!("{token}\n"))
}

fn parse_seed(text: &str, port: u16) -> anyhow::Result<SocketAddr> {
    let with_port = text.parse::<SocketAddr>().ok();
    let found = with_port.or_else(|| text.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, port)));
    found.with_context(|| {
        format!("--seed: {text:?} is not a valid address; write it like 10.88.0.1 or 10.88.0.1:{port}")
    })
}

/// The address to advertise: the VTEP address, or else the address of the default route's interface.
fn advertise_address(config: Option<&Config>) -> anyhow::Result<IpAddr> {
    let Some(config) = config else { return Ok(bootstrap::default_address()?) };
    let select = match (&config.node.underlay, config.node.vteps) {
        (_, Some(vteps)) => return Ok(vteps.first()),
        (Some(device), None) => UnderlaySelect::Device(device.clone()),
        (None, None) => return Ok(bootstrap::default_address()?),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let host = Host::open().context("cannot read the network configuration")?;
        Ok(host.underlay_link(&select, None).await?.vteps.first())
    })
}
