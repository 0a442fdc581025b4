//! Arguments of `overlay key`.

use clap::Subcommand;

use super::{Named, Output};

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum Key {
    /// Print this node's public key, for the `key` field of its [[node]] in a cluster file
    #[command(visible_alias = "inspect", after_help = "Example: overlay key show")]
    Show(Output),
    /// List each node's public key and latest handshake
    #[command(after_help = "Example: overlay key status")]
    Status(Output),
    /// Rotate the keys of all nodes without interrupting traffic
    #[command(after_help = "Example: overlay key rotate")]
    Rotate(Output),
    /// Revoke a node's keys, cutting it off from all encrypted networks
    #[command(after_help = "Example: overlay key revoke h3")]
    Revoke(Named),
    /// Restore a node's revoked keys
    #[command(after_help = "Example: overlay key restore h3")]
    Restore(Named),
}
