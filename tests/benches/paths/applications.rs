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
    modes::{self, Mode, ROUND_TRIP, SharedEngines, inside},
    options::Options,
};

/// The modes that it compares.
const MODES: [&str; 4] = ["hosts", "docker", "ours", "default"];
/// The offloads of most virtual NICs.
const OFFLOADS: &str = "ethtool -K eth0 tx-udp_tnl-segmentation off tx-udp_tnl-csum-segmentation off gro on";
/// Counts the bytes of host connections and of VXLAN on the underlay's bridge.
const COUNTERS: &str = "flush ruleset; table bridge count { chain forward { type filter hook forward priority 0; \
    ip protocol tcp counter; udp dport 4789 counter; }; }";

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
    drop((lanes, shared));
    let percents = translated_percents()?;
    if let Some(path) = &options.json {
        let names = Application::ALL.map(Application::name);
        let results = json!({ "applications": names, "micros": costs, "translated_percents": percents });
        fs::write(path, results.to_string()).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// The share of each application's bytes that is translated on a path with a delay, where a handshake takes longer.
fn translated_percents() -> Result<Vec<u64>> {
    let lane = Lane::start("delayed", &mut SharedEngines::default())?;
    let nft = |line: &str| run_command(inside("/run/netns/ovb-delayed-ul".as_ref()).args(["nft", line]));
    let percent = |application: Application| {
        nft(COUNTERS)?;
        lane.servers.load(application)?;
        let listed = nft("list ruleset")?;
        let bytes: Vec<u64> =
            listed.split("bytes ").filter_map(|rest| rest.lines().next()?.parse().ok()).collect();
        let [tcp, udp] = *bytes.first_chunk().context("nft has listed no counters")?;
        let percent = 100 * tcp / (tcp + udp);
        println!(
            "{:32}{percent:3} % of the bytes are translated at a round trip of {ROUND_TRIP:?}",
            application.name()
        );
        Ok(percent)
    };
    Application::ALL.into_iter().map(percent).collect()
}

/// The time that all CPUs have worked, from ticks of 10 ms (`proc_stat(5)`).
fn busy_micros() -> Result<u64> {
    let stat = fs::read_to_string("/proc/stat")?;
    let ticks: Vec<u64> = stat.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
    let [user, nice, system, _idle, _iowait, irq, softirq] =
        *ticks.first_chunk().context("/proc/stat is too short")?;
    Ok((user + nice + system + irq + softirq) * 10_000)
}
