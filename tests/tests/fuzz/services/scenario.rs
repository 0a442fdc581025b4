//! A scenario: a sequence of frames for a container that starts without flows.

use std::{collections::BTreeMap, time::Instant};

use overlay_common::{Counter, DropReason};
use overlay_lab::{Random, fixture::VNI};
use overlay_tests::harness::Event;

use super::{
    checksums,
    model::{Kind, Model, Output},
    packet,
    rig::Rig,
    traffic::{self, Step},
};
use crate::run::MAX_SCENARIO;

/// Steps per scenario; few enough that the programs evict no flow.
const STEPS: u32 = 400;

/// The steps to run. Each step is generated from its own number.
pub(crate) struct Scenario {
    seed: u64,
    number: u64,
    steps: Vec<u32>,
}

/// A frame that a program mishandled.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) scenario: u64,
    pub(crate) why: String,
    /// The steps that led to it, and the output of the last one.
    pub(crate) steps: Vec<(String, Vec<u8>)>,
}

/// Statistics of the frames that were run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stats {
    pub(crate) frames: u64,
    /// Steps that scenarios left out, because the model could no longer follow or the machine stalled.
    pub(crate) skipped: u64,
    pub(crate) kinds: BTreeMap<Kind, u64>,
    /// Frames that were dropped, sent to a VTEP, and delivered from a VTEP.
    dropped: u64,
    encapsulated: u64,
    received: u64,
}

impl Stats {
    pub(crate) fn add(&mut self, other: &Self) {
        self.frames += other.frames;
        self.skipped += other.skipped;
        self.dropped += other.dropped;
        self.encapsulated += other.encapsulated;
        self.received += other.received;
        for (kind, count) in &other.kinds {
            *self.kinds.entry(*kind).or_default() += count;
        }
    }

    fn count(&mut self, step: &Step, output: &Output) {
        self.frames += 1;
        match (step, output) {
            (_, Output::Dropped) => self.dropped += 1,
            (_, Output::Remote(_)) => self.encapsulated += 1,
            (Step::Received(_), Output::Local(_)) => self.received += 1,
            _ => {}
        }
    }

    /// Whether the programs' counters match these statistics.
    pub(crate) fn matches_counters(&self, rig: &Rig) -> bool {
        let count = |counter: Counter| rig.counted(Event::Count(counter.name()));
        let dropped: u64 =
            DropReason::ALL.iter().map(|reason| rig.counted(Event::Drop(VNI, reason.name()))).sum();
        let rejected = count(Counter::Refused) + count(Counter::TooBigAnswered);
        let here = count(Counter::ToLocal) + count(Counter::NdAnswered) + rejected;
        let all = dropped - rejected + count(Counter::ToUnderlay) + here + count(Counter::FromUnderlay);
        let pairs = [
            (self.dropped, dropped - rejected),
            (self.encapsulated, count(Counter::ToUnderlay)),
            (self.received, count(Counter::FromUnderlay)),
            (self.frames, all),
        ];
        let matches = pairs.iter().all(|(observed, counted)| observed == counted);
        if !matches {
            println!("observed and counted (dropped, to VTEPs, from VTEPs, total): {pairs:?}");
        }
        matches
    }
}

impl Scenario {
    /// A scenario with all its steps.
    pub(crate) fn full(seed: u64, number: u64) -> Self {
        Self { seed, number, steps: (0..STEPS).collect() }
    }

