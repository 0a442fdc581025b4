//! `--applications`: the CPU time of a request to real servers, over links without tunnel segmentation.
//!
//! The time is that of the whole machine, so it includes the client, the server and both hosts' kernels.

mod servers;

use std::{collections::BTreeMap, fs};

use anyhow::{Context as _, Result, ensure};
use overlay_benches::stats::Summary;
use overlay_lab::{interrupt, run as run_command};
use serde_json::json;

use self::servers::{Application, Servers};
use crate::{
    modes::{self, Mode, SharedEngines, inside},
    options::Options,
};

/// The modes that it compares.
const MODES: [&str; 4] = ["hosts", "docker", "ours", "translated"];
/// The offloads of most virtual NICs.
const OFFLOADS: &str = "ethtool -K eth0 tx-udp_tnl-segmentation off tx-udp_tnl-csum-segmentation off gro on";

/// A mode and its servers, which stop first.
struct Lane {
    servers: Servers,
    mode: Box<dyn Mode>,
}

impl Lane {
    fn start(name: &str, shared: &mut SharedEngines) -> Result<Self> {
        let mode = modes::start(name, shared)?;
        for host in ["h1", "h2"] {
            run_command(inside(format!("/run/netns/ovb-{name}-{host}").as_ref()).args(OFFLOADS.split(' ')))?;
        }
        Ok(Self { servers: Servers::start(name, mode.cross_host())?, mode })
    }

    /// The microseconds per request.
    fn window(&self, application: Application) -> Result<f64> {
        interrupt::check()?;
        let (packets, start) = (self.mode.path_packets()?, busy_micros()?);
        let requests = self.servers.load(application)?;
        let micros = busy_micros()? - start;
        ensure!(
            self.mode.path_packets()? - packets >= requests,
            "the requests did not take the path {}",
            self.mode.path()
        );
        Ok(micros as f64 / requests as f64)
    }
}

pub(crate) fn run(options: &Options) -> Result<()> {
    interrupt::catch()?;
    let mut shared = SharedEngines::default();
    let lanes = MODES.iter().map(|name| Lane::start(name, &mut shared)).collect::<Result<Vec<_>>>()?;
    let mut costs: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
    for application in Application::ALL {
        let mut windows = vec![Vec::new(); lanes.len()];
        for round in 0..options.rounds as usize {
            for index in (round..round + lanes.len()).map(|turn| turn % lanes.len()) {
                windows[index].push(lanes[index].window(application)?);
            }
        }
        for (mode, windows) in MODES.into_iter().zip(windows) {
            let Summary { median, min, max, .. } = Summary::of(&windows).context("there is no window")?;
            println!("{:32}{mode:12}{median:8.1} µs of CPU time ({min:.1} to {max:.1})", application.name());
            costs.entry(mode).or_default().push(median);
        }
    }
    lanes.iter().try_for_each(|lane| lane.mode.check_stream())?;
    if let Some(path) = &options.json {
        let results = json!({ "applications": Application::ALL.map(Application::name), "micros": costs });
        fs::write(path, results.to_string()).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// The time that all CPUs have worked, from ticks of 10 ms (`proc_stat(5)`).
fn busy_micros() -> Result<u64> {
    let stat = fs::read_to_string("/proc/stat")?;
    let ticks: Vec<u64> = stat.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
    let [user, nice, system, _idle, _iowait, irq, softirq] =
        *ticks.first_chunk().context("/proc/stat is too short")?;
    Ok((user + nice + system + irq + softirq) * 10_000)
}
