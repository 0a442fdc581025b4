//! The file locations of an agent.

pub mod state;

use std::path::PathBuf;

use clap::Args;

/// The default run directory.
pub const RUN_DIR: &str = "/run/overlay";

/// The file in an agent's run directory that names the data root of its Docker engine.
pub const ENGINE_FILE: &str = "engine";
/// The file in the run directory that the CNI plugin writes whenever STATUS succeeds.
pub const STATUS_FILE: &str = "cni-status";
/// The file in the state directory with the underlay that the agent last used.
pub const UNDERLAY_FILE: &str = state::UNDERLAY.name;
/// The file in the state directory with the address that is in use for each node behind NAT.
pub const NAT_FILE: &str = state::NAT.name;
/// The file in the state directory with the nodes of a cluster file that have replied to a probe.
pub const RESPONDERS_FILE: &str = state::RESPONDERS.name;
/// The file in the run directory in which the Docker plugin says why it runs no agent.
pub const ABSENCE_FILE: &str = "absence.txt";
/// The variable in which the Docker plugin gives its agent a path to the root that it had before its chroot.
pub const PLUGIN_ROOT_VARIABLE: &str = "OVERLAY_PLUGIN_ROOT";

/// The files and directories of one agent.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Paths {
    /// The configuration file
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "OVERLAY_CONFIG",
        default_value = "/etc/overlay/overlay.toml"
    )]
    #[arg(hide_env_values = true, help_heading = "Global options")]
    pub config: PathBuf,
    /// The directory of the agent's socket
    #[arg(long, global = true, value_name = "DIR", env = "OVERLAY_RUN_DIR", default_value = RUN_DIR)]
    #[arg(hide_env_values = true, help_heading = "Global options")]
    pub run_dir: PathBuf,
    /// The directory of the agent's state files
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "OVERLAY_STATE_DIR",
        default_value = "/var/lib/overlay"
    )]
    #[arg(hide_env_values = true, help_heading = "Global options")]
    pub state_dir: PathBuf,
    /// The bpffs directory of the pinned maps and links
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "OVERLAY_PIN_DIR",
        default_value = "/sys/fs/bpf/overlay"
    )]
    #[arg(hide_env_values = true, help_heading = "Global options")]
    pub pin_dir: PathBuf,
}
