//! The gossip keyring in the terms of the API.

use async_trait::async_trait;
use overlay_api::{
    server::{ApiError, ApiResult},
    types::{KeyInfo, KeyInstall, KeyInstalled},
};
use overlay_gossip::{
    KeyError, Peer,
    transport::{JoinToken, KeyId, MAX_SEEDS, SharedRing},
};

use super::GossipEngine;
use crate::engine::Keyring;

#[async_trait]
impl Keyring for GossipEngine {
    async fn list(&self) -> ApiResult<Vec<KeyInfo>> {
        let gossip = &self.gossip;
        let peers = gossip.peers().await;
        let own = ids(gossip.ring().ok_or(KeyError::NoRing).map_err(refusal)?);
        let info = |(index, id): (usize, String)| {
            let (nodes, missing) = live(&peers).partition(|peer| peer.record.keys.contains(&id));
            let names = |peers: Vec<&Peer>| peers.into_iter().map(|peer| peer.name.clone()).collect();
            KeyInfo { in_use: index == 0, nodes: names(nodes), missing: names(missing), id }
        };
        Ok(own.into_iter().enumerate().map(info).collect())
    }

    async fn install(&self, install: KeyInstall) -> ApiResult<KeyInstalled> {
        let gossip = &self.gossip;
        let ring = gossip.ring().ok_or(KeyError::NoRing).map_err(refusal)?;
        let key = match install.token {
            Some(token) => {
                let token: JoinToken =
                    token.parse().map_err(|error| ApiError::invalid(format!("KEY: {error}")))?;
                token.key().clone()
            }
            None => ring
                .next_key()
                .map_err(|error| ApiError::failed(format!("cannot generate a key: {error}")))?,
        };
        let id = key.id();
        let seeds = gossip.public_seed().into_iter().chain(gossip.seeds().iter().copied());
        let token = JoinToken::new(key.clone(), seeds.take(MAX_SEEDS).collect());
        let token = token.map_err(|error| ApiError::conflict(error.to_string()))?;
        gossip.install_key(key).await.map_err(refusal)?;
        Ok(KeyInstalled { id: id.to_string(), token: token.to_string() })
    }

    async fn activate(&self, id: &str) -> ApiResult<Vec<KeyInfo>> {
        self.gossip.use_key(parse_id(id)?).await.map_err(refusal)?;
        self.list().await
    }

    async fn remove(&self, id: &str) -> ApiResult<()> {
        self.gossip.remove_key(parse_id(id)?).await.map_err(refusal)
    }
}

/// The nodes to which this node forwards traffic.
fn live(peers: &[Peer]) -> impl Iterator<Item = &Peer> {
    peers.iter().filter(|peer| peer.alive.is_visible())
}

/// The IDs of a ring's keys, the active key first.
fn ids(ring: &SharedRing) -> Vec<String> {
    ring.list().iter().map(|listed| listed.id.to_string()).collect()
}

fn parse_id(id: &str) -> ApiResult<KeyId> {
    id.parse().map_err(|error| ApiError::invalid(format!("{error}")))
}

fn refusal(error: KeyError) -> ApiError {
    ApiError::conflict(error.to_string())
}
