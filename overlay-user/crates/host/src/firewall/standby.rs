//! The table `inet overlay-nat`, which keeps NAT working from a `nft flush ruleset` until the agent has restored its
//! main table.
//!
//! Without any NAT chain the kernel stops translating open connections, and the host resets them. A flush skips a table
//! that a process owns (`NFT_TABLE_F_OWNER`). Such a table dies with its process, so it cannot be the main table.

use netlink_sys::{Socket, protocols::NETLINK_NETFILTER};

use super::{
    FirewallError, Rules,
    batch::Contents,
    chains::{Chain, chains},
};
use crate::netlink::generic;

const TABLE: &str = "overlay-nat";

/// The standby table. The kernel deletes it when this is dropped.
#[derive(Debug, Default)]
pub struct Standby {
    /// The socket that owns the table, and the digest of its contents.
    installed: Option<(Socket, String)>,
}

impl Standby {
    /// Makes the table a copy of the NAT chains of these rules. Returns whether that took a batch.
    pub fn sync(&mut self, rules: &Rules) -> Result<bool, FirewallError> {
        let chains: Vec<_> =
            chains(rules).into_iter().filter(Chain::translates).map(after_main_table).collect();
        let previous = self.installed.take();
        if chains.is_empty() {
            return Ok(false);
        }
        let contents = Contents::new(TABLE, chains);
        let digest = contents.fingerprint.digest.clone();
        let (socket, is_current) = match previous {
            Some((socket, installed)) => (socket, installed == digest),
            None => (generic::connect(NETLINK_NETFILTER)?, false),
        };
        if !is_current {
            contents.install_owned(&socket)?;
        }
        self.installed = Some((socket, digest));
        Ok(!is_current)
    }
}

/// A NAT chain, moved so that it sees only the connections that the main table did not translate.
fn after_main_table(mut chain: Chain) -> Chain {
    if let Some(base) = &mut chain.base {
        base.priority += 1;
    }
    chain
}
