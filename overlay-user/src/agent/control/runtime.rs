//! What the agent answers container runtimes and probes.

use std::{
    array,
    path::Path,
    time::{Duration, Instant},
};

use overlay_common::hash::fnv1a;
use tokio::{sync::Mutex, time::sleep};

use super::Handle;
use crate::{
    agent::readiness::Heartbeat,
    api::{
        queue::DetachQueue,
        runtime::RuntimeControl,
        server::{Answer, Control as _},
        types::{AttachmentInfo, EndpointAdd, LabelledEndpoint},
    },
    config::Engine,
    kernel::netns::NamespaceFds,
};

/// How often the queue is read: a plugin may write to it just after the agent has started.
const DRAIN: Duration = Duration::from_secs(2);
/// Enough locks that unrelated requests seldom share one.
const LOCKS: usize = 256;

/// What these answers need beside the agent.
pub(super) struct Runtimes {
    queue: DetachQueue,
    heartbeat: Heartbeat,
    /// Requests that could choose the same free endpoint take the same lock.
    locks: [Mutex<()>; LOCKS],
}

impl Runtimes {
    pub(super) fn new(run_dir: &Path, heartbeat: Heartbeat) -> Self {
        Self { queue: DetachQueue::of(run_dir), heartbeat, locks: array::from_fn(|_| Mutex::new(())) }
    }
}

impl Handle {
    /// Drains the queue of detachments for as long as the agent runs.
    pub(in crate::agent) async fn drain_queue(self) {
        loop {
            self.0.lock().await.drain(&self.1.queue).await;
            sleep(DRAIN).await;
        }
    }

    async fn attach(self, mut add: EndpointAdd, namespace: NamespaceFds) -> Answer<LabelledEndpoint> {
        let is_declared = self.0.lock().await.engine == Engine::File.name();
        // Two sandboxes of one pod have one name.
        let contested = if is_declared { &add.network } else { add.name.as_ref().unwrap_or(&add.netns) };
        let _turn = self.1.locks[fnv1a(contested.bytes()) as usize % LOCKS].lock().await;
        let mut agent = self.0.lock().await;
        // A container may restart under its ID: its queued detachment must not hit the new endpoint.
        agent.drain(&self.1.queue).await;
        // An endpoint of this name may just have been deleted, as after a crash. It must not look free.
        agent.follow().await;
        agent.check_unattached(&add)?;
        if is_declared {
            agent.choose_declared(&mut add)?;
        }
        drop(agent);
        let added = self.endpoint_add(add, namespace).await;
        if added.is_err() {
            // The engine has deleted the endpoint; it must not be listed after the answer.
            self.follow().await?;
        }
        added
    }
}

impl RuntimeControl for Handle {
    async fn attachments(&self) -> Vec<AttachmentInfo> {
        let agent = self.0.lock().await;
        let all = agent.attachments();
        all.map(|(id, attachment)| AttachmentInfo {
            attachment: attachment.clone(),
            endpoint: id.to_string(),
        })
        .collect()
    }

    async fn attachment_add(&self, add: EndpointAdd, namespace: NamespaceFds) -> Answer<LabelledEndpoint> {
        self.whole(|_| self.clone().attach(add, namespace)).await
    }

    async fn attachment_delete(&self, id: String) -> Answer<()> {
        self.whole(|agent| async move {
            agent.lock().await.remove_attachment(|attachment| attachment.to_string() == id).await
        })
        .await
    }

    fn alive(&self) -> Answer<()> {
        self.1.heartbeat.check(Instant::now())
    }

    async fn ready(&self) -> Answer<()> {
        self.0.lock().await.check_ready()
    }
}
