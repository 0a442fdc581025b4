//! `overlay kubernetes`: node setup and cleanup, run by the DaemonSet's containers before and after the agent.
//!
//! The image has no shell, so these steps are commands of the binary.

mod api_server;
mod conflist;
mod remove;

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};

use crate::{paths::Paths, plugin::CNI_NAME, util::files};

/// A step on a Kubernetes node.
#[derive(Debug, Subcommand)]
pub(crate) enum Step {
    /// Install the CNI plugin on this node and record the kubelet's API server address for the agent
    #[command(after_help = "Example: overlay kubernetes install-plugin --bin-dir /usr/lib/cni")]
    InstallPlugin(Node),
    /// Install the CNI configuration on this node; fails if the runtime would use another one
    #[command(after_help = "Example: overlay kubernetes install-config")]
    InstallConfig {
        #[command(flatten)]
        conf: Conf,
        /// Install even if another configuration sorts first, as Multus's does
        #[arg(long)]
        allow_other: bool,
        /// Have the runtime pass the pod annotation overlay.allow-ips to the plugin
        #[arg(long)]
        allow_ips_annotation: bool,
    },
    /// Remove the plugin, its configuration, the Node annotations and all agent state
    #[command(after_help = "Example: overlay kubernetes uninstall")]
    Uninstall {
        #[command(flatten)]
        node: Node,
        #[command(flatten)]
        conf: Conf,
        /// Keep running afterwards and serve the pod's probes on metrics.listen
        #[arg(long)]
        wait: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Node {
    /// CNI plugin directory
    #[arg(long, value_name = "DIR", default_value = "/opt/cni/bin")]
    bin_dir: PathBuf,
    /// Mount point of the node's /etc and /var/lib, for finding the kubelet's kubeconfig
    #[arg(long, value_name = "DIR", default_value = "/")]
    host_root: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Conf {
    /// CNI configuration directory
    #[arg(long, value_name = "DIR", default_value = "/etc/cni/net.d")]
    conf_dir: PathBuf,
}

/// Runs a step; returns the lines to print.
pub(crate) fn run(paths: &Paths, step: &Step) -> Result<String> {
    match step {
        Step::InstallPlugin(node) => {
            let plugin = node.bin_dir.join(CNI_NAME);
            files::install_self(&plugin).with_context(|| {
                format!("cannot write {}; give a writable directory as --bin-dir", plugin.display())
            })?;
            let server = api_server::record(&node.host_root, &paths.run_dir)?;
            Ok(format!("installed {}\n{server}", plugin.display()))
        }
        Step::InstallConfig { conf, allow_other, allow_ips_annotation } => {
            conflist::install(&conf.conf_dir, &paths.run_dir, *allow_other, *allow_ips_annotation)
        }
        Step::Uninstall { node, conf, wait } => remove::run(paths, node, conf, *wait).map(|()| String::new()),
    }
}
