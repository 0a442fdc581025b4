//! The pause that limits the CPU time of a loop.

use std::time::Duration;

/// A pause that grows with the duration of the work before it. It has a cap, so that one slow round does not delay the next
/// for a multiple of its time.
#[derive(Clone, Copy, Debug)]
pub struct Throttle {
    /// The pause as a multiple of the work's duration.
    pub factor: u32,
    /// The shortest pause, during which the next batch collects.
    pub min: Duration,
    /// The longest pause.
    pub max: Duration,
}

impl Throttle {
    /// The pause after work that took this long.
    pub fn pause(self, took: Duration) -> Duration {
        took.saturating_mul(self.factor).clamp(self.min, self.max)
    }
}
