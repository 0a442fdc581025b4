//! Runs a case and compares the outcome with the expected one.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use overlay_common::DropReason;
use overlay_lab::scaled;

use crate::{
    case::{Case, Golden},
    fixture::VNI,
    rig::{Event, Outcome, Rig, Side},
};

/// Timeout for a frame's outcome. It is usually complete when the send call returns.
const TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// The expected and actual outcome of a failed case.
pub(crate) struct Failure {
    pub(crate) expected: String,
    pub(crate) got: String,
}

/// The result of a case.
pub(crate) enum CaseResult {
    /// The outcome was as expected. `by_xdp` is set if XDP decapsulated the frame.
    Passed {
        by_xdp: bool,
    },
    Failed(Failure),
}

/// Runs a case. Any frame or counter that arrives late fails the next case.
pub(crate) fn run(rig: &mut Rig, side: Side, case: &Case) -> Result<CaseResult> {
    rig.set_mode(case.mode)?;
    let golden = case.with_xdp.as_ref().filter(|_| side.decapsulates_in_xdp()).unwrap_or(&case.golden);
    let expected = expected(golden);
    let (start, limit) = (Instant::now(), scaled(TIMEOUT));
    rig.send(case)?;
    let mut got = Outcome::default();
    loop {
        rig.poll(&mut got)?;
        let by_xdp = got.take_xdp();
        if got == expected {
            rig.set_baseline();
            return Ok(CaseResult::Passed { by_xdp });
        }
        if start.elapsed() > limit {
            break;
        }
        thread::sleep(POLL_INTERVAL);
    }
    rig.set_baseline();
    let mut words = describe(&got);
    if let (Some(expected_bytes), Some(actual_bytes)) = (expected.bytes(), got.bytes())
        && let Some(at) = first_difference(expected_bytes, actual_bytes)
    {
        words = format!("{words}, first difference at byte {at}");
    }
    Ok(CaseResult::Failed(Failure { expected: describe(&expected), got: words }))
}

/// Whether no frame arrives and no counter changes after the last case.
pub(crate) fn is_quiet(rig: &mut Rig) -> Result<bool> {
    let mut got = Outcome::default();
    thread::sleep(POLL_INTERVAL);
    rig.poll(&mut got)?;
    Ok(got == Outcome::default())
}

/// The observable outcome that a case expects.
fn expected(golden: &Golden) -> Outcome {
    let count = |name| (Event::Count(name), 1);
    match golden {
        Golden::Delivered(bytes) => Outcome {
            delivered: vec![bytes.clone()],
            counted: vec![count("from_underlay")],
            ..Outcome::default()
        },
        Golden::Anchored { outer, inner } => Outcome {
            delivered: vec![inner.clone()],
            passed: vec![outer.clone()],
            counted: vec![count("from_underlay"), count("to_anchor")],
            ..Outcome::default()
        },
        Golden::Sent(bytes) => {
            let counted = vec![count("to_underlay")];
            Outcome { sent: vec![bytes.clone()], counted, ..Outcome::default() }
        }
        Golden::Refused(bytes) => Outcome {
            delivered: vec![bytes.clone()],
            counted: vec![count("refused"), (Event::Drop(VNI, DropReason::NoBackend.name()), 1)],
            ..Outcome::default()
        },
        Golden::Passed(bytes) => Outcome { passed: vec![bytes.clone()], ..Outcome::default() },
        Golden::Dropped(vni, reason) => {
            Outcome { counted: vec![(Event::Drop(*vni, reason.name()), 1)], ..Outcome::default() }
        }
    }
}

impl Outcome {
    /// The bytes that came out.
    fn bytes(&self) -> Option<&Vec<u8>> {
        self.delivered.first().or(self.passed.first()).or(self.sent.first())
    }
}

fn first_difference(expected_bytes: &[u8], actual_bytes: &[u8]) -> Option<usize> {
    if expected_bytes == actual_bytes {
        return None;
    }
    let at = expected_bytes.iter().zip(actual_bytes).position(|(a, b)| a != b);
    Some(at.unwrap_or_else(|| expected_bytes.len().min(actual_bytes.len())))
}

/// Describes an outcome for the report.
fn describe(outcome: &Outcome) -> String {
    let lengths = |what: &str, frames: &[Vec<u8>]| {
        frames.iter().map(|frame| format!("{what} {} B", frame.len())).collect::<Vec<_>>()
    };
    let mut words = lengths("delivered", &outcome.delivered);
    words.extend(lengths("passed", &outcome.passed));
    words.extend(lengths("sent", &outcome.sent));
    words.extend(outcome.counted.iter().map(|(event, count)| {
        let name = match event {
            Event::Count(name) => (*name).to_owned(),
            Event::Drop(vni, name) => format!("{name}@{vni}"),
        };
        if *count == 1 { name } else { format!("{count} x {name}") }
    }));
    if words.is_empty() { "nothing".to_owned() } else { words.join(", ") }
}
