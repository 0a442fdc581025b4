//! Dates the increases of a counter.

use std::time::{Duration, Instant};

#[derive(Default)]
pub(in crate::agent) struct WatchedCounter {
    /// The counter at the last check. It survives restarts, so its first value says nothing about the present.
    count: Option<u64>,
    increased_at: Option<Instant>,
}

impl WatchedCounter {
    /// Records the counter, and returns whether it has increased in this time.
    pub(in crate::agent) fn observe(&mut self, count: u64, now: Instant, within: Duration) -> bool {
        if self.count.replace(count).is_some_and(|before| count > before) {
            self.increased_at = Some(now);
        }
        self.increased_at.is_some_and(|at| now.duration_since(at) < within)
    }
}
