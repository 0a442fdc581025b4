//! Notifies the agent of cluster changes, rate-limited to what it can apply.

use std::time::Duration;

use overlay_util::throttle::Throttle;
use tokio::time::{Instant, sleep_until};

use super::handle::Gossip;

/// The pause between notifications, after the agent has applied the last change.
const THROTTLE: Throttle =
    Throttle { factor: 4, min: Duration::from_millis(20), max: Duration::from_secs(1) };

/// Notifies the agent of cluster changes.
pub struct GossipSource {
    gossip: Gossip,
    /// The serial of the last notification.
    serial: u64,
    /// The time of the last notification, until the agent calls again.
    notified_at: Option<Instant>,
    /// The earliest time for the next notification.
    not_before: Instant,
}

impl GossipSource {
    /// Creates a source for an engine.
    pub fn new(gossip: Gossip) -> Self {
        Self { gossip, serial: 0, notified_at: None, not_before: Instant::now() }
    }

    /// Waits for a change, which the agent then fetches with `Gossip::events_since`. The first call returns
    /// immediately.
    ///
    /// Cancel-safe: dropping the future loses no change.
    pub async fn next(&mut self) {
        // The agent calls again once it has applied the last change.
        if let Some(at) = self.notified_at.take() {
            self.not_before = Instant::now() + THROTTLE.pause(at.elapsed());
        }
        loop {
            sleep_until(self.not_before).await;
            let serial = self.gossip.serial().await;
            if serial != self.serial {
                // The first notification is followed by the agent's whole startup, which says nothing about its load.
                self.notified_at = (self.serial != 0).then(Instant::now);
                self.serial = serial;
                return;
            }
            self.gossip.changed.notified().await;
        }
    }
}
