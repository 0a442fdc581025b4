//! Changes that are retried while they wait for other nodes.

use std::time::Duration;

use overlay_model::cluster::error::MembershipError;
use tokio::time::{Instant, sleep, timeout};

use super::{
    bootstrap,
    handle::{Gossip, POLL_INTERVAL},
    membership::machine::Machine,
};

/// Timeout for leasing an address.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for a peer's deletion to reach this node.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an edit waits for the first sync.
pub(crate) const FIRST_SYNC_TIMEOUT: Duration = Duration::from_secs(3);

impl Gossip {
    /// Whether this node knows its cluster: it has founded it, or has had a peer's records. Waits briefly for those.
    ///
    /// The edits of any other node would later apply beside the cluster's own, or replace them.
    pub async fn knows_cluster(&self) -> bool {
        let dir = self.options.borrow().state_dir.clone();
        let began = Instant::now();
        while !self.engine.lock().await.has_synced() && bootstrap::expects_cluster(&dir) {
            if began.elapsed() >= FIRST_SYNC_TIMEOUT {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Applies a change, retrying while an address block settles.
    pub(super) async fn change_when_settled<T>(
        &self,
        work: impl Fn(&mut Machine) -> Result<T, MembershipError>,
    ) -> Result<T, MembershipError> {
        let done = timeout(LEASE_TIMEOUT, async {
            loop {
                match self.change(&work).await {
                    Err(MembershipError::Settling) => sleep(POLL_INTERVAL).await,
                    done => return done,
                }
            }
        });
        done.await.unwrap_or(Err(MembershipError::Settling))
    }

    /// Like `change_when_settled`, but also retries on a conflict with a remote endpoint. Its node may have just
    /// deleted it, for example when a container moves between hosts.
    pub(super) async fn change_with_retry<T>(
        &self,
        work: impl Fn(&mut Machine) -> Result<T, MembershipError>,
    ) -> Result<T, MembershipError> {
        let began = Instant::now();
        loop {
            let done = self.change_when_settled(&work).await;
            let is_remote_conflict = |error: &MembershipError| {
                error.holder().is_some_and(|node| node != self.options.borrow().node)
            };
            if !done.as_ref().is_err_and(is_remote_conflict) || began.elapsed() > PROPAGATION_TIMEOUT {
                return done;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
