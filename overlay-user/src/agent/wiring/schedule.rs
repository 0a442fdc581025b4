//! The loop that runs the stale parts, and measures how long they wait.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use overlay_util::throttle::Throttle;
use tokio::{sync::Notify, time::Instant};

use super::{
    Agent,
    part::{Due, Part, Update},
};

/// The pause of `Due::Soon`.
const THROTTLE: Throttle = Throttle { factor: 4, min: Duration::ZERO, max: Duration::from_secs(1) };
/// After this many syncs the agent releases its lock, in case parts keep making each other stale.
const MAX_SYNCS: usize = 64;

pub(in crate::agent) struct Schedule {
    slots: Vec<Slot>,
    /// Tells the event loop that a part has become stale.
    pub(in crate::agent) changed: Arc<Notify>,
}

struct Slot {
    part: &'static dyn Part,
    due: Due,
    /// The end of its pause.
    not_before: Instant,
    /// The time of the oldest update that it has not completed.
    waiting_since: Option<Instant>,
}

impl Slot {
    const fn due_at(&self, now: Instant) -> Option<Instant> {
        match self.due {
            Due::No => None,
            Due::Soon => Some(self.not_before),
            Due::Now => Some(now),
        }
    }
}

impl Schedule {
    /// All parts start stale.
    pub(in crate::agent) fn new(parts: &[&'static dyn Part]) -> Self {
        let slot = |&part| Slot { part, due: Due::Now, not_before: Instant::now(), waiting_since: None };
        Self { slots: parts.iter().map(slot).collect(), changed: Arc::default() }
    }

    /// When the next part must sync.
    pub(in crate::agent) fn next_due(&self) -> Option<Instant> {
        let now = Instant::now();
        self.slots.iter().filter_map(|slot| slot.due_at(now)).min()
    }

    /// The part with the oldest change that is not in effect yet, and for how long that has waited.
    pub(super) fn oldest(&self) -> Option<(&'static str, Duration)> {
        let waiting =
            self.slots.iter().filter_map(|slot| Some((slot.part.name(), slot.waiting_since?.elapsed())));
        waiting.max_by_key(|(_, waited)| *waited)
    }
}

impl Agent {
    /// Shows an update to all parts. The stale ones sync in the next `settle`.
    pub(in crate::agent) fn notify(&mut self, update: Update) {
        for index in 0..self.schedule.slots.len() {
            let due = self.schedule.slots[index].part.observe(update, self);
            let slot = &mut self.schedule.slots[index];
            if due > slot.due {
                slot.due = due;
                slot.waiting_since.get_or_insert_with(Instant::now);
                self.schedule.changed.notify_one();
            }
        }
    }

    /// `notify`, then `settle`.
    pub(in crate::agent) async fn update(&mut self, update: Update) {
        self.notify(update);
        self.settle().await;
    }

    /// Syncs the parts that are due.
    pub(in crate::agent) async fn settle(&mut self) {
        self.settle_first(self.schedule.slots.len()).await;
    }

    pub(super) async fn settle_first(&mut self, parts: usize) {
        for _ in 0..MAX_SYNCS {
            let now = Instant::now();
            let is_due = |slot: &Slot| slot.due_at(now).is_some_and(|at| at <= now);
            let Some(index) = self.schedule.slots[..parts].iter().position(is_due) else { break };
            self.schedule.slots[index].due = Due::No;
            let part = self.schedule.slots[index].part;
            let has_panicked = AssertUnwindSafe(part.sync(self)).catch_unwind().await.is_err();
            let slot = &mut self.schedule.slots[index];
            slot.not_before = Instant::now() + THROTTLE.pause(now.elapsed());
            if has_panicked {
                (slot.due, slot.not_before) = (Due::Soon, Instant::now() + THROTTLE.max);
                self.health.tasks.record_failure(part.name());
            }
        }
        for index in 0..parts {
            let Slot { part, due, waiting_since, .. } = self.schedule.slots[index];
            let is_waiting = due != Due::No || part.is_behind(self);
            self.schedule.slots[index].waiting_since =
                is_waiting.then(|| waiting_since.unwrap_or_else(Instant::now));
        }
    }

    /// Compares the host with the desired state, repairs it, and refreshes the node's health.
    pub(in crate::agent) async fn audit(&mut self) {
        for index in 0..self.schedule.slots.len() {
            let part = self.schedule.slots[index].part;
            if AssertUnwindSafe(part.audit(self)).catch_unwind().await.is_err() {
                self.health.tasks.record_failure(part.name());
            }
            self.settle().await;
        }
    }
}
