//! `cargo xtask bench count`: instructions per operation between two hosts, for overlay and its alternatives.
//!
//! The benchmark runs in a QEMU VM whose clock advances with every instruction, in the kernel and in user space. The
//! figures are therefore the same on every host, whatever its load. They ignore caches and memory latency: they measure
//! work, not time.

mod report;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, Result, bail};
use clap::Parser as _;
use overlay_lab::budget::{self, Costs, Verdict};

use self::report::Counts;
use super::{
    engines, image,
    kernel::{Kernel, NEWEST, SERIES},
    machine::{self, Clock, Machine},
};
use crate::{
    build, project,
    setup::{self, Group},
    test::Count,
    ui::{self, Progress},
};

/// The default modes, in the order of the table.
const MODES: [&str; 16] = [
    "hosts",
    "routed",
    "redirect",
    "headers",
    "bridge",
    "cilium",
    "docker",
    "ours",
    "netkit",
    "service",
    "joined",
    "docker0",
    "egress",
    "wireguard",
    "esp",
    "secret",
];
/// The modes that encrypt, and the kernel modules they need.
const ENCRYPTED: [&str; 3] = ["wireguard", "esp", "secret"];
const CIPHERS: [&str; 6] = ["wireguard", "esp4", "xfrm_user", "seqiv", "gcm", "aesni_intel"];
/// The module for AES-GCM tags with CLMUL. Newer kernels have it in their crypto library.
const GHASH: &str = "ghash_clmulni_intel";
/// The modes that use NAT, and the modules and programs they need.
const NAT_MODES: [(&str, &[&str], &[&str]); 2] = [
    ("egress", &["nft_chain_nat", "nft_ct", "nft_fib_inet", "nft_masq"], &[]),
    (
        "docker0",
        &["nft_chain_nat", "nft_compat", "xt_MASQUERADE", "xt_addrtype", "xt_conntrack"],
        &["iptables-restore"],
    ),
];
/// The modes that have a budget.
const BUDGETED: [&str; 2] = ["ours", "netkit"];
/// The modes that need the Docker engine.
const DOCKER_MODES: [&str; 2] = ["docker", "swarm"];

/// Count the instructions per operation between two hosts, both ends together, for overlay and its alternatives.
#[derive(Debug, clap::Parser)]
#[command(
    bin_name = "cargo xtask bench count",
    after_help = "Example:\n  cargo xtask bench count --kernel 7 --modes hosts,ours,netkit --profile"
)]
struct Options {
    /// Run on this Debian kernel only.
    #[arg(long, value_name = "SERIES", value_parser = SERIES)]
    kernel: Option<String>,
    /// Only these modes, separated by commas: those of `cargo xtask bench`, and netkit.
    #[arg(long, value_delimiter = ',')]
    modes: Vec<String>,
    /// The load generator.
    #[arg(long, value_enum, default_value_t = Load::Own)]
    load: Load,
    /// Count with this `overlay` binary, such as an earlier version's. Not for the modes with Docker.
    #[arg(long, value_name = "FILE", conflicts_with = "accept")]
    agent: Option<PathBuf>,
    /// Also show the instructions of a TCP round trip by symbol.
    #[arg(long)]
    profile: bool,
    /// Write all figures to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write overlay's counts to tests/budget.toml.
    #[arg(long)]
    accept: bool,
}

/// A load generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Load {
    /// The project's own client and server.
    Own,
    /// UDP from pktgen, the kernel's packet generator.
    Pktgen,
    /// A TCP stream from iperf3.
    Iperf3,
}

