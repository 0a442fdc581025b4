//! `overlay kubernetes`: node setup and cleanup, run by the DaemonSet's containers before and after the agent.
//!
//! The image has no shell, so these steps are commands of the binary.

mod api_server;
mod conflist;
mod loopback;
mod remove;

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use overlay_model::{config::Config, paths::Paths};
use overlay_util::files;

use crate::{agent::preflight, plugin::CNI_NAME};

/// A step on a Kubernetes node.
#[derive(Debug, Subcommand)]
pub(crate) enum Step {
    /// Check this node's kernel, BPF file system and other network plugins; changes nothing
    #[command(after_help = "Example: overlay kubernetes check-node")]
    CheckNode(Neighbours),
    /// Mount a BPF file system on the node, which the container has at /host/sys/fs/bpf
    #[command(after_help = "Example: overlay kubernetes mount-bpffs")]
    MountBpffs,
    /// Install the CNI plugin on this node and record the kubelet's API server address for the agent
    #[command(after_help = "Example: overlay kubernetes install-plugin --bin-dir /usr/lib/cni")]
    InstallPlugin(Node),
    /// Install the CNI configuration on this node; fails beside another network plugin
    #[command(after_help = "Example: overlay kubernetes install-config")]
    InstallConfig {
        #[command(flatten)]
        neighbours: Neighbours,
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

/// The other network plugins that may be installed.
#[derive(Debug, Args)]
pub(crate) struct Neighbours {
    #[command(flatten)]
    conf: Conf,
    /// Install beside another network plugin, such as Multus
    #[arg(long)]
    allow_other: bool,
    /// Take precedence over flannel's configuration, and keep it for the way back
    #[arg(long)]
    migrate_from_flannel: bool,
}

/// Runs a step; returns the lines to print.
pub(crate) fn run(paths: &Paths, step: &Step) -> Result<String> {
    match step {
        Step::CheckNode(neighbours) => {
            preflight::check_host(&paths.pin_dir)?;
            // A chart before 0.5.0 gives this step no configuration.
            if neighbours.migrate_from_flannel && !neighbours.is_installed() && paths.config.exists() {
                overlay_kubernetes::check_migration(paths, &Config::load(&paths.config)?)?;
            }
            conflist::check(neighbours)
        }
        Step::MountBpffs => preflight::mount_host_bpffs().map(|()| String::new()),
        Step::InstallPlugin(node) => {
            let plugin = node.bin_dir.join(CNI_NAME);
            files::install_self(&plugin).with_context(|| {
                format!("cannot write {}; give a writable directory as --bin-dir", plugin.display())
            })?;
            let loopback = loopback::install(&node.bin_dir)?;
            let server = api_server::record(&node.host_root, &paths.run_dir)?;
            Ok(format!("installed {}\n{loopback}{server}", plugin.display()))
        }
        Step::InstallConfig { neighbours, allow_ips_annotation } => {
            conflist::install(neighbours, &paths.run_dir, *allow_ips_annotation)
        }
        Step::Uninstall { node, conf, wait } => remove::run(paths, node, conf, *wait).map(|()| String::new()),
    }
}
