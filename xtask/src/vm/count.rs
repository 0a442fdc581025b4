//! `cargo xtask bench count`: instructions per operation between two hosts, for overlay and its alternatives.
//!
//! The benchmark runs in a QEMU VM whose clock advances with every instruction, in the kernel and in user space. The
//! figures are therefore the same on every host, whatever its load. They ignore caches and memory latency: they measure
//! work, not time.

mod guest;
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
    kernel::{Kernel, NEWEST, SERIES},
    machine::{self, Clock, Machine},
    taps::Taps,
};
use crate::{
    build, interrupt,
    setup::{self, Group},
    test::Count,
    ui::{self, Progress},
};

/// The default modes, in the order of the table.
const MODES: [&str; 17] = [
    "hosts",
    "routed",
    "redirect",
    "headers",
    "bridge",
    "cilium",
    "docker",
    "ours",
    "direct",
    "netkit",
    "service",
    "joined",
    "docker0",
    "egress",
    "wireguard",
    "esp",
    "secret",
];
/// The default modes with NICs.
const NIC_MODES: [&str; 8] = ["hosts", "routed", "redirect", "headers", "bridge", "docker", "ours", "direct"];
/// The modes that count one node alone. They need NICs, and have workloads of their own.
const FORWARDING: [&str; 5] = ["nodeport", "nodeport-tc", "nodeport-xdp", "kube-proxy", "kube-proxy-nft"];
/// The modes that have a budget.
pub(crate) const BUDGETED: [&str; 3] = ["ours", "netkit", "nftables"];
/// The workloads of the project's own client and server.
const OWN: [&str; 4] = ["rr", "udp-rr", "crr", "stream"];
/// The default workloads with NICs.
const NIC_WORKLOADS: [&str; 3] = ["iperf3", "rr", "pktgen"];
/// The modes that need the Docker engine.
const DOCKER_MODES: [&str; 4] = ["docker", "swarm", "mesh", "publish"];

/// Count the instructions per operation between two hosts, both ends together, for overlay and its alternatives.
#[derive(Debug, clap::Parser)]
#[command(
    bin_name = "cargo xtask bench count",
    after_help = "Example:\n  cargo xtask bench count --kernel 7 --modes hosts,ours,netkit --load rr --profile\n  cargo xtask bench count --nic virtio --kernel 6.12 --modes hosts,ours --load iperf3"
)]
struct Options {
    /// Run on this Debian kernel only.
    #[arg(long, value_name = "SERIES", value_parser = SERIES)]
    kernel: Option<String>,
    /// Only these modes, separated by commas: those of `cargo xtask bench`, and nftables for the cost of our tables. With NICs also nodeport, nodeport-tc,
    /// nodeport-xdp, kube-proxy and kube-proxy-nft, which count a packet on one Kubernetes node alone.
    #[arg(long, value_delimiter = ',')]
    modes: Vec<String>,
    /// The device between the hosts.
    #[arg(long, value_enum, default_value_t = Nic::Veth)]
    nic: Nic,
    /// The workloads, separated by commas; `own` is the first four, and the mode `port` needs one of the last two [default: own, or with NICs iperf3,rr,pktgen].
    #[arg(long, value_delimiter = ',', value_parser = ["rr", "udp-rr", "crr", "stream", "own", "iperf3", "pktgen", "inline", "mixed"])]
    load: Vec<String>,
    /// Count with this `overlay` binary, such as an earlier version's. Not for the modes with Docker or Kubernetes.
    #[arg(long, value_name = "FILE", conflicts_with = "accept")]
    agent: Option<PathBuf>,
    /// Also show the instructions of each workload by symbol.
    #[arg(long)]
    profile: bool,
    /// Write all figures to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write overlay's counts to tests/budget.toml.
    #[arg(long, conflicts_with_all = ["nic", "load"])]
    accept: bool,
}

/// The device between the hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Nic {
    /// A veth pair, which carries every GSO packet whole.
    Veth,
    /// virtio-net, which segments TCP but not VXLAN.
    Virtio,
    /// virtio-net that also segments UDP tunnel packets. Needs taps with that offload, and runs the newest kernel only.
    VirtioTunnel,
}

impl Options {
    fn modes(&self) -> Vec<&str> {
        match self.nic {
            _ if !self.modes.is_empty() => self.modes.iter().map(String::as_str).collect(),
            Nic::Veth => MODES.to_vec(),
            Nic::Virtio | Nic::VirtioTunnel => NIC_MODES.to_vec(),
        }
    }

