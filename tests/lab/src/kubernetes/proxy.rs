//! The real kube-proxy on a node.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Child, Stdio},
};

use anyhow::{Context as _, Result};
use serde_json::json;

use super::addresses::CLUSTER_CIDRS;
use crate::{Host, skip};

/// The path of kube-proxy. If xtask could not install it, reports the test `name` as skipped.
pub fn kube_proxy(name: &str) -> Option<PathBuf> {
    let program = env::var_os("OVERLAY_KUBERNETES_DIR").map(|dir| Path::new(&dir).join("kube-proxy"));
    if program.is_none() {
        skip(
            name,
            "kube-proxy is not installed; `cargo xtask test kube-proxy` needs micromamba and conda-forge",
        );
    }
    program
}

/// The backend with which kube-proxy programs the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyMode {
    /// Its default.
    Iptables,
    /// Its native nftables backend.
    Nftables,
}

/// A kube-proxy process. It is killed when dropped, and leaves its rules behind.
#[derive(Debug)]
pub(super) struct Proxy {
    process: Child,
    log: PathBuf,
}

impl Proxy {
    pub(super) fn spawn(program: &Path, host: &Host, mode: ProxyMode) -> Result<Self> {
        let periods = json!({ "minSyncPeriod": "100ms", "syncPeriod": "1h" });
        let config = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "clientConnection": { "kubeconfig": host.dir.join("kubeconfig"), "contentType": "application/json" },
            "hostnameOverride": host.name,
            "clusterCIDR": CLUSTER_CIDRS.join(","),
            "mode": if mode == ProxyMode::Iptables { "iptables" } else { "nftables" },
            "iptables": periods,
            "nftables": periods,
            // The size of the conntrack table is global, and 0 leaves it unchanged.
            "conntrack": { "maxPerCore": 0 },
            "oomScoreAdj": 0,
        });
        let (path, log) = (host.dir.join("kube-proxy.json"), host.dir.join("kube-proxy.log"));
        fs::write(&path, config.to_string())?;
        let file = fs::File::create(&log)?;
        let mut command = host.netns.command(program);
        command.arg("--config").arg(path).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let process = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
        Ok(Self { process, log })
    }

    pub(super) fn log_tail(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
