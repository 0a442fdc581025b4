//! The hybrid logical clock that orders claims.
//!
//! The count follows the wall clock, and exceeds every count that this node has seen. One clock that runs ahead therefore
//! advances all counts for good. They then keep running at the pace of the monotonic clock, so that they still order edits by
//! time.

use std::time::Duration;

use overlay_common::probe::NodeId;

use super::Machine;
use crate::membership::record::{Key, MAX_COUNT, Member, Meta, MetaKey, Record};

/// The difference up to which clocks agree.
pub(crate) const MAX_SKEW: Duration = Duration::from_secs(5);

/// A reading of the host's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Time {
    /// The time since 1970.
    pub(crate) wall: Duration,
    pub(crate) monotonic: Duration,
}

/// The counts that pass in a duration.
pub(super) fn counts(duration: Duration) -> u64 {
    duration.as_millis().min(u128::from(MAX_COUNT / 4)) as u64
}

impl Machine {
    /// Starts the clock, and announces it with this node's ID.
    pub(crate) fn start(&mut self, id: NodeId, time: Time) {
        let lead = Duration::from_millis(self.known.member(&self.name).map_or(0, |saved| saved.lead_ms));
        (self.time, self.count) = (time, self.count.max(counts(time.wall + lead)));
        let (run, earlier_runs) = (self.generation, self.earlier_runs());
        self.announce_member(|own| Member { id: id.to_bits(), run, earlier_runs, ..own });
    }

    /// Advances the count.
    pub(crate) fn set_time(&mut self, time: Time) {
        if self.lead_ms() > 0 {
            let passed = counts(time.monotonic).saturating_sub(counts(self.time.monotonic));
            self.count = (self.count + passed).min(MAX_COUNT);
        }
        (self.time, self.count) = (time, self.count.max(counts(time.wall)));
    }

    /// Announces the count where the peers cannot tell it from their wall clocks.
    pub(super) fn announce_clock(&mut self, has_other_peers: bool) {
        if let Some(own) = self.known.member(&self.name)
            && (own.lead_ms.abs_diff(self.lead_ms()) > counts(MAX_SKEW) || has_other_peers && own.lead_ms > 0)
        {
            self.announce_member(|own| own);
        }
    }

    /// How far the count is ahead of the wall clock; 0 while they agree.
    fn lead_ms(&self) -> u64 {
        let lead = self.count.saturating_sub(counts(self.time.wall));
        if lead > counts(MAX_SKEW) { lead } else { 0 }
    }

    /// Publishes this node's `Member` record with the current clock.
    pub(super) fn announce_member(&mut self, change: impl FnOnce(Member) -> Member) {
        let own = self.known.member(&self.name).cloned().unwrap_or_default();
        let member = Member { count: self.count, lead_ms: self.lead_ms(), ..change(own) };
        self.publish(Key::Meta(MetaKey::Member), Some(Record::Meta(Meta::Member(member))));
    }
}
