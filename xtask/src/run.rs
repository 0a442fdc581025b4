//! `cargo xtask run`: starts a lab and checks connectivity, isolation and throughput.

mod grid;
mod isolation;
mod matrix;
mod report;
mod throughput;

use std::{env, fs, os::unix::process::CommandExt as _, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context as _, Error, Result, bail};
use overlay_lab::{Lab, translation};
use serde_json::json;

use self::{isolation::Isolation, matrix::Matrix, throughput::Throughput};
use crate::{
    build, interrupt, project,
    setup::{Group, declared},
    ui::{self, Progress},
};

/// What the command needs.
const GROUPS: [Group; 2] = [Group::Build, Group::Lab];
/// The lab's name, and the prefix of everything it creates.
const LAB: &str = "ovlab";
/// The lab's underlay MTU: standard Ethernet.
const UNDERLAY_MTU: u32 = 1500;

/// The lab to build.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Hosts, each a network namespace with an agent.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=100))]
    hosts: u8,
    /// Containers of network blue on each host.
    #[arg(long, value_name = "M", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=100))]
    containers: u8,
    /// The cluster engine.
    #[arg(long, value_enum, default_value = "gossip")]
    engine: Engine,
    /// Exit after the checks instead of waiting for Ctrl-C.
    #[arg(long)]
    exit: bool,
    /// Write the figures to FILE.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The source of the cluster state.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Engine {
    /// The agents exchange it by gossip
    Gossip,
    /// All agents watch one file
    File,
}

/// Installs and builds what the lab needs, and continues in `run_lab` with only the declared programs in `PATH`.
pub(crate) fn run(options: &Options) -> Result<()> {
    grid::check_size(options.hosts, options.containers)?;
    if !rustix::process::geteuid().is_root() {
        bail!("network namespaces need root: run `cargo xtask run` as root");
    }
    build::install_toolchain(&GROUPS, false)?;
    // The debug build takes half the time and has the same BPF programs, which are what is measured.
    build::overlay(false)?;
    let mut lab = Command::new(env::current_exe()?);
    lab.arg("lab").args(env::args_os().skip(2)).env("PATH", declared::path(&GROUPS, None)?);
    Err(lab.exec()).context("cannot start the lab")
}

/// Starts the lab, checks it, waits for Ctrl-C, and removes it.
pub(crate) fn run_lab(options: &Options) -> Result<()> {
    interrupt::catch()?;
    let lab = start(options)?;
    let checked = check_lab(options, &lab);
    if let Err(error) = &checked
        && !error.is::<interrupt::Interrupted>()
    {
        report::logs(&lab);
    }
    if !options.exit && !interrupt::is_interrupted() {
        report::suggest_commands(&lab);
        if let Err(error) = &checked {
            println!("{}", ui::bad(&format!("{error:#}")));
        }
        let page =
            overlay_lab::ui::start(Command::new(&lab.hosts[0].overlay).envs(lab.hosts[0].environment()));
        match &page {
            Ok((_, address)) => println!("The live map is at {address}"),
            Err(error) => println!("{}", ui::bad(&format!("{error:#}"))),
        }
        println!("The lab is up. Ctrl-C removes it.");
        interrupt::wait();
    }
    let down = Progress::start("removing    the lab");
    drop(lab);
    down.finish();
    checked
}

fn start(options: &Options) -> Result<Lab> {
    let hosts = options.hosts;
    let progress =
        Progress::start(format!("starting    {hosts} hosts with {} containers each", options.containers));
    let mut lab = Lab::new(&overlay_lab::Options {
        name: LAB.to_owned(),
        overlay: project::overlay(false),
        hosts,
        underlay_mtu: UNDERLAY_MTU,
        vteps: overlay_lab::over_v4,
        cable: false,
        engine: match options.engine {
            Engine::Gossip => overlay_lab::Engine::Gossip,
            Engine::File => overlay_lab::Engine::File,
        },
        lock_timeout: Duration::ZERO,
        reuses_programs: false,
    })?;
    grid::declare(&mut lab, hosts, options.containers)?;
    interrupt::check()?;
    lab.start_agents()?;
    interrupt::check()?;
    lab.bind_all()?;
    translate_red(&mut lab, options.engine)?;
    progress.finish();
    Ok(lab)
}

fn translate_red(lab: &mut Lab, engine: Engine) -> Result<()> {
    match engine {
        Engine::Gossip => {
            overlay_lab::run(lab.hosts[0].overlay().args([
                "network",
                "update",
                grid::RED,
                "--routing",
                "translated",
            ]))?;
        }
        Engine::File => {
            let red = lab.cluster.networks.iter_mut().filter(|network| network.name == grid::RED);
            red.for_each(|network| network.options += translation::TRANSLATED);
            lab.write_cluster()?;
        }
    }
    translation::wait_switched(&lab.hosts, 1)
}

/// Runs and prints all checks; returns an error if one fails.
fn check_lab(options: &Options, lab: &Lab) -> Result<()> {
    let matrix = Matrix::measure(lab)?;
    matrix.print(lab);
    let isolation = Isolation::measure(lab)?;
    isolation.print();
    let (throughput, unmeasured) = measured(lab)?;
    report::status(lab)?;
    report::drops(lab)?;
    if let Some(path) = &options.json {
        let figures = json!({
            "hosts": options.hosts,
            "containers": options.containers,
            "pairs": matrix.pairs(),
            "reached": matrix.reached(),
            "reached_late": matrix.late(),
            "forbidden_pairs": isolation.pairs(),
            "forbidden_reached": isolation.reached(),
            "tcp_stream_ratio": throughput.stream_ratio(),
            "tcp_rr_ratio": throughput.rr_ratio(),
            "throughput": throughput.json(),
        });
        fs::write(path, format!("{figures:#}\n"))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    let unreached = matrix.pairs() - matrix.reached();
    if unreached > 0 || isolation.reached() > 0 {
        bail!("{unreached} pairs not reached, {} forbidden pairs reached", isolation.reached());
    }
    unmeasured.map_or(Ok(()), Err)
}

/// Measures and prints the throughput. A failure is returned beside empty figures, so that the other results are still
/// shown.
fn measured(lab: &Lab) -> Result<(Throughput, Option<Error>)> {
    match Throughput::measure(lab) {
        Ok(throughput) => {
            throughput.print();
            Ok((throughput, None))
        }
        Err(error) if error.is::<interrupt::Interrupted>() => Err(error),
        Err(error) => {
            println!("{}", ui::bad(&format!("  {error:#}")));
            Ok((Throughput::default(), Some(error.context("the throughput cannot be measured"))))
        }
    }
}
