//! The agent's command line and configuration.

use clap::Args;
use overlay_model::{config::Config, paths::Paths};

use crate::engine;

/// The options of `overlay agent`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct AgentArgs {
    /// Store this join token first; unlike with `overlay cluster join`, other users can see it for a moment
    #[arg(long, value_name = "TOKEN", env = "OVERLAY_JOIN", hide_env_values = true)]
    pub join: Option<String>,
    /// Disable gossip encryption and authentication; for isolated labs only
    #[arg(long)]
    pub insecure: bool,
}

/// Loads the agent's configuration and applies the command line to it.
pub fn configure(paths: &Paths, args: &AgentArgs) -> anyhow::Result<Config> {
    engine::load_config(
        paths,
        args.join.as_deref(),
        args.insecure,
        super::underlay::last_vtep(&paths.state_dir),
    )
}
