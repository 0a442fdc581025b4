//! Simulates months in the life of a cluster with the whole engine: chitchat, liveness, the state files and the keys.
//!
//! `net` is the underlay, and `world` has the hosts and what an operator does to them. `history` derives such actions from a
//! seed, and `oracle` judges the result by the commands that were accepted. The other modules are fixed histories.

mod addresses;
mod edits;
mod history;
mod limits;
mod members;
mod merges;
mod net;
mod objects;
mod oracle;
mod sizes;
mod world;

use std::{env, ops::Range, thread};

use self::world::Undone;

fn is_full() -> bool {
    env::var_os("OVERLAY_TEST_FULL").is_some()
}

/// The violation in the history of a seed.
fn run(seed: u64, undone: Option<Undone>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime
        .expect("a runtime")
        .block_on(history::run(seed, undone))
        .map_err(|error| format!("seed {seed}: {error}"))
}

/// `OVERLAY_TEST_SEEDS=FIRST..END` repeats or resumes a run.
fn seeds() -> Range<u64> {
    let default = if is_full() { "0..1000" } else { "0..4" };
    let text = env::var("OVERLAY_TEST_SEEDS").unwrap_or_else(|_| default.to_owned());
    let (first, end) = text.split_once("..").expect("FIRST..END");
    first.parse().expect("a number")..end.parse().expect("a number")
}

#[test]
fn no_history_violates_a_guarantee() {
    let half = |first| {
        let violations = seeds().skip(first).step_by(2).filter_map(|seed| run(seed, None).err());
        violations.inspect(|violation| println!("{violation}")).count()
    };
    let other = thread::spawn(move || half(1));
    let violations = half(0) + other.join().expect("no history panics");
    println!("{} histories, {violations} violations", seeds().count());
    assert_eq!(violations, 0);
}

#[test]
fn each_undone_mechanism_violates_a_guarantee() {
    for undone in [Undone::Relays, Undone::KeyOrder, Undone::Ids, Undone::Clock]
        .into_iter()
        .take(if is_full() { 4 } else { 2 })
    {
        let violation = (0..200).find_map(|seed| run(seed, Some(undone)).err()).expect("a violation");
        println!("{undone:?}: {}", violation.lines().next().unwrap_or_default());
    }
}
