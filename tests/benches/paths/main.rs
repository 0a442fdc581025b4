//! `cargo xtask bench`: compares `overlay` with other datapaths between two hosts.
//!
//! All modes stay up for the whole run, with their traffic generators idle (`overlay_lab::traffic`). A round measures
//! every figure once or several times. The modes' windows run back to back in rotating order, so that system noise
//! affects all modes equally. Two modes are compared by the median ratio of their paired windows. Each window is
//! checked against the packet counters of its path, and repeated if other processes used the CPUs.

mod applications;
mod comparisons;
mod count;
mod facts;
mod figures;
mod generator;
mod lab;
mod modes;
mod noise;
mod options;
mod report;
mod rounds;
mod veth;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser as _;
use overlay_lab::{
    interrupt,
    traffic::{self, Awake},
};

use self::{facts::Facts, lab::Lab, options::Options, rounds::Rounds};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match args.split_first() {
        // This binary is also its own traffic generator.
        Some((word, rest)) if word == traffic::SUBCOMMAND => traffic::main(rest),
        _ => bench(&Options::parse()),
    };
    interrupt::exit_code(result)
}

fn bench(options: &Options) -> Result<()> {
    if !options.count.is_empty() {
        return count::run(&options.count, options);
    }
    if options.applications {
        return applications::run(options);
    }
    let rounds = Rounds::new(options)?;
    let mut lab = Lab::start(&options.modes()?, options.load)?;
    let awake = if options.sleep { None } else { Awake::hold() };
    let facts = Facts::read(options, &lab, awake.is_some());
    println!("{}", facts.text());
    let samples = rounds.run(&mut lab)?;
    // Tear down first, so that a failure to write the report leaves nothing behind.
    drop(lab);
    report::write(options, &facts, &samples)
}
