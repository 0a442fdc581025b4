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
//!
//! # Rules
//!
//! - **Conflicts.** Each claim, such as that of an endpoint to an address, has the stamp of a hybrid logical clock
//!   (`machine/clock.rs`). The later claim wins, and a tie goes to the node whose name sorts first. Nodes with the same
//!   records therefore agree.
//! - **Lost edits.** An edit's *lineage* lists the edits that it knew, by each run of an agent, because names are
//!   reused. A node whose replica is missing from the winner's lineage reports it (`machine/lost.rs`), and one with
//!   containers in a deleted network restores that (`machine/in_use.rs`).
//! - **Deletions.** A tombstone stays until a *checkpoint* replaces it (`machine/collect.rs`).
//! - **Concurrent updates.** The record of a service or a network lists the updates that it includes. A node repeats
//!   those of its own that the winner lacks (`machine/replay.rs`).
//! - **Complete sets only.** The node record is the last of a set to be published. Peers use the previous set until
//!   that record arrives, so neither a restart nor a slow sync removes entries.
//! - **Write before publishing.** A change is saved to `gossip.json` before any peer learns of it.
//! - **Recovery.** An endpoint that is missing from `gossip.json` and its backup, but has a device, is taken from this
//!   node's earlier generation, which the peers still relay. Failing that, `agent/recovery.rs` rebuilds it from its
//!   installed port.
//! - **Backend identity.** A service's record has the claim and a hash of the name of each listed backend. Nodes add
//!   missing ones without a new stamp, and on equal stamps the replica with more of them wins.
//! - **Sync before publishing.** A starting node publishes nothing for up to 3 s. It checks that its name is free, and
//!   fetches its peers' records before it compares its tables with the kernel's.
//! - **Liveness.** A node is dead when neither its agent nor its kernel replies. The endpoints of a node whose agent
//!   crashed stay, because its kernel keeps forwarding, and another node relays its records (`engine/relay.rs`).
//! - **Mass deletion.** A change that would remove most remote endpoints is delayed for a minute, or until an operator
//!   confirms it, because a lost disk looks the same.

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
mod service_settings;
mod table;
#[cfg(test)]
mod tests;
mod vni;

#[doc(hidden)]
pub use self::vni::free_vni;
pub use crate::deprecated::membership::*;
pub use overlay_model::cluster::error;
