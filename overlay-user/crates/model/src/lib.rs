//! What a node knows and what its kernel should hold. No sockets, no async code and no BPF.
//!
//! `cluster` and `config` are the inputs. `tables` computes the map contents from them, and a plan of updates, which a
//! `datapath` applies.

pub mod cluster;
pub mod config;
pub mod datapath;
mod deprecated;
pub mod links;
pub mod multicast;
pub mod names;
pub mod nat;
pub mod paths;
pub mod problem;
pub mod projects;
pub mod tables;
pub mod wireguard;
