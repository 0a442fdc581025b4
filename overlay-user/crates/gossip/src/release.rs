//! Deletes a network when the last Docker engine has released it.

use std::time::Duration;

use overlay_model::cluster::error::MembershipError;
use tokio::time::{Instant, sleep};

use crate::{Gossip, handle::POLL_INTERVAL, membership::record::Stamp};

/// How long a node waits for the releases of other nodes that are still under way.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

impl Gossip {
    /// Ends this node's hold of a network, which may delete it.
    pub async fn release_network(&self, name: &str) -> Result<(), MembershipError> {
        let Some(created) = self.change(|machine| Ok(machine.end_hold(name))).await? else { return Ok(()) };
        if !self.delete_if_unused(name, &created).await? {
            // Engines that release a network at the same time still see each other's holds.
            tokio::spawn(self.clone().until_stopped(self.clone().await_releases(name.to_owned(), created)));
        }
        Ok(())
    }

    async fn await_releases(self, name: String, created: Stamp) {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            match self.delete_if_unused(&name, &created).await {
                Ok(false) => {}
                Ok(true) => return,
                Err(error) => {
                    return tracing::warn!(network = name, %error, "cannot delete an unused network");
                }
            }
        }
    }

    /// Returns whether it has deleted the network.
    async fn delete_if_unused(&self, name: &str, created: &Stamp) -> Result<bool, MembershipError> {
        // Each change wakes the main loop and the agent, so a poll must not make one.
        if !self.engine.lock().await.machine.is_unused(name, created) {
            return Ok(false);
        }
        let deleted = self.change_with_retry(|machine| {
            if machine.is_unused(name, created) {
                machine.delete_network(name).map(|()| true)
            } else {
                Ok(false)
            }
        });
        match deleted.await {
            Err(MembershipError::NetworkInUse { .. }) => Ok(false),
            result => result,
        }
    }
}
