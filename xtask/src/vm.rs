//! `cargo xtask test vm`, `kernel` and `encryption`: runs tests on Debian's kernels, in VMs emulated by QEMU.
//!
//! Timings are meaningless under emulation; verdicts and counts are not.

pub(crate) mod arm64;
pub(crate) mod booted;
mod budget;
pub(crate) mod count;
mod disk;
mod engines;
mod image;
mod kernel;
mod machine;
mod silence;
mod taps;

use std::{collections::BTreeMap, path::PathBuf, process::Command, thread, time::Instant};

use anyhow::{Context as _, Result, bail};

pub(crate) use self::kernel::SERIES;

use self::{
    kernel::{Kernel, NEWEST},
    machine::{Clock, Machine},
};
use crate::{
    build::Tests,
    project,
    test::{Count, filters::Filters},
    ui,
};

/// The prog tests that CI runs on the oldest kernel. The first loads every program.
const ON_OLDEST: [&str; 2] = ["object::the_kernel_knows_the_programs_by_name", "object::the_probes_find"];
/// The netns modules that run in a VM.
const NETNS: [&str; 5] = ["restart::", "mtu::", "stream::", "nics::", "pairs::"];
/// The netns tests that `--full` adds.
const NETNS_FULL: [&str; 8] = [
    "clsact::",
    "connectivity::",
    "contract::",
    "kernels::",
    "lifecycle::",
    "gateway::routed_network_keeps",
    "host::host_and_local",
    "multicast::only_group_members",
];
/// The docker modules that need IPVS or WireGuard, which many hosts' kernels lack.
const DOCKER: [&str; 4] = ["encrypted::", "ipvs::", "publish::mesh::", "publish::stacks::the_proxy"];
/// The encryption modules that run on the newest kernel. The others run on 6.12 at the same time.
const ENCRYPTION_ON_NEWEST: [&str; 2] = ["churn::", "joined::"];
/// Kernel modules that the encryption tests need: WireGuard, NAT and SCTP.
const ENCRYPTION_MODULES: [&str; 6] = ["wireguard", "nft_chain_nat", "nft_ct", "nft_masq", "nft_nat", "sctp"];
/// The hosts tests that run in a VM, and their kernel modules.
const LAYERED: [&str; 1] = ["differential::bonds_and_vlans"];
const LAYERED_MODULES: [&str; 9] = [
    "bonding",
    "8021q",
    "dummy",
    "nft_chain_nat",
    "nft_ct",
    "nft_fib_inet",
    "nft_masq",
    "nft_nat",
    "nf_conntrack_netlink",
];
/// The variable that selects host setups by number.
const SETUPS: &str = "OVERLAY_TEST_SETUPS";
/// The variables that replace `DOCKER`: with cases of the differential test, or with other modules.
const CASES: &str = "OVERLAY_TEST_CASES";
const MODULES: &str = "OVERLAY_TEST_MODULES";
/// The cases that need IPVS.
const IPVS_CASES: &str = "ipvs_";
/// The tests that are not run, and why.
const NOT_RUN: &str = "not run: prog's 200 000 mutated packets (use --full), and the netns and peer tests that are slow \
                        under emulation or need tshark";

