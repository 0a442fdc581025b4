//! Fuzzing of services: packets from containers to VIPs, and their replies.
//!
//! The kernel has no equivalent, so a pure `model` is the oracle: it predicts the output bytes and the rejections. The
//! programs run on single frames (`rig`). A `scenario` is a sequence of hundreds of frames that starts with an empty
//! connection table. The `traffic` depends on the seed and on the existing flows.

mod checksums;
mod connection;
pub(crate) mod draft;
mod fixture;
mod model;
pub(crate) mod packet;
mod received;
mod rejection;
mod rig;
mod scenario;
mod sent;
mod traffic;

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    path::PathBuf,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};
use overlay_lab::{aligned, interrupt};
use overlay_user::kernel::datapath::bpf::{BROKEN, OBJECT};

use self::{
    model::Kind,
    rig::Rig,
    scenario::{Failure, Scenario, Stats},
};
use crate::{
    Results,
    cases::{findings, hex},
    options::RunLimit,
    run::{cpus, pin_to_cpu},
};

/// A run stops early after this many failures.
const MAX_FAILURES: usize = 5;
/// A timed run continues until this many frames, so that coverage does not depend on the load of the machine.
const MIN_FRAMES: u64 = 100_000;

/// What the threads share.
struct Shared {
    seed: u64,
    scenarios: AtomicU64,
    frames: AtomicU64,
    stop: AtomicBool,
    found: Mutex<Vec<Failure>>,
}

/// Fuzzes services until the limit and prints the results.
pub(crate) fn run(seed: u64, end: RunLimit, self_test_frames: u64, results: &mut Results) -> Result<()> {
    let caught = self_test(seed, self_test_frames)?;
    if let Some((frames, why)) = &caught {
        println!("a translation without its checksum was caught after {frames} frames: {why}");
    }
    results.record("services: catches a translation without its checksum", caught.is_some());
    let shared = Shared {
        seed,
        scenarios: AtomicU64::new(0),
        frames: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        found: Mutex::new(Vec::new()),
    };
    // Load the programs first, so that verification does not count as fuzzing time.
    let rigs: Vec<(usize, Rig)> = cpus()?.into_iter().map(|cpu| (cpu, Rig::new(OBJECT))).collect();
    let start = Instant::now();
    let lane_stats = thread::scope(|scope| -> Result<Vec<(Stats, bool)>> {
        let shared = &shared;
        let lanes: Vec<_> =
            rigs.into_iter().map(|(cpu, rig)| scope.spawn(move || lane(cpu, rig, shared))).collect();
        while !shared.stop.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(50));
            let frames = shared.frames.load(Ordering::Relaxed);
            let over = match end {
                RunLimit::After(time) => start.elapsed() >= time && frames >= MIN_FRAMES,
                RunLimit::Frames(count) => frames >= count,
            };
            // Only a thread that has failed ends early.
            let over = over || lanes.iter().any(thread::ScopedJoinHandle::is_finished);
            shared.stop.fetch_or(over || interrupt::is_interrupted(), Ordering::Relaxed);
        }
        lanes.into_iter().map(|lane| lane.join().map_err(|_| anyhow!("a thread panicked"))?).collect()
    })?;
    let took = start.elapsed();
    interrupt::check()?;
    let mut stats = Stats::default();
    for (lane, _) in &lane_stats {
        stats.add(lane);
    }
    print_stats(&stats, took);
    let found = shared.found.into_inner().unwrap_or_else(PoisonError::into_inner);
    for failure in &found {
        println!("fault  {}\n  {}", failure.why, write(seed, failure)?.display());
    }
    results.record("services: every frame matches the model", found.is_empty());
    results.record(
        "services: every frame was counted once",
        lane_stats.iter().all(|(_, counters_match)| *counters_match),
    );
    let missed: Vec<&str> = (Kind::ALL.iter())
        .filter(|(kind, _)| *kind != Kind::Unchecked && !stats.kinds.contains_key(kind))
        .map(|(_, word)| *word)
        .collect();
    if !missed.is_empty() {
        println!("never hit: {}", missed.join("; "));
    }
    results.record("services: every kind of frame was hit", missed.is_empty());
    Ok(())
}

/// Runs scenarios on its own copy of the programs. Returns the statistics and whether the counters match them.
fn lane(cpu: usize, mut rig: Rig, shared: &Shared) -> Result<(Stats, bool)> {
    // The free lists of an LRU map are per CPU, so moving between CPUs would evict flows early.
    pin_to_cpu(cpu)?;
    let mut stats = Stats::default();
    while !shared.stop.load(Ordering::Relaxed) {
        let number = shared.scenarios.fetch_add(1, Ordering::Relaxed);
        let scenario = Scenario::full(shared.seed, number);
        let before = stats.frames;
        let failure = scenario.run(&mut rig, &mut stats);
        shared.frames.fetch_add(stats.frames - before, Ordering::Relaxed);
        if let Some(failure) = failure {
            // The frames sent while shrinking are counted too.
            let failure = scenario.shrink(&mut rig, &mut stats, failure);
            let mut found = shared.found.lock().unwrap_or_else(PoisonError::into_inner);
            found.push(failure);
            shared.stop.fetch_or(found.len() >= MAX_FAILURES, Ordering::Relaxed);
        }
    }
    let counters_match = stats.matches_counters(&rig);
    Ok((stats, counters_match))
}

/// Fuzzes a program with an injected fault. Returns the frame count and the failure, or `None` if it is not detected
/// within `max_frames`.
fn self_test(seed: u64, max_frames: u64) -> Result<Option<(u64, String)>> {
    let (mut rig, mut stats) = (Rig::new(BROKEN), Stats::default());
    for number in 0.. {
        interrupt::check()?;
        if let Some(failure) = Scenario::full(seed, number).run(&mut rig, &mut stats) {
            return Ok(Some((stats.frames, failure.why)));
        }
        if stats.frames >= max_frames {
            break;
        }
    }
    Ok(None)
}

/// Prints the statistics and the frame rate.
fn print_stats(stats: &Stats, took: Duration) {
    println!("services: container frames checked against the model");
    let kinds: BTreeMap<Kind, u64> = stats.kinds.clone();
    let row = |(kind, word): &(Kind, &str)| {
        vec![(*word).to_owned(), kinds.get(kind).copied().unwrap_or_default().to_string()]
    };
    let mut rows: Vec<Vec<String>> = Kind::ALL.iter().map(row).collect();
    rows.push(vec!["total".to_owned(), stats.frames.to_string()]);
    rows.push(vec!["steps left out".to_owned(), stats.skipped.to_string()]);
    let rate = stats.frames as f64 / took.as_secs_f64();
    rows.push(vec!["per second".to_owned(), format!("{rate:.0}")]);
    for line in aligned(&rows) {
        println!("{line}");
    }
}

/// Writes the steps that led to a failure.
fn write(seed: u64, failure: &Failure) -> Result<PathBuf> {
    let dir = findings();
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let path = dir.join(format!("{seed}-services-{}.txt", failure.scenario));
    let mut text = format!("# {}\n", failure.why);
    for (what, frame) in &failure.steps {
        let _ = writeln!(text, "# {what}\n{}", hex(frame));
    }
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}
