//! `--count`: the cost of one operation in each mode, in nanoseconds. In a VM whose clock advances by instruction count
//! (`cargo xtask bench count`), this is the number of instructions, summed over client and server.
//!
//! Only one mode is up at a time. Each figure is the minimum of several windows, because background activity can only
//! add to it.

mod iperf3;
mod pktgen;
mod profile;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use aya::{
    programs::loaded_programs,
    sys::{Stats, enable_stats},
};
use overlay_lab::traffic::{Figures, Kind, Pair, Window};

use crate::{
    modes::{self, Mode, SharedEngines},
    options::{Load, Options},
};

/// Windows per figure, after one warm-up window.
const WINDOWS: usize = 5;
/// Window length: about a thousand transactions.
const MILLIS: u64 = 50;
/// The cost of a stream is reported per this many bytes.
const CHUNK: f64 = 65_536.0;

/// A figure: its name, its traffic, and the number of operations in a window.
type Counted = (&'static str, Kind, fn(&Figures) -> f64);

const COUNTED: [Counted; 4] = [
    ("rr", Kind::Rr, |figures| figures.count as f64),
    ("udp-rr", Kind::UdpRr, |figures| figures.count as f64),
    ("crr", Kind::Crr, |figures| figures.count as f64),
    ("stream", Kind::Stream, |figures| figures.bytes as f64 / CHUNK),
];

/// Measures each mode and prints one line per figure.
pub(crate) fn run(options: &Options) -> Result<()> {
    let mut shared = SharedEngines::default();
    for name in options.modes()? {
        let mode = modes::start(name, &mut shared)?;
        for (figure, cost) in costs(&*mode, options).with_context(|| format!("mode {name}"))? {
            println!("count: {name}: {figure}: {cost:.0}");
        }
    }
    Ok(())
}

/// The figures of a mode.
fn costs(mode: &dyn Mode, options: &Options) -> Result<Vec<(&'static str, f64)>> {
    match options.load {
        Load::Pktgen => return Ok(vec![("udp", pktgen::datagram(&mode.cross_host())?)]),
        Load::Iperf3 => return Ok(vec![("stream", iperf3::chunk(&mode.cross_host())?)]),
        Load::Xdp => bail!("--load xdp cannot be used with --count"),
        Load::Socket => {}
    }
    let program = std::env::current_exe().context("cannot find the path of this executable")?;
    let ends = mode.cross_host();
    let mut pair = Pair::start_ordinary(&program, &ends.client, &ends.server, ends.to)?;
    let mut costs = Vec::new();
    for (figure, kind, operations) in COUNTED {
        let before = mode.path_packets()?;
        let mut window = || -> Result<f64> {
            let figures = pair.window(Window::new(kind, MILLIS))?;
            Ok(figures.seconds * 1e9 / operations(&figures))
        };
        window()?;
        let windows = (0..WINDOWS).map(|_| window()).collect::<Result<Vec<f64>>>()?;
        if mode.path_packets()? == before {
            bail!("the traffic did not take the expected path ({})", mode.path());
        }
        costs.push((figure, windows.into_iter().fold(f64::INFINITY, f64::min)));
    }
    if mode.name() == "ours" || mode.name() == "service" {
        costs.push(("rr-programs", in_programs(&mut pair)?));
    }
    if options.profile {
        profile::print(mode.name(), &mut pair)?;
    }
    Ok(costs)
}

/// The cost of a TCP round trip in the BPF programs and their helpers alone, by the kernel's run time statistics.
fn in_programs(pair: &mut Pair) -> Result<f64> {
    let _enabled = enable_stats(Stats::RunTime).context("cannot enable the statistics of BPF programs")?;
    let spent = || loaded_programs().flatten().map(|program| program.run_time()).sum::<Duration>();
    let mut cost = f64::INFINITY;
    for _ in 0..WINDOWS {
        let before = spent();
        let figures = pair.window(Window::new(Kind::Rr, MILLIS))?;
        cost = cost.min(spent().saturating_sub(before).as_secs_f64() * 1e9 / figures.count as f64);
    }
    Ok(cost)
}
