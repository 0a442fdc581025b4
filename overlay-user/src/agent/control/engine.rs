//! Which engine a request goes to, and what the others answer in its place.

use super::Handle;
use crate::{
    api::server::{Answer, Refusal},
    gossip::{
        Gossip,
        membership::{record::Record, resolve::Conflict},
    },
};

impl Handle {
    /// The engine, where it is one that this node tells something.
    pub(super) async fn gossip(&self) -> Option<Gossip> {
        self.0.lock().await.gossip.clone()
    }

    /// The engine that takes a change: the gossip, or none where the cluster file is to be edited.
    pub(super) async fn editor(&self) -> Answer<Option<Gossip>> {
        let agent = self.0.lock().await;
        if agent.kubernetes.is_some() {
            return Err(Refusal::conflict(
                "engine \"kubernetes\" has the cluster from the API server; use kubectl",
            ));
        }
        Ok(agent.gossip.clone())
    }

    /// The gossip engine. With engine "file" the refusal says `why`.
    pub(super) async fn gossip_or(&self, why: &str) -> Answer<Gossip> {
        let none = || Refusal::conflict(format!("engine \"file\" {why}"));
        self.editor().await?.ok_or_else(none)
    }

    pub(super) async fn keyed(&self) -> Answer<Gossip> {
        self.gossip_or("has no keys; they are those of engine \"gossip\"").await
    }

    pub(super) async fn leasing(&self) -> Answer<Gossip> {
        let why = "leases no addresses: they are those of the cluster file; see `overlay endpoint list`";
        self.gossip_or(why).await
    }

    /// For names, labels and services that are changed in place.
    pub(super) async fn writable(&self) -> Answer<Gossip> {
        self.gossip_or("is read-only; change the cluster file").await
    }

    /// The published records that lost a conflict.
    pub(super) async fn refused(&self) -> Vec<(Conflict, Record)> {
        match self.gossip().await {
            Some(gossip) => gossip.refused().await,
            None => Vec::new(),
        }
    }
}
