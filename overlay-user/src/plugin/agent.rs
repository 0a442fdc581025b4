//! The plugins' client of the agent's API.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use overlay_api::{
    client::{ATTACH_TIMEOUT, Client, ClientError, segment},
    queue::DetachQueue,
    socket_path,
    types::{Attachment, AttachmentInfo, NetworkInfo},
};
use overlay_model::paths::RUN_DIR;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::sleep;

use super::{Code, Result};

/// How long a plugin waits for an agent that is being restarted.
const RESTART_TIMEOUT: Duration = Duration::from_secs(8);
/// Delay between retries.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The agent of one run directory.
pub(super) struct Agent {
    pub(super) client: Client,
    queue: DetachQueue,
    deadline: Instant,
}

impl Agent {
    pub(super) fn at(run_dir: Option<&Path>) -> Self {
        let run_dir = run_dir.unwrap_or(Path::new(RUN_DIR));
        Self {
            client: Client::new(socket_path(run_dir)),
            queue: DetachQueue::of(run_dir),
            deadline: Instant::now() + RESTART_TIMEOUT,
        }
    }

    /// Disables retries, for status queries that must not wait for a restart.
    pub(super) fn without_waiting(self) -> Self {
        Self { deadline: Instant::now(), ..self }
    }

    /// Retries a request while the agent is unavailable.
    pub(super) async fn retry<T>(
        &self,
        request: impl AsyncFn() -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        loop {
            match request().await {
                Err(error) if is_unavailable(&error) && Instant::now() < self.deadline => {
                    sleep(RETRY_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.retry(async || self.client.get_within(path, ATTACH_TIMEOUT).await).await
    }

    pub(super) async fn network(&self, name: &str) -> Result<NetworkInfo, ClientError> {
        self.get(&format!("/v1/networks/{}", segment(name))).await
    }

    pub(super) async fn attachments(&self) -> Result<Vec<AttachmentInfo>, ClientError> {
        self.get("/v1/attachments").await
    }

    pub(super) async fn ready(&self) -> Result<(), ClientError> {
        self.get("/readyz").await.map(|IgnoredAny| ())
    }

    /// Removes an attachment, or queues the removal if the agent is unavailable.
    pub(super) async fn detach(&self, attachment: &Attachment) -> Result<()> {
        match self.client.delete(&format!("/v1/attachments/{}", segment(&attachment.to_string()))).await {
            Err(error) if is_unavailable(&error) => self.queue.push(attachment).map_err(|error| {
                Code::Io.error(format!(
                    "the overlay agent does not respond, and {} cannot be written: {error}; start the agent",
                    self.queue.entry(attachment).display()
                ))
            }),
            result => Ok(result?),
        }
    }
}

pub(super) fn is_unavailable(error: &ClientError) -> bool {
    matches!(error, ClientError::NotRunning(_) | ClientError::Broken(_) | ClientError::TimedOut(_))
}
