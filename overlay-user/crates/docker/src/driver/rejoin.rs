//! Keeps the engine from losing the announcement that it has rejoined a network of the swarm.
//!
//! The engine joins a network's gossip when the driver has created it. If that replaces the queued message that it has left,
//! memberlist resets its message IDs (`TransmitLimitedQueue.deleteItem`), and a join of another network before the next gossip
//! round overwrites the first. The other nodes then ignore the names of this node's tasks for up to a minute.

use std::time::Duration;

use tokio::time::Instant;

/// Longer than a message stays queued.
const QUEUE_TIME: Duration = Duration::from_secs(2);
/// Longer than the engine's gossip interval of 200 ms.
const ROUND_TIME: Duration = Duration::from_millis(300);

#[derive(Default)]
pub(super) struct Rejoins {
    /// The ID of the network that the engine has left last.
    left: Option<(String, Instant)>,
    announced_at: Option<Instant>,
}

impl Rejoins {
    pub(super) fn leave(&mut self, network: &str, now: Instant) {
        self.left = Some((network.to_owned(), now));
    }

    /// Returns when the engine may join a network.
    pub(super) fn join(&mut self, network: &str, now: Instant) -> Instant {
        let at = self.announced_at.map_or(now, |announced| announced.max(now));
        if self.left.take_if(|(left, left_at)| left == network && now < *left_at + QUEUE_TIME).is_some() {
            self.announced_at = Some(at + ROUND_TIME);
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_join_directly_after_a_quick_rejoin_waits() {
        for (joins, expected) in [
            ([("left", 1999), ("other", 2049)], [0, 250]),
            ([("left", 2000), ("other", 2050)], [0, 0]),
            ([("left", 200), ("other", 500)], [0, 0]),
            ([("other", 200), ("left", 250)], [0, 0]),
        ] {
            let (mut rejoins, start) = (Rejoins::default(), Instant::now());
            rejoins.leave("left", start);
            let waits = joins.map(|(network, millis)| {
                let now = start + Duration::from_millis(millis);
                (rejoins.join(network, now) - now).as_millis()
            });
            assert_eq!(waits, expected, "{joins:?}");
        }
    }
}
