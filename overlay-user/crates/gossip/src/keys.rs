//! Key rotation: install a key on every node, use it on every node, then remove the old one.

use std::time::Duration;

use overlay_util::words::list;
use tokio::time::sleep;

use crate::{
    bootstrap::{self, BootstrapError},
    handle::{Gossip, Peer},
    membership::{liveness::Alive, record::NodeRecord},
    transport::{Key, KeyId, RingError, SharedRing},
};

/// Interval at which the ring's file is read, because `overlay cluster join` may have changed it.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Why a step of a key rotation is refused.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// Gossip is unencrypted.
    #[error("this node gossips unencrypted, without keys; set cluster.gossip.insecure = false")]
    NoRing,
    /// These nodes lack the key.
    #[error("key {} is not on {}; install it there first: overlay cluster key install", .0, list(.1))]
    Missing(KeyId, Vec<String>),
    /// These nodes encrypt with the key.
    #[error("key {} is in use on {}; use another there first: overlay cluster key use", .0, list(.1))]
    InUse(KeyId, Vec<String>),
    /// The ring cannot be changed.
    #[error(transparent)]
    Ring(#[from] RingError),
    /// The removal cannot be recorded.
    #[error(transparent)]
    Record(#[from] BootstrapError),
}

impl Gossip {
    /// Adds a key for decryption.
    pub async fn install_key(&self, key: Key) -> Result<(), KeyError> {
        self.change_ring(|ring| ring.install(key)).await
    }

    /// Encrypts with a key, unless that would cut off a node.
    pub async fn use_key(&self, id: KeyId) -> Result<(), KeyError> {
        let lacks_it = |peer: &Peer| peer.alive.is_visible() && !peer.record.keys.contains(&id.to_string());
        // A node that has missed a rotation has only outdated records of the others.
        let has_missed = self.peers_seen().await == 0 || self.counters().unknown_key_last.is_some();
        let own = self.options.borrow().node.clone();
        let is_heard = |peer: &Peer| peer.name == own || peer.address.is_some() && peer.alive == Alive::Up;
        let missing = self.names(|peer| lacks_it(peer) && (is_heard(peer) || !has_missed)).await;
        if !missing.is_empty() {
            return Err(KeyError::Missing(id, missing));
        }
        self.change_ring(|ring| ring.use_key(id)).await
    }

    /// Removes a key that no node encrypts with.
    pub async fn remove_key(&self, id: KeyId) -> Result<(), KeyError> {
        let uses_it =
            |peer: &Peer| peer.alive < Alive::Gone && peer.record.keys.first() == Some(&id.to_string());
        let users = self.names(uses_it).await;
        if !users.is_empty() {
            return Err(KeyError::InUse(id, users));
        }
        self.change_ring(|ring| ring.remove(id)).await?;
        Ok(bootstrap::record_removed_key(&self.options.borrow().state_dir, id)?)
    }

    async fn names(&self, selects: impl Fn(&Peer) -> bool) -> Vec<String> {
        self.peers().await.into_iter().filter(selects).map(|peer| peer.name).collect()
    }

    /// Follows the files of the ring and the seeds. Never returns.
    pub(super) async fn follow_ring(self) {
        loop {
            sleep(RELOAD_INTERVAL).await;
            if let Some(ring) = self.ring() {
                let mut seeds = bootstrap::peek_seeds(&self.options.borrow().state_dir);
                let mut engine = self.engine.lock().await;
                let members = engine.members();
                seeds.retain(|seed| !members.contains(seed));
                engine.saved_seeds = seeds;
                drop(engine);
                let before = ring.list();
                // The keys in memory stay while the file is unusable.
                if ring.reload().is_ok() && ring.list() != before {
                    self.announce_keys(ring).await;
                }
            }
        }
    }

    async fn change_ring(
        &self,
        change: impl FnOnce(&SharedRing) -> Result<(), RingError>,
    ) -> Result<(), KeyError> {
        let ring = self.ring().ok_or(KeyError::NoRing)?;
        change(ring)?;
        self.announce_keys(ring).await;
        Ok(())
    }

    async fn announce_keys(&self, ring: &SharedRing) {
        let keys = ring.list().iter().map(|listed| listed.id.to_string()).collect();
        self.set_node(|node| NodeRecord { keys, ..node }).await;
    }
}