/// A tier's binary and the tests of it that run.
type Run = (&'static str, Filters);

/// What the tier `vm` runs on each kernel.
fn runs(full: bool) -> [Run; 3] {
    if full {
        let netns = Filters::only(&[&NETNS[..], &NETNS_FULL].concat());
        [("prog", Filters::default()), ("netns", netns), ("peer", Filters::only(&["cold::"]))]
    } else {
        let peer = Filters::only(&["cold::each_side"]);
        [("prog", Filters::skip(&["random::"])), ("netns", Filters::only(&NETNS)), ("peer", peer)]
    }
}

/// The result of one VM.
#[derive(Default)]
struct Outcome {
    release: String,
    count: Count,
    instructions: BTreeMap<String, u32>,
}

/// Runs the tier on `only` that kernel, or on all concurrently. `services` runs only the tests that need Docker.
/// `accept` writes the verifier counts to the budget file.
pub(crate) fn run(full: bool, accept: bool, services: bool, only: Option<&str>) -> Result<Count> {
    let mut total = Count::default();
    if services {
        let series = SERIES.into_iter().find(|series| only.is_none_or(|only| only == *series));
        let kernel = series.map(Kernel::of).transpose()?.flatten();
        let cases = std::env::var(CASES).ok().or_else(|| full.then(|| IPVS_CASES.to_owned()));
        return services_on(
            &kernel.context("apt has no cloud-amd64 kernel of that series")?,
            cases.as_deref(),
        );
    }
    let runs = runs(full);
    let tests = binaries(&runs, &mut total)?;
    let (mut machines, mut first) = (Vec::new(), None);
    for series in SERIES.into_iter().filter(|series| only.is_none_or(|only| only == *series)) {
        let Some(kernel) = Kernel::of(series)? else {
            total.skip(&format!("vm {series}"), "apt has no cloud-amd64 kernel of that series");
            continue;
        };
        let script = script(&runs, kernel.has_netkit());
        let image = image::make(&kernel, &tests, &script, (&[], &[]))?;
        println!("{series}  boots {}", kernel.release);
        first.get_or_insert_with(|| kernel.clone());
        // In real time, the verifier alone would exceed the tests' timeouts when the VMs share CPUs.
        let clock = Some(Clock::Fast);
        machines.push(thread::spawn(move || run_on(&kernel, Machine { image: &image, disk: None, clock })));
    }
    println!("{NOT_RUN}");
    let mut outcomes = Vec::new();
    for machine in machines {
        let Ok(outcome) = machine.join() else { bail!("a VM thread panicked") };
        outcomes.push(outcome?);
    }
    budget::check(outcomes, accept, &mut total)?;
    if let Some(kernel) = first {
        total.add(services_on(&kernel, None)?);
        if full {
            total.add(services_on(&kernel, Some(IPVS_CASES))?);
        }
    }
    Ok(total)
}

/// Loads the programs on a kernel: by default the oldest supported one, whose verifier is the strictest.
pub(crate) fn load_programs(accept: bool, only: Option<&str>) -> Result<Count> {
    let mut total = Count::default();
    let run = [("prog", Filters::only(&ON_OLDEST))];
    let tests = binaries(&run, &mut total)?;
    let series = SERIES.into_iter().find(|series| only.is_none_or(|only| only == *series));
    let kernel = series
        .map(Kernel::of)
        .transpose()?
        .flatten()
        .context("apt has no cloud-amd64 kernel of that series")?;
    let image = image::make(&kernel, &tests, &script_line(&run[0]), (&[], &[]))?;
    println!("{}  boots {}", kernel.series, kernel.release);
    let outcome = run_on(&kernel, Machine { image: &image, disk: None, clock: Some(Clock::Fast) })?;
    budget::check(vec![outcome], accept, &mut total)?;
    Ok(total)
}

/// Runs the `selected` encryption tests on one kernel if it is given, or else all, split across two concurrent VMs.
pub(crate) fn encryption(only: Option<&str>, selected: Filters) -> Result<Count> {
    let mut total = Count::default();
    let newest = [("encryption", Filters::only(&ENCRYPTION_ON_NEWEST))];
    let tests = binaries(&newest, &mut total)?;
    let parts = match only {
        Some(series) => vec![(series, selected)],
        None => vec![
            ("6.12", Filters::skip(&ENCRYPTION_ON_NEWEST)),
            (NEWEST, Filters::only(&ENCRYPTION_ON_NEWEST)),
        ],
    };
    let mut machines = Vec::new();
    for (series, filters) in parts {
        let series = SERIES.into_iter().find(|known| *known == series);
        let kernel = series.map(Kernel::of).transpose()?.flatten();
        let kernel = kernel.context("apt has no cloud-amd64 kernel of that series")?;
        // Log at trace level, so that the tests would find a key that leaks into the log.
        let line = match std::env::var(MODULES) {
            Ok(modules) => format!("run encryption --test-threads=1 {modules}\n"),
            Err(_) => script_line(&("encryption", filters)),
        };
        let script = format!("export RUST_LOG=info,overlay_user=trace\n{line}");
        let image = image::make(&kernel, &tests, &script, (&ENCRYPTION_MODULES, &["nft", "wg"]))?;
        println!("{}  boots {}", kernel.series, kernel.release);
        // Agents mostly wait for each other, and this clock skips idle time.
        let clock = Some(Clock::Fast);
        machines.push(thread::spawn(move || run_on(&kernel, Machine { image: &image, disk: None, clock })));
    }
    for machine in machines {
        let Ok(outcome) = machine.join() else { bail!("a VM thread panicked") };
        total.add(outcome?.count);
    }
    Ok(total)
}

/// Runs the host setups with bonds and VLANs, which many hosts' kernels lack.
pub(crate) fn hosts(seed: Option<u64>) -> Result<Count> {
    let mut total = Count::default();
    let run = [("hosts", Filters::only(&LAYERED))];
    let tests = binaries(&run, &mut total)?;
    let kernel = Kernel::of("6.12")?.context("apt has no cloud-amd64 kernel of that series")?;
    let seed = seed.map_or_default(|seed| format!(" OVERLAY_TEST_SEED={seed}"));
    let only = std::env::var(SETUPS).map_or_default(|numbers| format!(" {SETUPS}='{numbers}'"));
    let script = format!("export OVERLAY_TEST_FULL=1{seed}{only}\n{}", script_line(&run[0]));
    let image = image::make(&kernel, &tests, &script, (&LAYERED_MODULES, &["nft"]))?;
    println!("{}  boots {}", kernel.series, kernel.release);
    total.add(run_on(&kernel, Machine { image: &image, disk: None, clock: Some(Clock::Counts) })?.count);
    Ok(total)
}

/// Runs the Docker tests that need IPVS (to compare our services with Docker's own) or WireGuard, or else these
/// `cases` of the differential test.
fn services_on(kernel: &Kernel, cases: Option<&str>) -> Result<Count> {
    let mut total = Count::default();
    let tests = binaries(&[("docker", Filters::only(&DOCKER))], &mut total)?;
    let test = tests.last().context("cargo built no test")?;
    let (cases, filters) = match (cases, std::env::var(MODULES)) {
        (Some(cases), _) => (format!("{CASES}='{cases}' "), "differential::both".to_owned()),
        (_, modules) => (String::new(), modules.unwrap_or_else(|_| DOCKER.join(" "))),
    };
    // Under emulation, an unoptimised agent is too slow also outside the plugin.
    let binary = "OVERLAY_BIN=\"$OVERLAY_PLUGIN_DIR/rootfs/overlay\"";
    let run = format!("{binary} {cases}'{}' --test-threads=1 --nocapture {filters}", test.1.display());
    // The DNS server needs /dev/net/tun, which systemd creates on a real host.
    let command = format!("modprobe tun\n{run}");
    let (image, disk) = engines::machine(kernel, &test.1, &command, true)?;
    println!("{}  boots {} with Docker's engine", kernel.series, kernel.release);
    let machine = Machine { image: &image, disk: Some(&disk), clock: Some(Clock::Slow) };
    total.add(run_on(kernel, machine)?.count);
    Ok(total)
}

/// The VM's script. If the kernel has netkit, the traffic tests run a second time with it.
fn script(runs: &[Run], has_netkit: bool) -> String {
    let lines = |runs: &[Run]| runs.iter().map(script_line).collect::<String>();
    let endpoints = |kind: &str| format!("export OVERLAY_TEST_ENDPOINTS={kind}\n");
    let mut script =
        format!("export OVERLAY_TEST_CARDS='{}'\n{}", machine::NICS.join(" "), endpoints("veth"));
    script += &lines(runs);
    if has_netkit {
        script += &endpoints("netkit");
        script += &lines(&runs[1..]);
    }
    script
}

/// The line of a VM's script that runs one binary.
fn script_line((name, filters): &Run) -> String {
    format!("run {name} --test-threads=1 {}\n", filters.arguments().join(" "))
}

/// Boots a kernel and forwards the tests' output, prefixed with the kernel series.
fn run_on(kernel: &Kernel, machine: Machine<'_>) -> Result<Outcome> {
    run_in(machine::with_hub(), kernel, machine, |_| {})
}

/// Like `run_on`, in this QEMU. `observe` also sees each line.
fn run_in(
    qemu: Command,
    kernel: &Kernel,
    machine: Machine<'_>,
    mut observe: impl FnMut(&str),
) -> Result<Outcome> {
    let (series, start) = (kernel.series, Instant::now());
    let mut outcome = Outcome { release: kernel.release.clone(), ..Outcome::default() };
    let faults = machine::run(qemu, kernel, machine, |line| {
        println!("{series}  {line}");
        observe(line);
        outcome.count.read(line);
        if let Some((program, count)) = budget::verified(line) {
            outcome.instructions.insert(program, count);
        }
        if let Some((name, status)) =
            line.strip_prefix("vm: ").and_then(|line| line.split_once(" ended with "))
            && status != "0"
            && outcome.count.failed == 0
        {
            let reason = format!("exited with status {status} without reporting a failed test");
            println!("{series}  {name}: {reason}");
            outcome.count.fail(name, &reason);
        }
    })?;
    for fault in &faults {
        println!("{series}  {}", ui::bad(fault));
        outcome.count.fail(&kernel.release, fault);
    }
    println!("{series}  {}   {}", outcome.count.line(), ui::seconds(start.elapsed()));
    Ok(outcome)
}

/// Builds the test binaries and returns them by name, after `overlay`. A filter that matches no test counts as a failure.
fn binaries(runs: &[Run], count: &mut Count) -> Result<Vec<(&'static str, PathBuf)>> {
    let tests = Tests::build(&runs.iter().map(|(name, _)| *name).collect::<Vec<_>>(), false)?;
    let mut binaries = vec![("overlay", project::overlay(false))];
    for (name, filters) in runs {
        let path = tests.path(name).with_context(|| format!("cargo did not build the test {name}"))?;
        if let Err(error) = filters.check(path) {
            count.fail(name, &format!("{error:#}"));
        }
        binaries.push((name, path.to_owned()));
    }
    Ok(binaries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::filters::sources;

    #[test]
    fn filters_name_existing_tests() {
        let others = [
            ("prog", Filters::only(&ON_OLDEST)),
            ("docker", Filters::only(&DOCKER)),
            ("encryption", Filters::only(&ENCRYPTION_ON_NEWEST)),
        ];
        for (tier, filters) in runs(false).into_iter().chain(runs(true)).chain(others) {
            filters.all().for_each(|filter| sources::assert_defined(tier, filter));
        }
    }
}
