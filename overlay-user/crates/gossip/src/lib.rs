//! The `gossip` cluster engine: every node publishes its own records to its peers, with no central server.
//!
//! `engine` connects chitchat, which disseminates the records, to the `membership` state machine, which resolves them.
//! `current` holds the effective cluster and its change log, `store` persists state across restarts, and `probe` checks
//! the hosts of silent nodes. `locator` finds the peers' addresses across NAT. The agent and the API change and query (`query`) the cluster through the `Gossip` handle;
//! `GossipSource` feeds cluster events to the agent.

pub mod bootstrap;
mod current;
mod deprecated;
mod engine;
mod handle;
mod host;
mod identity;
mod join;
mod keys;
mod locator;
pub mod membership;
mod options;
mod pace;
mod probe;
mod query;
mod release;
mod retry;
mod source;
mod store;
#[cfg(test)]
mod tests;
pub mod transport;

use std::net::IpAddr;

use ipnet::IpNet;

use self::membership::record::Definition;
pub use self::{
    engine::Ignored,
    handle::{Gossip, Peer},
    join::{JoinError, load_saved_cluster},
    keys::KeyError,
    options::{Options, Rtts},
    source::GossipSource,
};
#[doc(hidden)]
pub use crate::deprecated::root::*;

/// Builds a network definition, which is routed if it has gateways.
pub fn definition(subnets: Vec<IpNet>, gateways: Vec<IpAddr>, mtu: Option<u16>) -> Definition {
    Definition { subnets, routed: !gateways.is_empty(), gateways, mtu, ..Definition::default() }
}