impl Load {
    /// Its name for the `paths` benchmark, and the modules and programs it needs.
    const fn needs(self) -> (&'static str, &'static [&'static str], &'static [&'static str]) {
        match self {
            Self::Own => ("socket", &[], &[]),
            Self::Pktgen => ("pktgen", &["pktgen"], &[]),
            Self::Iperf3 => ("iperf3", &[], &["iperf3"]),
        }
    }
}

/// Runs the benchmark with these command line arguments.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let name = "cargo xtask bench count".to_owned();
    let options = match Options::try_parse_from([name].iter().chain(arguments)) {
        Ok(options) => options,
        // Clap knows the exit code, which is 0 for `--help`.
        Err(error) => error.exit(),
    };
    let modes: Vec<&str> = if options.modes.is_empty() {
        MODES.to_vec()
    } else {
        options.modes.iter().map(String::as_str).collect()
    };
    let mut groups = vec![Group::Build, Group::Lab, Group::Vm];
    groups.extend(modes.iter().any(|mode| DOCKER_MODES.contains(mode)).then_some(Group::Docker));
    groups.extend((options.profile || options.load == Load::Iperf3).then_some(Group::Count));
    setup::ensure(&groups)?;
    build::overlay(false)?;
    let [program] = build::bench_programs(["paths"])?;
    let kernels: Vec<&'static str> = SERIES
        .into_iter()
        .filter(|series| options.kernel.as_deref().is_none_or(|only| only == *series))
        .collect();
    let counted = count_on_kernels(&kernels, &modes, &program, &options)?;
    for (series, counts) in &counted {
        report::print(series, counts);
    }
    if let Some(path) = &options.json {
        fs::write(path, report::json(&counted).to_string())
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    if options.accept {
        Costs::read()?.accept(costs(&counted))?;
        println!("updated {}", budget::file().display());
    }
    Ok(())
}

/// Compares overlay's counts on the newest kernel with the budget.
pub(crate) fn check_budget(total: &mut Count) -> Result<()> {
    if std::env::consts::ARCH != "x86_64" {
        total.skip("count", "the VMs need an x86-64 host");
        return Ok(());
    }
    let options = Options::try_parse_from(["count"]).context("cannot parse the default options")?;
    let [program] = build::bench_programs(["paths"])?;
    let counted = count_on_kernels(&[NEWEST], &BUDGETED, &program, &options)?;
    let lines = Costs::read()?.compare(&costs(&counted));
    for line in budget::table(&lines) {
        println!("{line}");
    }
    for line in lines {
        match line.verdict {
            Verdict::Within => total.passed += 1,
            Verdict::Skipped(reason) => total.skip(&line.what, &reason),
            Verdict::Over => total.fail(
                &line.what,
                &format!(
                    "{}, budget {}; optimise it, or run `cargo xtask bench count --accept`",
                    line.measured, line.budget
                ),
            ),
        }
    }
    Ok(())
}

/// The counts that have a budget.
fn costs(counted: &BTreeMap<&'static str, Counts>) -> Costs {
    let operations = counted.iter().map(|(series, counts)| {
        let ours = counts
            .figures
            .iter()
            .filter(|((mode, figure), _)| BUDGETED.contains(&mode.as_str()) && figure != report::IN_PROGRAMS);
        let named = ours.map(|((mode, figure), count)| (format!("{mode} {figure}"), *count)).collect();
        ((*series).to_owned(), named)
    });
    Costs { operations: operations.collect(), ..Costs::default() }
}

/// Counts on all kernels concurrently, each in its own VM.
fn count_on_kernels(
    kernels: &[&'static str],
    modes: &[&str],
    program: &Path,
    options: &Options,
) -> Result<BTreeMap<&'static str, Counts>> {
    let progress = Progress::start(format!("counting    on Linux {}", kernels.join(", ")));
    let counted = thread::scope(|scope| {
        let count = |series| scope.spawn(move || count_on(series, modes, program, options));
        let machines: Vec<_> = kernels.iter().map(|series| (*series, count(*series))).collect();
        let ended = machines.into_iter().map(|(series, machine)| {
            let Ok(counts) = machine.join() else { bail!("a VM thread panicked") };
            Ok((series, counts.with_context(|| format!("Linux {series}"))?))
        });
        ended.collect()
    });
    progress.finish();
    counted
}

/// Counts on one kernel.
fn count_on(series: &'static str, modes: &[&str], program: &Path, options: &Options) -> Result<Counts> {
    let kernel = Kernel::of(series)?.context("apt has no cloud-amd64 kernel of that series")?;
    let mut counts = Counts::of(&kernel.release);
    let modes: Vec<&str> = modes.iter().copied().filter(|mode| counts.supports(&kernel, mode)).collect();
    let (load, modules, programs) = options.load.needs();
    let profile = if options.profile { " --profile" } else { "" };
    let arguments = format!("--count --load {load} --modes {}{profile}", modes.join(","));
    let needs_docker = modes.iter().any(|mode| DOCKER_MODES.contains(mode));
    let (image, disk) = if needs_docker {
        let command = format!("'{}' {arguments}", program.display());
        let (image, disk) = engines::machine(&kernel, program, &command, modes.contains(&"swarm"))?;
        (image, Some(disk))
    } else {
        let overlay = options.agent.clone().unwrap_or_else(|| project::overlay(false));
        let files = [("overlay", overlay), ("paths", program.to_owned())];
        let encrypts = modes.iter().any(|mode| ENCRYPTED.contains(mode));
        let (ciphers, wg): (&[&str], &[&str]) = if encrypts { (&CIPHERS, &["wg"]) } else { (&[], &[]) };
        let ghash: &[&str] = if encrypts && kernel.has_module(GHASH)? { &[GHASH] } else { &[] };
        let mut modules = [modules, ciphers, ghash].concat();
        let mut programs = [programs, wg, if options.profile { &["perf"] } else { &[] }].concat();
        for (_, more, tools) in NAT_MODES.iter().filter(|(mode, ..)| modes.contains(mode)) {
            modules.extend(*more);
            programs.extend(*tools);
        }
        let script = format!("{}run paths {arguments}\n", if options.profile { PROFILING } else { "" });
        (image::make(&kernel, &files, &script, (&modules, &programs))?, None)
    };
    let machine = Machine { image: &image, disk: disk.as_deref(), clock: Some(Clock::Counts) };
    let mut output = Vec::new();
    let failures = machine::run(&kernel, machine, |line| {
        if !counts.read(line) {
            output.push(line.to_owned());
        }
    })?;
    if !failures.is_empty() || !counts.is_complete(&modes, options.profile) {
        let tail = output[output.len().saturating_sub(20)..].join("\n");
        bail!(
            "{}\n{tail}",
            ui::bad(&[vec!["some counts are missing".to_owned()], failures].concat().join("; "))
        );
    }
    Ok(counts)
}

/// Lets `perf` read kernel symbols and sample without throttling.
const PROFILING: &str = "echo 0 > /proc/sys/kernel/kptr_restrict\n\
                         echo -1 > /proc/sys/kernel/perf_event_paranoid\n\
                         echo 100 > /proc/sys/kernel/perf_cpu_time_max_percent\n";
