//! `--count`: the cost of one operation in each mode, in nanoseconds. In a VM whose clock advances by instruction count
//! (`cargo xtask bench count`), this is the number of instructions, summed over client and server.
//!
//! Only one mode is up at a time.

mod forwarding;
mod iperf3;
mod node_ports;
mod one_thread;
mod pktgen;
mod profile;
mod windows;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use aya::{
    programs::loaded_programs,
    sys::{Stats, enable_stats},
};
use overlay_lab::traffic::{Kind, Pair, Window};

pub(crate) use self::{forwarding::MODES as FORWARDING_MODES, node_ports::MODE as NFTABLES_MODE};
use self::{iperf3::Iperf3, pktgen::Flow, windows::Meter};
use crate::{
    modes::{self, Ends, Mode, SharedEngines},
    options::Options,
};

/// Window length of our own traffic: about a thousand transactions.
const MILLIS: u64 = 50;
/// The cost of a stream is reported per this many bytes.
const CHUNK: f64 = 65_536.0;

/// The workloads of our own client and server.
const OWN: [(&str, Kind); 4] =
    [("rr", Kind::Rr), ("udp-rr", Kind::UdpRr), ("crr", Kind::Crr), ("stream", Kind::Stream)];

/// Measures each mode and prints its figures. A mode that fails does not stop the others.
pub(crate) fn run(workloads: &[String], options: &Options) -> Result<()> {
    let (mut shared, mut failed) = (SharedEngines::default(), Vec::new());
    for name in options.modes()? {
        if !modes::IN_DOCKER.contains(&name) {
            // Idle engines would add to the count.
            shared = SharedEngines::default();
        }
        let meter = Meter { mode: name, profile: options.profile };
        let counted = if FORWARDING_MODES.contains(&name) {
            forwarding::count(meter)
        } else if name == NFTABLES_MODE {
            node_ports::count(meter)
        } else {
            modes::start(name, &mut shared)
                .and_then(|mode| workloads.iter().try_for_each(|workload| count(&*mode, workload, meter)))
        };
        if let Err(error) = counted {
            println!("mode {name} failed: {error:#}");
            failed.push(name);
        }
    }
    ensure!(failed.is_empty(), "these modes failed: {}", failed.join(", "));
    Ok(())
}

/// Counts one workload, and checks that it took the mode's path.
fn count(mode: &dyn Mode, workload: &str, meter: Meter) -> Result<()> {
    let (ends, before) = (mode.cross_host(), mode.path_packets()?);
    match workload {
        "iperf3" => {
            let iperf3 = Iperf3::start(&ends)?;
            meter.mean(workload, || iperf3.window())?;
        }
        "pktgen" => {
            let flow = Flow::new(&ends)?;
            meter.least(workload, || flow.window())?;
        }
        "inline" => one_thread::small(&ends, meter)?,
        "mixed" => one_thread::mixed(&ends, meter)?,
        _ => own(&ends, workload, meter)?,
    }
    if mode.path_packets()? == before {
        bail!("{workload} did not take the expected path ({})", mode.path());
    }
    if matches!(workload, "iperf3" | "stream" | "mixed") {
        mode.check_stream()?;
    }
    mode.check().with_context(|| format!("after {workload}"))
}

/// Counts a workload of our own client and server.
fn own(ends: &Ends, workload: &str, meter: Meter) -> Result<()> {
    let known = OWN.into_iter().find(|(name, _)| *name == workload);
    let (_, kind) = known.with_context(|| format!("unknown workload {workload}"))?;
    let program = std::env::current_exe().context("cannot find the path of this executable")?;
    let mut pair = Pair::start_ordinary(&program, &ends.client, &ends.server, ends.to)?;
    meter.least(workload, || {
        let figures = pair.window(Window::new(kind, MILLIS))?;
        let operations =
            if kind == Kind::Stream { figures.bytes as f64 / CHUNK } else { figures.count as f64 };
        Ok(figures.seconds * 1e9 / operations)
    })?;
    if kind == Kind::Rr
        && ["ours", "direct", "service", "policy", "policy-10k", "recorded"].contains(&meter.mode)
    {
        in_programs(&mut pair, Meter { profile: false, ..meter })?;
    }
    Ok(())
}

/// Counts a TCP round trip in the BPF programs and their helpers alone, by the kernel's run time statistics.
fn in_programs(pair: &mut Pair, meter: Meter) -> Result<()> {
    let _enabled = enable_stats(Stats::RunTime).context("cannot enable the statistics of BPF programs")?;
    let spent = || loaded_programs().flatten().map(|program| program.run_time()).sum::<Duration>();
    meter.least("rr-programs", || {
        let before = spent();
        let figures = pair.window(Window::new(Kind::Rr, MILLIS))?;
        Ok(spent().saturating_sub(before).as_secs_f64() * 1e9 / figures.count as f64)
    })
}