    fn workloads(&self) -> Vec<&str> {
        match self.nic {
            _ if !self.load.is_empty() => self
                .load
                .iter()
                .flat_map(|name| if name == "own" { OWN.to_vec() } else { vec![name.as_str()] })
                .collect(),
            Nic::Veth => OWN.to_vec(),
            Nic::Virtio | Nic::VirtioTunnel => NIC_WORKLOADS.to_vec(),
        }
    }

    fn kernels(&self) -> Result<Vec<&'static str>> {
        let only = self.kernel.as_deref().or((self.nic == Nic::VirtioTunnel).then_some(NEWEST));
        if self.nic == Nic::VirtioTunnel && only != Some(NEWEST) {
            bail!("that kernel has no UDP tunnel offload for virtio-net; use --kernel {NEWEST}");
        }
        Ok(SERIES.into_iter().filter(|series| only.is_none_or(|only| only == *series)).collect())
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
    let (modes, kernels) = (options.modes(), options.kernels()?);
    if let (Nic::Veth, Some(mode)) = (options.nic, modes.iter().find(|mode| FORWARDING.contains(mode))) {
        bail!("mode {mode} needs NICs; add --nic virtio");
    }
    let mut groups = vec![Group::Build, Group::Lab, Group::Vm];
    groups.extend(modes.iter().any(|mode| DOCKER_MODES.contains(mode)).then_some(Group::Docker));
    groups.extend((options.profile || options.workloads().contains(&"iperf3")).then_some(Group::Count));
    setup::ensure(&groups)?;
    build::overlay(false)?;
    let [program] = build::bench_programs(["paths"])?;
    // Ctrl-C ends QEMU, and this process then removes the taps.
    interrupt::catch()?;
    let counted = count_on_kernels(&kernels, &modes, &program, &options);
    interrupt::check()?;
    let counted = counted?;
    for (series, counts) in &counted {
        report::print(series, counts);
    }
    if let Some(path) = &options.json {
        fs::write(path, report::json(&counted, arguments, options.nic).to_string())
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    if options.accept {
        Costs::read()?.accept(costs(&counted))?;
        println!("updated {}", budget::file().display());
    }
    Ok(())
}

/// Compares the counts of some modes on the newest kernel with the budget.
pub(crate) fn check_budget(modes: &[&str], total: &mut Count) -> Result<()> {
    if std::env::consts::ARCH != "x86_64" {
        total.skip("count", "the VMs need an x86-64 host");
        return Ok(());
    }
    let options = Options::try_parse_from(["count"]).context("cannot parse the default options")?;
    let [program] = build::bench_programs(["paths"])?;
    let counted = count_on_kernels(&[NEWEST], modes, &program, &options)?;
    let mut budgets = Costs::read()?;
    let is_left_out = |mode: &str| BUDGETED.contains(&mode) && !modes.contains(&mode);
    for operations in budgets.operations.values_mut() {
        operations.retain(|name, _| !name.split(' ').next().is_some_and(is_left_out));
    }
    let lines = budgets.compare(&costs(&counted));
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
    let (image, disk) = guest::make(&kernel, &modes, program, options)?;
    let has_nics = options.nic != Nic::Veth;
    let taps = has_nics.then(|| Taps::new(&kernel, options.nic == Nic::VirtioTunnel)).transpose()?;
    let machine = Machine { image: &image, disk: disk.as_deref(), clock: Some(Clock::Counts) };
    let mut output = Vec::new();
    let failures = machine::run(
        taps.as_ref().map_or_else(|| Ok(machine::with_hub()), Taps::qemu)?,
        &kernel,
        machine,
        |line| {
            if line.starts_with("count: ") {
                println!("{series}  {line}");
            }
            if !counts.read(line) {
                output.push(line.to_owned());
            }
        },
    )?;
    let succeeded = output.iter().any(|line| line.starts_with("vm: ") && line.ends_with(" ended with 0"));
    if !failures.is_empty() || !succeeded || !counts.is_complete(&modes) {
        report::print(series, &counts);
        let tail = output[output.len().saturating_sub(20)..].join("\n");
        bail!(
            "{}\n{tail}",
            ui::bad(&[vec!["some counts are missing".to_owned()], failures].concat().join("; "))
        );
    }
    Ok(counts)
}
