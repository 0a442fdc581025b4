//! Infers how many live flows the LRU maps have evicted, which the kernel does not tell.
//!
//! The programs count the live flows that enter and leave those maps. What a sweep misses of the difference was evicted.

use std::time::{Duration, Instant};

use overlay_common::{
    conntrack::{Seconds, Timeouts},
    map::{Connection, ConnectionKey},
};
use overlay_model::datapath::DatapathError;

use super::{ConnectionTable, TableMaps, now};
use crate::errors::on_map;

/// The sums of `ConntrackCounts::lru_entered` and `lru_left`.
#[derive(Clone, Copy)]
struct Turnover {
    entered: i64,
    left: i64,
}

/// The live flows that a sweep finds in the LRU maps.
pub(super) struct Census {
    /// When the previous sweep started, and when this one did.
    period: [Seconds; 2],
    before: Turnover,
    live: i64,
    /// Those that have expired during the period, or have lost their port.
    expired: i64,
}

impl Census {
    /// Counts an entry, unless it `is_copy` of an assured one.
    pub(super) fn count(
        &mut self,
        key: &ConnectionKey,
        entry: &Connection,
        timeouts: &Timeouts,
        has_port: bool,
        is_copy: impl FnOnce() -> bool,
    ) {
        let [was_expired, is_expired] =
            self.period.map(|time| entry.is_expired(key.protocol, timeouts, time));
        if entry.progress.is_live(key.protocol, entry.flags) && !was_expired && !is_copy() {
            *(if is_expired || !has_port { &mut self.expired } else { &mut self.live }) += 1;
        }
    }
}

#[derive(Default)]
pub(super) struct Evictions {
    /// When the last sweep started, and how many of the missing flows were explained by then.
    explained: Option<(Seconds, i64)>,
    total: u64,
    last: Option<Instant>,
}

impl Evictions {
    fn add(&mut self, census: &Census, after: Turnover) {
        // Flows enter and leave during a sweep, so it only bounds the number of missing ones.
        let least = census.before.entered - after.left - census.live;
        let most = after.entered - census.before.left - census.live;
        let explained = self.explained.map_or(most, |(_, explained)| explained + census.expired);
        if least > explained {
            self.total += least.abs_diff(explained);
            self.last = Some(Instant::now());
        }
        self.explained = Some((census.period[1], explained.min(most).max(least)));
    }
}

impl TableMaps {
    pub(super) fn start_census(&self) -> Result<Census, DatapathError> {
        let (now, before) = (now(), self.turnover()?);
        let previous = self.evictions.explained.map_or(now, |(time, _)| time);
        Ok(Census { period: [previous, now], before, live: 0, expired: 0 })
    }

    pub(super) fn finish_census(&mut self, census: &Census) -> Result<(), DatapathError> {
        self.turnover().map(|after| self.evictions.add(census, after))
    }

    fn turnover(&self) -> Result<Turnover, DatapathError> {
        let cpus = self.counts.get(&0, 0).map_err(on_map("CT_COUNTS"))?;
        Ok(Turnover {
            entered: cpus.iter().map(|cpu| cpu.lru_entered.cast_signed()).sum(),
            left: cpus.iter().map(|cpu| cpu.lru_left.cast_signed()).sum(),
        })
    }
}

impl ConnectionTable {
    /// The number of live flows that were evicted since the agent started.
    pub fn evicted(&self) -> u64 {
        self.maps().evictions.total
    }

    /// The time since a sweep last found such evictions.
    pub fn since_eviction(&self) -> Option<Duration> {
        self.maps().evictions.last.map(|last| last.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flows_that_have_neither_left_nor_expired_count() {
        let mut evictions = Evictions::default();
        for (what, before, after, live, expired, total) in [
            ("an earlier agent's evictions", [100, 0], [100, 0], 10, 0, 0),
            ("flows that have left", [150, 50], [150, 50], 10, 0, 0),
            ("flows that have expired", [150, 50], [150, 50], 4, 6, 0),
            ("changes during the sweep", [150, 50], [170, 54], 0, 0, 0),
            ("evictions", [170, 54], [170, 54], 5, 0, 15),
            ("entries from the agent", [170, 54], [170, 54], 30, 0, 15),
            ("their evictions", [170, 54], [170, 54], 29, 0, 16),
        ] {
            let [before, after] = [before, after].map(|[entered, left]| Turnover { entered, left });
            evictions.add(&Census { period: [Seconds(0); 2], before, live, expired }, after);
            assert_eq!(evictions.total, total, "{what}");
        }
    }
}
