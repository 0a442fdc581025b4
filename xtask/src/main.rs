//! Development tasks: `cargo xtask COMMAND`. Each command first installs what it needs, and prints what it installs.

mod arch;
mod bench;
mod build;
mod check;
mod conda;
mod debian;
mod dist;
mod docker;
mod exports;
mod image;
mod package;
mod project;
mod run;
mod setup;
mod test;
mod tidy;
mod traffic;
mod ui;
mod vm;

use std::process::ExitCode;

use clap::Parser;
use overlay_lab::interrupt;

/// Development tasks of overlay: setup, build, lab, tests and checks.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
enum Command {
    /// Install the tools for building, checks and most test tiers.
    Setup,
    /// Build target/debug/overlay, or target/release/overlay.
    Build(build::Options),
    /// Start a lab of hosts and containers, and check connectivity, isolation and throughput.
    Run(run::Options),
    /// Run the quick tests, or one tier.
    Test(test::Options),
    /// Benchmark traffic between two hosts; `bench prog` times single programs, `bench scale` large tables.
    Bench(bench::Options),
    /// Build the Docker managed plugin.
    #[command(subcommand)]
    Docker(docker::Options),
    /// Build the image for Kubernetes: an OCI archive in target/image.
    Image(build::Options),
    /// Build the Debian package, in target/deb.
    Deb(build::Options),
    /// Build a release for amd64 and arm64 in target/dist, and push it to a registry.
    Dist(dist::Options),
    /// Check formatting, lints, docs, dependencies and project rules.
    Check(check::Options),
    /// Record the Rust items of a release for the tier compat.
    Exports(exports::Options),
    /// The part of `run` after the build.
    #[command(hide = true)]
    Lab(run::Options),
    /// Generate traffic between namespaces, for `run`.
    #[command(hide = true)]
    Traffic(traffic::Options),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Setup => setup::run(),
        Command::Build(options) => build::run(&options),
        Command::Run(options) => run::run(&options),
        Command::Test(options) => test::run(&options),
        Command::Bench(options) => bench::run(&options),
        Command::Docker(options) => docker::run(&options),
        Command::Image(options) => image::run(&options),
        Command::Deb(options) => package::deb::run(&options),
        Command::Dist(options) => dist::run(&options),
        Command::Check(options) => check::run(&options),
        Command::Exports(options) => exports::run(&options),
        Command::Lab(options) => run::run_lab(&options),
        Command::Traffic(options) => traffic::run(&options),
    };
    interrupt::exit_code(result)
}
