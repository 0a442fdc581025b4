//! Cluster membership without a server: each node publishes its own records, and all nodes resolve them to one cluster.
//!
//! The gossip engine delivers every node's records to all nodes. Nothing here does I/O or reads a clock.
//!
//! - `record` defines the records, and `known` stores and indexes those received.
//! - `liveness` detects failed nodes.
//! - `resolve` decides between conflicting claims, and `incremental` keeps the result up to date.
//! - `replicas`, `table` and `replicate` keep cluster-wide records on several nodes.
//! - `editable` has what the objects of operators have in common, and `command` the commands that restore them.
//! - `machine` is the state machine of one node.
//! - `guard` protects the datapath from a mass deletion.

pub(crate) mod blocks;
mod command;
mod editable;
pub mod guard;
pub mod incremental;
mod index;
pub mod ipam;
pub mod known;
pub mod limits;
pub mod liveness;
pub mod machine;
pub mod record;
mod replicas;
pub(crate) mod replicate;
pub mod resolve;
mod table;
#[cfg(test)]
mod tests;
mod vni;

#[doc(hidden)]
pub use self::vni::free_vni;
pub use crate::deprecated::membership::*;
pub use overlay_model::cluster::error;
