//! Selects the peers to gossip with, periodically and after a change.

use std::{collections::BTreeSet, net::SocketAddr};

use tokio::time::Instant;

use super::Gossiper;
use crate::membership::liveness::Alive;

/// Number of peers that a change is pushed to at once; they propagate it further.
const FANOUT: usize = 16;

impl Gossiper {
    /// Runs the gossip rounds that are due and returns the next deadline.
    pub(in super::super) fn gossip(&mut self) -> Instant {
        let (now, peers) = (Instant::now(), self.addresses.len());
        if self.unannounced && self.pace.try_announce(now) {
            self.unannounced = false;
            self.announce();
        }
        if self.pace.try_round(now, peers) {
            self.heartbeat();
        }
        let announce = self.pace.announce_due().filter(|_| self.unannounced);
        announce.into_iter().chain(self.pace.round_due(peers)).min().unwrap_or(now)
    }

    /// Pushes published changes to peers immediately.
    fn announce(&self) {
        let mut peers: Vec<SocketAddr> = self
            .addresses
            .keys()
            .filter(|name| {
                self.machine.alive(name) < Alive::Gone || self.machine.known().node(name).is_none()
            })
            .filter_map(|name| self.address(name))
            .collect();
        // Rotate the list on each change, so that no peer is always updated last.
        let count = peers.len().max(1);
        peers.rotate_left((self.machine.version() % count as u64) as usize);
        peers.into_iter().take(FANOUT).for_each(|peer| self.gossip_with(peer));
    }

    /// Runs a periodic round with one or two peers.
    fn heartbeat(&mut self) {
        let alive = self.addresses.keys().filter(|name| self.machine.alive(name) == Alive::Up);
        let up: BTreeSet<SocketAddr> = alive.filter_map(|name| self.address(name)).collect();
        let direct = self
            .seen
            .keys()
            .filter(|id| !self.routes.contains_key(&*id.node_id) && !self.machine.has_left(&id.node_id));
        let silent = self
            .machine
            .silent()
            .into_iter()
            .filter(|name| !self.routes.contains_key(*name) && !self.machine.has_left(name));
        let unreachable = direct
            .map(|id| id.gossip_advertise_addr)
            .chain(self.routes.values().flatten().copied())
            .chain(silent.filter_map(|name| Some(self.target(name)?.listens)))
            .chain(self.seeds.iter().chain(&self.expired).copied())
            .chain(self.saved_seeds.iter().filter(|seed| !self.left.contains(seed)).copied())
            .filter(|address| *address != self.own && !up.contains(address))
            .collect();
        self.pace.choose(&up, &unreachable).for_each(|peer| self.gossip_with(peer));
    }

    fn gossip_with(&self, peer: SocketAddr) {
        if let Err(error) = self.chitchat.gossip(peer) {
            tracing::warn!("cannot gossip: {error:#}");
        }
    }
}
