//! `overlay kubernetes uninstall`

use std::{
    net::SocketAddr,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use axum::Router;
use overlay_kubernetes::SERVER_FILE;
use overlay_model::{config::Config, paths::Paths};
use overlay_util::files;
use tokio::{
    net::TcpListener,
    select,
    signal::unix::{SignalKind, signal},
};

use super::{CNI_NAME, Conf, Node, api_server, conflist, loopback};
use crate::uninstall;

/// How long `--wait` waits for the agent to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The CNI directories of k3s while its own flannel is on. The chart installs into these too.
const K3S_CONF_DIR: &str = "var/lib/rancher/k3s/agent/etc/cni/net.d";
const K3S_BIN_DIR: &str = "var/lib/rancher/k3s/data/cni";

/// Cleans up the node. Safe to rerun after a failure at any step.
pub(super) fn run(paths: &Paths, node: &Node, conf: &Conf, wait: bool) -> Result<()> {
    let config = Config::load(&paths.config)?;
    let listen =
        || config.metrics.listen.context("--wait has no address; set metrics.listen in overlay.toml");
    let probes = wait.then(listen).transpose()?;
    // Another DaemonSet's agent may still be terminating.
    let start = Instant::now();
    while wait && uninstall::check_agent_stopped(paths).is_err() && start.elapsed() < STOP_TIMEOUT {
        thread::sleep(Duration::from_millis(100));
    }
    uninstall::check_agent_stopped(paths)?;
    // An earlier attempt may have removed the file. Otherwise keep it: this pod may not mount the kubeconfig.
    if !paths.run_dir.join(SERVER_FILE).exists() {
        api_server::record(&node.host_root, &paths.run_dir)?;
    }
    let left = overlay_kubernetes::leave(paths, &config);
    remove_plugin(&conf.conf_dir, &node.bin_dir)?;
    remove_plugin(&node.host_root.join(K3S_CONF_DIR), &node.host_root.join(K3S_BIN_DIR))?;
    uninstall::remove(paths)?;
    left.context("the host is clean, but its Node object is not; run this again")?;
    println!("removed the plugin, its configuration, annotations, links, pins, devices and files");
    probes.map_or(Ok(()), serve_probes)
}

/// Removes the configuration, and then the plugins that it refers to.
fn remove_plugin(conf_dir: &Path, bin_dir: &Path) -> Result<()> {
    conflist::remove(conf_dir)?;
    let plugin = bin_dir.join(CNI_NAME);
    files::remove(&plugin).with_context(|| format!("cannot remove {}", plugin.display()))?;
    loopback::remove(bin_dir)
}

/// Serves probes until SIGTERM. A DaemonSet restarts a pod that exits, and its rollout completes only when all pods are
/// ready.
fn serve_probes(address: SocketAddr) -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut stop = signal(SignalKind::terminate())?;
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
        select! {
            served = axum::serve(listener, Router::new().fallback(async || "uninstalled\n")) => Ok(served?),
            _ = stop.recv() => Ok(()),
        }
    })
}
