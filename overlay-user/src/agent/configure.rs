//! The agent's command line and configuration.

use clap::Args;
use overlay_gossip::bootstrap;
use overlay_model::{config::Config, paths::Paths};

use crate::engine::{self, StoreToken};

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
    configure_with(paths, args, bootstrap::accept)
}

/// Like `configure`, with the function that stores the join token.
pub(crate) fn configure_with(paths: &Paths, args: &AgentArgs, store: StoreToken) -> anyhow::Result<Config> {
    let last_vtep = super::underlay::last_vtep(&paths.state_dir);
    engine::load_config(paths, args.join.as_deref(), store, args.insecure, last_vtep)
}
