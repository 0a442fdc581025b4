//! The overlay node agent and its command line.
//!
//! `cluster` defines the desired state, and an `engine` supplies it from a file, `gossip` or `kubernetes`.
//! `tables` computes the map contents and a plan of updates, and `kernel` applies them. `agent` connects
//! these parts. `api` and `cli` serve users; `docker` and `plugin` serve container runtimes.

pub mod agent;
pub mod api;
pub mod cli;
pub mod cluster;
pub mod config;
mod daemonset;
#[cfg(feature = "decoders")]
#[doc(hidden)]
pub mod decoders;
pub mod docker;
mod engine;
mod flows;
pub mod gossip;
pub mod kernel;
pub mod kubernetes;
pub mod logging;
#[cfg(test)]
mod manual;
pub mod multicast;
pub mod path_probe;
pub mod paths;
pub mod plugin;
pub mod problem;
pub mod tables;
pub mod uninstall;
pub mod util;
pub mod wireguard;
