//! Decides whether the path to a node is slower for TCP than for VXLAN, as behind a shaper. No I/O.
//!
//! A low rate proves nothing, because the applications may have little to send. It is the path's own limit only while pings
//! wait in a queue. Then all flows to the node try VXLAN for a second.

use std::time::{Duration, Instant};

use overlay_common::translation::Advice;

/// A ping has waited in a queue if it took this much longer than VXLAN's round trip and a quarter.
const MIN_QUEUE: Duration = Duration::from_millis(1);
/// A comparison starts when this many more pings have waited than not.
const QUEUED_PINGS: usize = 3;
/// From 2 Gbit/s on, VXLAN's software segmentation is unlikely to win.
const FAST_ENOUGH: BytesPerSecond = BytesPerSecond(250_000_000);
/// VXLAN wins if it is this many times as fast.
const MIN_FACTOR: u64 = 2;
const COMPARISON: Duration = Duration::from_millis(800);
/// How long a result holds. The same result again holds four times as long.
const FIRST_HOLD: Duration = Duration::from_secs(16);
const MAX_HOLD: Duration = Duration::from_secs(256);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BytesPerSecond(pub(super) u64);

impl BytesPerSecond {
    const fn beats(self, other: Self) -> bool {
        self.0 > other.0 * MIN_FACTOR
    }
}

/// Whether a ping has waited in a queue, given its round-trip time and that of VXLAN.
pub(super) fn is_queued(ping: Duration, vxlan: Duration) -> bool {
    ping > vxlan * 5 / 4 + MIN_QUEUE
}

/// The result of a comparison.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    is_slow: bool,
    at: Instant,
    hold: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The latest rates on host connections.
    rates: [BytesPerSecond; QUEUED_PINGS],
    queued: usize,
    /// When the flows moved to VXLAN, and their best rate there.
    began: Option<Instant>,
    vxlan: BytesPerSecond,
    last: Option<Outcome>,
}

impl Comparison {
    /// Takes the rate of all flows since the last call, and whether a ping has waited in a queue.
    pub(super) fn step(&mut self, rate: BytesPerSecond, is_queued: bool, now: Instant) -> Advice {
        if let Some(began) = self.began {
            self.vxlan = self.vxlan.max(rate);
            let is_slow = self.vxlan.beats(self.translated());
            if !is_slow && now < began + COMPARISON {
                return Advice::COMPARE;
            }
            let same = self.last.filter(|last| last.is_slow == is_slow);
            let hold = same.map_or(FIRST_HOLD, |last| MAX_HOLD.min(4 * last.hold));
            (self.began, self.queued, self.last) = (None, 0, Some(Outcome { is_slow, at: now, hold }));
        }
        let holding = self.last.filter(|last| now < last.at + last.hold);
        if holding.is_some_and(|last| last.is_slow) {
            return Advice::AVOID;
        }
        self.rates.rotate_right(1);
        self.rates[0] = rate;
        self.queued =
            if is_queued { QUEUED_PINGS.min(self.queued + 1) } else { self.queued.saturating_sub(1) };
        let is_due = holding.is_none() || self.vxlan.beats(self.translated());
        if self.queued < QUEUED_PINGS || self.translated() >= FAST_ENOUGH || !is_due {
            return Advice::TRANSLATE;
        }
        (self.began, self.vxlan) = (Some(now), BytesPerSecond(0));
        Advice::COMPARE
    }

    fn translated(&self) -> BytesPerSecond {
        self.rates.into_iter().max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;
    const STEPS: u32 = 1200;

    /// The steps of half a second in which flows use VXLAN. `limits` gives the demand, and the capacities for TCP and VXLAN.
    fn in_vxlan(limits: impl Fn(u32) -> [u64; 3]) -> Vec<u32> {
        let (mut comparison, mut advice, start) = (Comparison::default(), Advice::TRANSLATE, Instant::now());
        let step = |step: &u32| {
            let ([demand, tcp, vxlan], is_translated) = (limits(*step), advice == Advice::TRANSLATE);
            let rate = BytesPerSecond(demand.min(if is_translated { tcp } else { vxlan }));
            advice = comparison.step(
                rate,
                is_translated && demand > tcp,
                start + *step * Duration::from_millis(500),
            );
            !is_translated
        };
        (0..STEPS).filter(step).collect()
    }

    #[test]
    fn no_demand_below_the_capacity_causes_a_comparison() {
        assert_eq!(in_vxlan(|step| [1 << (step * 7 % 26), 100 * MB, 900 * MB]), [0; 0]);
    }

    #[test]
    fn vxlan_wins_only_at_more_than_twice_the_rate_of_a_slow_path() {
        let steps = |tcp, vxlan| in_vxlan(|_| [u64::MAX, tcp * MB, vxlan * MB]).len();
        assert!((1..=10).contains(&steps(10, 20)) && steps(10, 21) > 1180);
        assert!(steps(249, 900) > 1180 && steps(250, 900) == 0);
    }

    #[test]
    fn a_result_follows_a_shaper_that_comes_and_goes() {
        let steps =
            in_vxlan(|step| [u64::MAX, if (300..310).contains(&step) { MB } else { 100 * MB }, 100 * MB]);
        assert!(steps.contains(&304) && steps.contains(&330) && !steps.contains(&345), "{steps:?}");
    }

    #[test]
    fn a_queue_is_measured_against_the_round_trip_in_vxlan() {
        let micros = Duration::from_micros;
        assert_eq!([6000, 6001].map(|ping| is_queued(micros(ping), micros(4000))), [false, true]);
    }
}
