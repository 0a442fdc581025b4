//! Finds the containers that the engine has locked.

use std::time::Duration;

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::sleep;

use super::{Container, Dockerd, EngineError};

/// How long several containers must stay locked to count as starting together. The engine creates one endpoint of a network
/// at a time, so each of these containers waits this long.
const PATIENCE: Duration = Duration::from_millis(100);

impl Dockerd {
    /// The candidates whose inspection does not return, although the engine serves a later request.
    pub(crate) async fn locked<'c>(
        &self,
        candidates: &[&'c Container],
    ) -> Result<Vec<&'c Container>, EngineError> {
        let docker = &self.connect().await?;
        let inspect = |container: &'c Container| async move {
            let _removed_meanwhile = docker.inspect_container(&container.id).await;
            container
        };
        let mut inspections: FuturesUnordered<_> = candidates.iter().copied().map(inspect).collect();
        let mut locked = candidates.to_vec();
        while !locked.is_empty() {
            let patience = if locked.len() > 1 { PATIENCE } else { Duration::ZERO };
            let later_request = async {
                sleep(patience).await;
                docker.list_containers(&[]).await
            };
            tokio::select! {
                biased;
                Some(free) = inspections.next() => locked.retain(|other| other.id != free.id),
                _ = later_request => break,
            }
        }
        Ok(locked)
    }
}
