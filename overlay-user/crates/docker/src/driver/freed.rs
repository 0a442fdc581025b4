//! Keeps a network deleted after the swarm has freed it.
//!
//! An engine may still prepare a task of a removed service after the task's network is gone. The node then creates the
//! network again, because it cannot tell a freed network from a new one. The swarm frees a network only once, so the
//! network would keep its VNI and its subnet forever.

use std::{
    collections::VecDeque,
    sync::{MutexGuard, PoisonError},
};

use super::Driver;
use crate::agent::{AgentApi, AgentError};

/// How many freed networks the leader remembers.
pub(super) const MAX_FREED: usize = 256;

/// The IDs of the networks that this node has freed as the leader, oldest first.
#[derive(Default)]
pub(super) struct Freed(VecDeque<String>);

impl Freed {
    pub(super) fn insert(&mut self, id: &str) {
        self.remove(id);
        if self.0.len() == MAX_FREED {
            self.0.pop_front();
        }
        self.0.push_back(id.to_owned());
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.0.retain(|freed| freed != id);
    }
}

impl<A: AgentApi> Driver<A> {
    pub(super) fn freed(&self) -> MutexGuard<'_, Freed> {
        self.freed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Deletes the freed networks that the cluster has again. A network stays while it has a container.
    pub(crate) async fn delete_freed(&self) -> Result<(), AgentError> {
        if self.freed().0.is_empty() {
            return Ok(());
        }
        for network in self.agent.networks().await? {
            if !self.freed().0.contains(&network.name) {
                continue;
            }
            match self.agent.delete_network(&network.name).await {
                Ok(()) => {
                    tracing::info!(network = network.name, "deleted a network that the swarm has freed");
                }
                Err(AgentError::Missing(_) | AgentError::Refused(_)) => {}
                Err(error @ AgentError::Unavailable(_)) => return Err(error),
            }
        }
        Ok(())
    }
}
