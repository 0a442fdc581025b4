//! The main loop: one pair of hosts per CPU, alternating between TC and XDP, until the time or frame limit is reached.

use std::{
    io::{IsTerminal as _, Write as _, stdout},
    sync::{
        Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};
use overlay_lab::{Family, interrupt};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::{
    check::{Checker, Mismatch, Stats},
    grammar::Grammar,
    lane::{Fault, Lane, Side},
    mutate,
    options::RunLimit,
};

/// Frames per batch from the underlay and from the container.
const BATCH: u64 = 2048;
const OUTBOUND: u64 = 128;
/// A timed run continues until this many frames, so that coverage does not depend on the load of the machine.
const MIN_FRAMES: u64 = 500_000;
/// A sequence of frames ends when it has taken this long, which only a stalled machine does. Until then the programs'
/// clock, which counts whole seconds, has advanced by at most one, and nothing has expired.
pub(crate) const MAX_SCENARIO: Duration = Duration::from_millis(900);
/// Maximum number of host pairs. Each has five namespaces.
const MAX_LANES: usize = 8;
/// A run stops early after this many mismatches.
const MAX_MISMATCHES: usize = 10;
/// Progress interval on a terminal and in a log.
const TERMINAL_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(15);

/// The result of a run.
pub(crate) struct Outcome {
    /// Statistics per family.
    pub(crate) stats: [Stats; 2],
    /// Frames that XDP decapsulated.
    pub(crate) by_xdp: u64,
    pub(crate) found: Vec<Numbered>,
    pub(crate) took: Duration,
    /// The first pair of hosts, kept for shrinking.
    pub(crate) checker: Checker,
}

/// A mismatch and the index of its frame.
pub(crate) struct Numbered {
    pub(crate) found: Mismatch,
    pub(crate) index: u64,
    /// Whether the frame came from the container.
    pub(crate) outbound: bool,
    pub(crate) family: Family,
}

/// What the threads share.
struct Shared<'a> {
    grammar: &'a Grammar,
    seed: u64,
    batches: AtomicU64,
    frames: AtomicU64,
    stop: AtomicBool,
    found: Mutex<Vec<Numbered>>,
}

/// Fuzzes with this seed on host pairs that use these sides.
pub(crate) fn run(grammar: &Grammar, seed: u64, end: RunLimit, sides: &[Side]) -> Result<Outcome> {
    let cpus = cpus()?;
    let lanes = cpus.len().max(sides.len());
    let checkers: Vec<Checker> = (0..lanes)
        // Alternate between the sides.
        .map(|number| Ok(Checker::new(Lane::new(number, sides[number % sides.len()], Fault::None)?)))
        .collect::<Result<_>>()?;
    let shared = Shared {
        grammar,
        seed,
        batches: AtomicU64::new(0),
        frames: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        found: Mutex::new(Vec::new()),
    };
    let start = Instant::now();
    let checkers = thread::scope(|scope| -> Result<Vec<(Checker, [Stats; 2])>> {
        let lanes: Vec<_> = checkers
            .into_iter()
            .zip(cpus.iter().cycle())
            .map(|(checker, cpu)| {
                let shared = &shared;
                scope.spawn(move || {
                    let result = lane(checker, *cpu, shared);
                    // An error in one lane stops all of them.
                    shared.stop.fetch_or(result.is_err(), Ordering::Relaxed);
                    result
                })
            })
            .collect();
        watch(&shared, start, end);
        lanes.into_iter().map(|lane| lane.join().map_err(|_| anyhow!("a thread panicked"))?).collect()
    })?;
    let took = start.elapsed();
    interrupt::check()?;
    let mut stats = Family::ALL.map(|_| Stats::new());
    for (_, lane) in &checkers {
        stats.iter_mut().zip(lane).for_each(|(sum, more)| sum.add(more));
    }
    let checkers: Vec<Checker> = checkers.into_iter().map(|(checker, _)| checker).collect();
    let by_xdp = checkers.iter().map(Checker::by_xdp).sum::<Result<u64>>()?;
    let checker = checkers.into_iter().next().context("no CPU")?;
    let found = shared.found.into_inner().unwrap_or_else(PoisonError::into_inner);
    Ok(Outcome { stats, by_xdp, found, took, checker })
}

