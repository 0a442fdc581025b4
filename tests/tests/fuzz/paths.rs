//! The fast path against the slow path: the same frames go through two copies of the programs, of which one has the
//! fast path turned off. Verdict, bytes, mark, counters and connections must be the same.
//!
//! A scenario writes a `network` to the maps of both, and sends a few dozen frames of `traffic` through the `pair`.

mod context;
mod network;
mod pair;
mod traffic;

use std::{fmt::Write as _, fs, time::Instant};

use anyhow::{Context as _, Result};
use overlay_lab::{Random, aligned, interrupt};

use self::{
    network::Network,
    pair::Pair,
    traffic::{Entry, Frame, Traffic},
};
use crate::{
    Results,
    cases::{findings, hex},
    grammar::Grammar,
    run::MAX_SCENARIO,
};

/// Frames per scenario.
const FRAMES: usize = 48;
/// Scenarios in a normal and in a full run.
const SCENARIOS: u64 = 400;
const FULL_SCENARIOS: u64 = 20_000;
/// The percentage of each entry's frames that must take the fast path.
const MIN_FAST: u64 = 10;

/// For each `Entry`: its frames, and those that took the fast path.
type Shares = [(u64, u64); Entry::ALL.len()];

/// A scenario in which the two paths differ.
struct Difference {
    number: u64,
    why: String,
    network: Network,
    /// The frames up to the difference.
    frames: Vec<Frame>,
}

/// Compares the paths and prints the results.
pub(crate) fn run(grammar: &Grammar, seed: u64, results: &mut Results) -> Result<()> {
    let start = Instant::now();
    let mut pair = Pair::new();
    let mut shares = Shares::default();
    let count = if overlay_lab::full() { FULL_SCENARIOS } else { SCENARIOS };
    let found = search(&mut pair, grammar, (seed, count), Network::random, &mut shares)?;
    println!("paths: frames sent through the fast and the slow path");
    let mut rows = vec![["entry", "frames", "took the fast path"].map(str::to_owned).to_vec()];
    for ((_, name), (frames, fast)) in Entry::ALL.iter().zip(shares) {
        rows.push(vec![(*name).to_owned(), frames.to_string(), fast.to_string()]);
    }
    for line in aligned(&rows) {
        println!("{line}");
    }
    if let Some(found) = &found {
        report(seed, found)?;
    }
    results.record("paths: the fast path and the slow path agree", found.is_none());
    let is_fair = |&(frames, fast): &(u64, u64)| fast < frames && fast * 100 >= frames * MIN_FAST;
    results.record("paths: frames take both paths at every entry", shares.iter().all(is_fair));
    let caught = search(&mut pair, grammar, (seed, SCENARIOS), Network::faulty, &mut Shares::default())?;
    if let Some(Difference { number, why, .. }) = &caught {
        println!("a missing flag that only the fast path reads was caught in scenario {number}: {why}");
    }
    results.record("paths: catches a missing flag that only the fast path reads", caught.is_some());
    println!("paths took {:.1} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// Runs `count` scenarios, up to the first difference.
fn search(
    pair: &mut Pair,
    grammar: &Grammar,
    (seed, count): (u64, u64),
    network: fn(&mut Random) -> Network,
    shares: &mut Shares,
) -> Result<Option<Difference>> {
    for number in 0..count {
        interrupt::check()?;
        let mut random = Random::new(seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let network = network(&mut random);
        let mut frames = Vec::new();
        pair.reset(network);
        let start = Instant::now();
        let mut traffic = Traffic::new(grammar, network, random);
        let compared = (0..FRAMES).try_for_each(|_| {
            let frame = traffic.frame();
            frames.push(frame.clone());
            let (output, is_fast) = pair.run(&frame)?;
            let share = &mut shares[frame.entry as usize];
            *share = (share.0 + 1, share.1 + u64::from(is_fast));
            traffic.learn(&frame, &output);
            Ok(())
        });
        if let Err(why) = compared.and(pair.finish())
            && start.elapsed() <= MAX_SCENARIO
        {
            return Ok(Some(Difference { number, why, network, frames }));
        }
    }
    Ok(None)
}

/// Prints a difference, and writes the frames that led to it.
fn report(seed: u64, found: &Difference) -> Result<()> {
    let dir = findings();
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let path = dir.join(format!("{seed}-paths-{}.txt", found.number));
    let mut text = format!("# {}\n# {:?}\n", found.why, found.network);
    for frame in &found.frames {
        let _ =
            writeln!(text, "# {:?}, {:x?}: {}\n{}", frame.entry, frame.meta, frame.origin, hex(&frame.bytes));
    }
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    println!("difference  {}\n  {}", found.why, path.display());
    Ok(())
}
