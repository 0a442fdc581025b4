//! Times the pings that the agent asks for. The programs answer them, so no application adds to their delay.

use super::{Message, Millis, Receiving, Translation};

/// A time of `CLOCK_MONOTONIC` or a duration, in microseconds that wrap around.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Micros(u32);

impl Micros {
    /// A reading of the clock.
    #[inline(always)]
    pub const fn at(nanos: u64) -> Self {
        Self((nanos / 1000) as u32)
    }
}

impl Translation {
    /// Acts for a flow that may be silent: ends its connection after a timeout, continues the handshake, or times a ping.
    #[inline(always)]
    pub const fn poll(&mut self, now: Millis, exactly: Micros) -> Receiving {
        if !self.is_open() {
            Receiving::Consume
        } else if let Some(ending) = self.timeout(now) {
            Receiving::End(ending)
        } else if self.connect(now) {
            Receiving::Reply(Message::Syn)
        } else if self.is_established() {
            (self.delay, self.is_timing) = (exactly, 1);
            Receiving::Reply(Message::Ping)
        } else {
            Receiving::Consume
        }
    }

    /// Records the arrival of a pong.
    #[inline(always)]
    pub const fn time_pong(&mut self, now: Micros) {
        if self.is_timing != 0 {
            (self.delay, self.is_timing) = (Micros(now.0.wrapping_sub(self.delay.0)), 0);
        }
    }

    /// The round-trip time of the last ping of `poll`; `None` while it awaits its pong.
    pub fn delay(&self) -> Option<core::time::Duration> {
        (self.is_timing == 0).then(|| core::time::Duration::from_micros(self.delay.0.into()))
    }
}
