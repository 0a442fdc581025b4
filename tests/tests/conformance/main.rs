//! The `conformance` tier: Kubernetes' own sig-network e2e tests, on a cluster of three IPv4 nodes.
//!
//! Run by `cargo xtask test conformance`, as root. It has its own harness, because the tests are those of upstream's
//! `e2e.test`.

mod cluster;
mod control;
mod e2e;
mod images;
mod known;
mod load_balancer;
mod selection;

use std::{process::ExitCode, time::Instant};

use anyhow::{Error, Result, ensure};
use clap::Parser as _;
use overlay_lab::{full, interrupt, map_parallel};
use overlay_tests::kubernetes::Lab;

use self::{cluster::Network, known::Verdict, selection::Set};

/// `cargo xtask test --help` describes these.
#[derive(clap::Parser)]
struct Options {
    #[arg(long)]
    focus: Vec<String>,
    #[arg(long)]
    policy: bool,
    #[arg(long)]
    control: bool,
    #[arg(long, default_value_t = 6)]
    jobs: usize,
}

impl Options {
    fn set(&self) -> Set {
        if self.policy {
            Set::Policy
        } else if full() || !self.focus.is_empty() {
            Set::Network
        } else {
            Set::Conformance
        }
    }
}

fn main() -> ExitCode {
    interrupt::exit_code(run(&Options::parse()))
}

fn run(options: &Options) -> Result<()> {
    interrupt::catch()?;
    let network = if options.control { Network::Control } else { Network::Overlay };
    let tests = selection::select(&e2e::names()?, options.set(), &options.focus)?;
    println!("running {} tests", tests.len());
    let lab = cluster::up(network, options.policy)?;
    let (serial, parallel): (Vec<&str>, Vec<&str>) =
        tests.iter().map(String::as_str).partition(|name| selection::is_serial(name));
    let results = load_balancer::during(&lab, || {
        let run = |names: &[&str], jobs| map_parallel(names, jobs, |name| run_test(&lab, network, name));
        let mut results = run(&parallel, options.jobs);
        results.extend(run(&serial, 1));
        results
    })?;
    let verdicts: Vec<Verdict> = results.into_iter().collect::<Result<_>>()?;
    report(parallel.into_iter().chain(serial).zip(verdicts))
}

/// Runs a test and prints its verdict. Fails only if it is interrupted.
fn run_test(lab: &Lab, network: Network, name: &str) -> Result<Verdict> {
    interrupt::check()?;
    let start = Instant::now();
    let result = e2e::run(lab, name);
    interrupt::check()?;
    let verdict = known::judge(network, name, result);
    let word = match &verdict {
        Verdict::Passed => "ok".to_owned(),
        Verdict::KnownFailure(reason) => format!("ignored, known failure: {reason}"),
        Verdict::Failed(error) => format!("FAILED: {error:#}"),
    };
    println!("test {name} ... {word} ({} s)", start.elapsed().as_secs());
    Ok(verdict)
}

/// Prints the failures and the totals as Rust's test harness does.
fn report<'a>(verdicts: impl Iterator<Item = (&'a str, Verdict)>) -> Result<()> {
    let (mut passed, mut known, mut failures) = (0, 0, Vec::<(&str, Error)>::new());
    for (name, verdict) in verdicts {
        match verdict {
            Verdict::Passed => passed += 1,
            Verdict::KnownFailure(_) => known += 1,
            Verdict::Failed(error) => failures.push((name, error)),
        }
    }
    for (name, error) in &failures {
        println!("---- {name} stdout ----\nError: {error:#}");
    }
    let (word, failed) = (if failures.is_empty() { "ok" } else { "FAILED" }, failures.len());
    println!("test result: {word}. {passed} passed; {failed} failed; {known} ignored");
    ensure!(failed == 0, "{failed} of the e2e tests failed");
    Ok(())
}