/// Drives one pair of hosts on one CPU and returns the statistics per family.
fn lane(mut checker: Checker, cpu: usize, shared: &Shared<'_>) -> Result<(Checker, [Stats; 2])> {
    let mut stats = Family::ALL.map(|_| Stats::new());
    pin_to_cpu(cpu)?;
    while !shared.stop.load(Ordering::Relaxed) {
        let batch = shared.batches.fetch_add(1, Ordering::Relaxed);
        // Alternate between the families.
        let family = Family::ALL[(batch % 2) as usize];
        let inbound = |index| mutate::packet(shared.grammar, family, shared.seed, index);
        let outbound = |index| mutate::outbound(shared.grammar, family, shared.seed, index);
        let range = batch * BATCH..(batch + 1) * BATCH;
        let found = checker.batch(range.clone().map(inbound).collect())?;
        report(shared, found, (range, family), false, inbound);
        let range = batch * OUTBOUND..(batch + 1) * OUTBOUND;
        let found = checker.outbound(range.clone().map(outbound).collect())?;
        report(shared, found, (range, family), true, |index| outbound(index).frame);
        shared.frames.fetch_add(BATCH + OUTBOUND, Ordering::Relaxed);
        stats[family as usize].add(&std::mem::replace(&mut checker.stats, Stats::new()));
    }
    Ok((checker, stats))
}

/// Records the mismatches of a batch with their frame indexes.
fn report(
    shared: &Shared<'_>,
    found: Vec<Mismatch>,
    (range, family): (std::ops::Range<u64>, Family),
    outbound: bool,
    frame: impl Fn(u64) -> Vec<u8>,
) {
    if found.is_empty() {
        return;
    }
    let mut all = shared.found.lock().unwrap_or_else(PoisonError::into_inner);
    for found in found {
        let index = range.clone().find(|index| frame(*index) == found.frame).unwrap_or(range.start);
        all.push(Numbered { found, index, outbound, family });
    }
    shared.stop.fetch_or(all.len() >= MAX_MISMATCHES, Ordering::Relaxed);
}

/// Prints progress until the run ends.
fn watch(shared: &Shared<'_>, start: Instant, end: RunLimit) {
    let terminal = stdout().is_terminal();
    let mut last_report = start;
    while !shared.stop.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(100));
        let frames = shared.frames.load(Ordering::Relaxed);
        let over = match end {
            RunLimit::After(time) => start.elapsed() >= time && frames >= MIN_FRAMES,
            RunLimit::Frames(count) => frames >= count,
        };
        shared.stop.fetch_or(over || interrupt::is_interrupted(), Ordering::Relaxed);
        if last_report.elapsed() >= if terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL } {
            last_report = Instant::now();
            let time = start.elapsed().as_secs_f64();
            let rate = frames as f64 / time;
            let line = format!("frames  {time:>4.0} s  {frames:>9}  {rate:>7.0}/s");
            if terminal {
                print!("\r{line}");
                // A failed flush only loses a progress line.
                let _ = stdout().flush();
            } else {
                println!("{line}");
            }
        }
    }
    if terminal {
        // Clear the progress line.
        print!("\r\x1b[K");
    }
}

/// Pins this thread to one CPU.
pub(crate) fn pin_to_cpu(cpu: usize) -> Result<()> {
    let mut one = CpuSet::new();
    one.set(cpu);
    Ok(sched_setaffinity(None, &one)?)
}

/// The CPUs that the lanes run on, from those that the process was allowed at start.
pub(crate) fn cpus() -> Result<Vec<usize>> {
    // Cached, because pinning the main thread narrows its affinity.
    static CPUS: OnceLock<Vec<usize>> = OnceLock::new();
    let allowed = sched_getaffinity(None)?;
    Ok(CPUS
        .get_or_init(|| (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)).take(MAX_LANES).collect())
        .clone())
}

/// How an injected fault was detected.
pub(crate) struct Caught {
    pub(crate) found: Mismatch,
    pub(crate) frames: u64,
    pub(crate) took: Duration,
}

/// Fuzzes hosts with an injected fault. Returns `None` if it is not detected within `max_frames`.
pub(crate) fn self_test(
    grammar: &Grammar,
    seed: u64,
    fault: Fault,
    max_frames: u64,
) -> Result<Option<Caught>> {
    /// Small, so that the reported frame count is accurate.
    const SMALL_BATCH: u64 = 16;
    let mut checker = Checker::new(Lane::new(0, Side::Tc, fault)?);
    let start = Instant::now();
    let mut frames = 0;
    while frames < max_frames {
        interrupt::check()?;
        let family = Family::ALL[(frames / SMALL_BATCH % 2) as usize];
        let batch = (frames..frames + SMALL_BATCH)
            .map(|index| mutate::packet(grammar, family, seed, index))
            .collect();
        let mut found = checker.batch(batch)?;
        frames += SMALL_BATCH;
        if let Some(found) = found.pop() {
            return Ok(Some(Caught { found, frames, took: start.elapsed() }));
        }
    }
    Ok(None)
}
