//! Tracks the state of the path to another node. A path backs off only after several failures in a row.

use super::{Backoff, Ending, Millis};
use crate::map::map_type;

/// A path backs off after this many failures without a success between them.
const MAX_FAILURES: u8 = 3;

/// What the agent asks of a path's flows.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Advice(u8);

impl Advice {
    /// They are translated.
    pub const TRANSLATE: Self = Self(0);
    /// None starts early, because few host connections are free.
    pub const CONSERVE: Self = Self(1);
    /// They keep their host connections, and send in VXLAN for a comparison.
    pub const COMPARE: Self = Self(2);
    /// They end their host connections, because VXLAN is faster.
    pub const AVOID: Self = Self(3);
}

map_type! {
    /// The value of `BULK_PATHS`, whose key is a VTEP's address. All CPUs read it, so a success writes it only if it changes.
    pub struct Path {
        /// Keeps new flows in VXLAN.
        pub backoff: Backoff,
        ending: u8,
        /// The failures since the last success.
        failures: u8,
        /// 1 once a host connection was established.
        has_worked: u8,
        /// The only field that the agent writes.
        pub advice: Advice,
    } size 12, align 4
}

impl Path {
    /// Before any failure.
    pub const WORKING: Self = Self {
        backoff: Backoff::NONE,
        ending: Ending::Finished as u8,
        failures: 0,
        has_worked: 0,
        advice: Advice::TRANSLATE,
    };

    /// Records that a host connection is established. It may yet fail, so the failures stay.
    #[inline(always)]
    pub const fn establish(&mut self) {
        if self.ending != Ending::Finished as u8 || !self.has_worked() {
            (self.ending, self.has_worked) = (Ending::Finished as u8, 1);
        }
    }

    /// Records that a host connection carries its flow well.
    #[inline(always)]
    pub const fn confirm(&mut self) {
        if self.ending | self.failures != 0 {
            (self.backoff, self.failures) = (Backoff::NONE, 0);
            self.establish();
        }
    }

    /// Records the end of a host connection.
    #[inline(always)]
    pub const fn end(&mut self, ending: Ending, now: Millis) {
        let is_ignored_offer = matches!(ending, Ending::NotAccepted);
        if matches!(ending, Ending::Finished) {
            return self.confirm();
        }
        // A node of 0.3.0 ignores offers while it backs off, which must not hide the cause.
        if !is_ignored_offer || self.ending == Ending::Finished as u8 {
            self.ending = ending as u8;
        }
        if matches!(ending, Ending::Comparing | Ending::TableFull) || is_ignored_offer && self.has_worked() {
            return;
        }
        if self.failures < MAX_FAILURES - 1 {
            self.failures += 1;
        } else {
            self.backoff.fail(now);
        }
    }

    /// Whether a host connection was ever established.
    #[inline(always)]
    pub const fn has_worked(&self) -> bool {
        self.has_worked != 0
    }

    /// Whether a flow may be offered.
    #[inline(always)]
    pub const fn admits(&self, now: Millis) -> bool {
        self.advice.0 != Advice::AVOID.0 && !self.backoff.is_waiting(now)
    }

    /// Whether `EARLY_THRESHOLD_BYTES` applies.
    #[inline(always)]
    pub const fn starts_early(&self) -> bool {
        self.has_worked() && self.failures == 0 && self.advice.0 != Advice::CONSERVE.0
    }

    /// Why flows use VXLAN, or else why the last host connection has ended; `Ending::Finished` also while it is open.
    pub const fn ending(&self) -> Ending {
        match self.advice {
            Advice::COMPARE => Ending::Comparing,
            Advice::AVOID => Ending::Slow,
            _ => Ending::from_number(self.ending),
        }
    }
}
