//! The overlay node agent and its command line.
//!
//! `cluster` defines the desired state, and an `engine` supplies it from a file, `gossip` or `kubernetes`.
//! `tables` computes the map contents and a plan of updates, and `kernel` applies them. `agent` connects
//! these parts. `api` and `cli` serve users; `docker` and `plugin` serve container runtimes.
//!
//! Most of these re-export a list of items from the crates in `crates/`. Code in this package imports from those crates directly.

pub mod agent;
pub mod cli;
pub mod cluster;
mod daemonset;
#[cfg(feature = "decoders")]
#[doc(hidden)]
pub mod decoders;
mod deprecated;
pub mod docker;
mod engine;
mod exports;
mod flows;
#[cfg(test)]
mod manual;
pub mod plugin;
pub mod uninstall;

// Cargo would otherwise warn that the dependency is unused.
#[cfg(feature = "as-tests")]
use tempfile as _;

#[doc(hidden)]
pub use crate::deprecated::root::*;
pub use crate::exports::{
    api, config, gossip, kernel, kubernetes, logging, multicast, path_probe, paths, problem, tables, util,
    wireguard,
};
