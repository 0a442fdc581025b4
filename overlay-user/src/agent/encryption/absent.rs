//! Keeps the WireGuard peer of a dead node behind a router. While its agent is down, only its keepalives show that it is back.

use std::collections::{BTreeMap, BTreeSet};

use overlay_host::netlink::wireguard;
use overlay_model::{
    cluster::{Node, Vteps},
    tables::state::{Peer, PeerEndpoint, State},
    wireguard::PublicKey,
};

/// The peers of the dead nodes without a public address, in the active round.
#[derive(Default)]
pub(in crate::agent) struct AbsentPeers {
    /// Without allowed IPs, so that they can send nothing but keepalives.
    peers: BTreeMap<PublicKey, Peer>,
    /// Their counters at the last update.
    received_bytes: BTreeMap<PublicKey, u64>,
}

impl AbsentPeers {
    /// Adds them to the peers of the active round.
    pub(super) fn add_to(&self, peers: &mut BTreeMap<PublicKey, Peer>) {
        for (key, peer) in &self.peers {
            peers.entry(*key).or_insert_with(|| peer.clone());
        }
    }

    /// Finds them among the members that the cluster lacks. Returns those that have sent something since the last update.
    pub(in crate::agent) fn update(&mut self, absent: Vec<Node>, own: Vteps, state: &State) -> Vec<String> {
        let (before, round) = (std::mem::take(self), state.active_round());
        let (mut counters, mut returned) = (None, Vec::new());
        for node in
            absent.into_iter().filter(|node| state.is_across_nat(node) && node.nat.public_address.is_none())
        {
            let key = node.keys.iter().find(|key| key.round == round);
            let (Some(key), Some(to)) = (key, own.destination_for(&node.vteps)) else { continue };
            self.peers.insert(
                key.key,
                Peer { to, port: key.port, vteps: BTreeSet::new(), endpoint: PeerEndpoint::Roaming },
            );
            // The audit reports a device that cannot be read.
            let counters =
                counters.get_or_insert_with(|| wireguard::received_bytes(round.side()).unwrap_or_default());
            let bytes = counters.get(&key.key).copied().unwrap_or_default();
            self.received_bytes.insert(key.key, bytes);
            if before.received_bytes.get(&key.key).is_some_and(|before| *before < bytes) {
                returned.push(node.name);
            }
        }
        returned
    }
}