    /// Runs the steps up to the first failure.
    pub(crate) fn run(&self, rig: &mut Rig, stats: &mut Stats) -> Option<Failure> {
        rig.clear();
        let mut model = Model::new();
        let mut steps = Vec::new();
        let start = Instant::now();
        for number in &self.steps {
            let step_id = self.number << 32 | u64::from(*number);
            let mut random = Random::new(self.seed ^ step_id.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let step = traffic::step(&model, &mut random);
            let (what, frame, output) = match &step {
                Step::Sent(frame) => ("the container sends", frame, rig.sent(frame)),
                Step::Received(frame) => ("arrives for the container", frame, rig.received(frame)),
                Step::Backends(service, backends) => {
                    let names: Vec<String> = backends.iter().map(|backend| backend.v4.to_string()).collect();
                    model.set_backends(*service, backends.clone());
                    rig.set_backends(&model.services[*service]);
                    let vip = model.services[*service].vip.v4;
                    steps.push((format!("{vip} has the backends {}", names.join(", ")), Vec::new()));
                    continue;
                }
                Step::Wait => {
                    model.wait();
                    rig.wait();
                    steps.push(("a few seconds pass".to_owned(), Vec::new()));
                    continue;
                }
            };
            stats.count(&step, &output);
            let checked = if matches!(step, Step::Sent(_)) {
                model.sent(frame, &output)
            } else {
                model.received(frame, &output)
            };
            steps.push((format!("{what}: {}", packet::describe(frame)), frame.clone()));
            let checked = checked.and_then(|kind| {
                check_checksums(frame, &output)?;
                check_table(&model, rig, steps.len() == self.steps.len()).map(|()| kind)
            });
            if start.elapsed() > MAX_SCENARIO {
                break;
            }
            match checked {
                Ok(kind) => *stats.kinds.entry(kind).or_default() += 1,
                Err(why) => {
                    steps.push(match output {
                        Output::Remote(bytes) => {
                            (format!("a VTEP gets: {}", packet::describe(&bytes)), bytes)
                        }
                        Output::Local(bytes) => {
                            (format!("a local container gets: {}", packet::describe(&bytes)), bytes)
                        }
                        Output::Dropped | Output::Passed => (format!("{output:?}"), Vec::new()),
                    });
                    return Some(Failure { scenario: self.number, why, steps });
                }
            }
            if model.is_unsure {
                break;
            }
        }
        stats.skipped += (self.steps.len() - steps.len()) as u64;
        None
    }

    /// Removes steps while the same failure still occurs.
    pub(crate) fn shrink(mut self, rig: &mut Rig, stats: &mut Stats, mut failure: Failure) -> Failure {
        // The last entry is the output, not a step.
        self.steps.truncate(failure.steps.len() - 1);
        let words = |why: &str| why.chars().filter(|c| !c.is_ascii_digit()).collect::<String>();
        let mut chunk = self.steps.len() / 2;
        while chunk > 0 {
            let mut at = 0;
            while at + chunk <= self.steps.len() {
                let mut steps = self.steps.clone();
                steps.drain(at..at + chunk);
                let shorter = Self { steps, ..self };
                match shorter.run(rig, stats) {
                    Some(same) if words(&same.why) == words(&failure.why) => {
                        self.steps = shorter.steps;
                        self.steps.truncate(same.steps.len() - 1);
                        failure = same;
                    }
                    _ => at += chunk,
                }
            }
            chunk /= 2;
        }
        failure
    }
}

/// Checks the number of established and pending connections. `is_last`: also that each has its entries, and that no other is left.
fn check_table(model: &Model, rig: &Rig, is_last: bool) -> Result<(), String> {
    let ((expected, entries), counted) = (model.assured(), rig.established());
    if model.is_unsure {
        Ok(())
    } else if counted != expected {
        Err(format!("{counted} connections are counted, not {expected}"))
    } else if is_last && rig.assured() != entries {
        Err(format!("{expected} connections have {} entries", rig.assured()))
    } else {
        Ok(())
    }
}

/// Checks that valid input checksums are still valid in the output.
fn check_checksums(frame: &[u8], output: &Output) -> Result<(), String> {
    match output {
        Output::Remote(out) | Output::Local(out)
            if checksums::are_valid(frame) && !checksums::are_valid(out) =>
        {
            Err("a valid checksum was corrupted".to_owned())
        }
        Output::Dropped | Output::Passed | Output::Remote(_) | Output::Local(_) => Ok(()),
    }
}
