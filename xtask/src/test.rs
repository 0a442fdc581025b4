//! `cargo xtask test`

mod attacks;
mod command;
mod decoders;
mod figures;
mod kubernetes;
mod output;
mod runtimes;
mod tier;
mod times;

use std::{
    env,
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use anyhow::{Context as _, Result, anyhow, bail};

pub(crate) use self::output::Count;

use self::{
    figures::Figures,
    output::Failure,
    tier::{Part, Tier},
    times::{Time, Watch},
};
use crate::{
    build::{self, Tests},
    docker, project,
    setup::{self, Group},
    ui, vm,
};

/// Of the test harness: leaves a test out.
const SKIP: &str = "--skip=";
/// How many times as long the tests' limits are.
const PATIENCE: &str = "OVERLAY_TEST_PATIENCE";

/// Which tests to run, and how many of them.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Only this tier.
    #[arg(value_enum)]
    tier: Option<Tier>,
    /// The full figures instead of a CI-sized run.
    #[arg(long)]
    full: bool,
    /// Tiers fuzz and decoders: how long all is tried; about 1 if not given.
    #[arg(long, value_name = "N", conflicts_with = "full", value_parser = clap::value_parser!(u64).range(1..=1440))]
    minutes: Option<u64>,
    /// Tier fuzz: what the frames follow from, instead of the clock. Tier sim: the first seed.
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Tier sim: how many clusters are tried; 1000 if not given.
    #[arg(long, value_name = "N", conflicts_with = "full", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Print where the time went: to the build and to each tier, and how much of it the CPUs waited.
    #[arg(long)]
    times: bool,
    /// Tier vm: make what the kernels' verifiers count the budget.
    #[arg(long)]
    accept: bool,
    /// Tiers vm and encryption: only this kernel.
    #[arg(long, value_name = "SERIES", value_parser = vm::SERIES)]
    kernel: Option<String>,
    /// Tier vm: only our services beside Docker's own.
    #[arg(long, conflicts_with_all = ["full", "accept"])]
    services: bool,
    /// Tier kubernetes: only these steps, as in `--steps cluster_ip,node_port`.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    steps: Vec<String>,
}

impl Options {
    /// The arguments of a tier that has some.
    fn arguments(&self, tier: Tier) -> Vec<String> {
        let of = |name: &str, value: Option<u64>| value.map(|value| [name.to_owned(), value.to_string()]);
        let given = [of("--minutes", self.minutes), of("--seed", self.seed), of("--seeds", self.seeds)];
        if let Some(part) = self.part(tier) {
            part.arguments.iter().map(|word| (*word).to_owned()).collect()
        } else if matches!(tier, Tier::Fuzz | Tier::Sim) {
            given.into_iter().flatten().flatten().collect()
        } else {
            self.steps.clone()
        }
    }

    /// What of a tier runs, where not all of it does.
    fn part(&self, tier: Tier) -> Option<Part> {
        if self.tier.is_some() || self.full { None } else { tier.part() }
    }
}

/// Runs the tiers; the last line counts.
pub(crate) fn run(options: &Options) -> Result<()> {
    if options.minutes.is_some() && !matches!(options.tier, Some(Tier::Fuzz | Tier::Decoders)) {
        bail!("--minutes is of two tiers: cargo xtask test fuzz --minutes N, or decoders --minutes N");
    }
    if options.seed.is_some() && !matches!(options.tier, Some(Tier::Fuzz | Tier::Sim)) {
        bail!("--seed is of two tiers: cargo xtask test fuzz --seed S, or sim --seed S");
    }
    if options.seeds.is_some() && options.tier != Some(Tier::Sim) {
        bail!("--seeds is of one tier: cargo xtask test sim --seeds N");
    }
    if options.tier != Some(Tier::Vm) && (options.accept || options.services) {
        bail!("--accept and --services are of one tier, as in: cargo xtask test vm --services");
    }
    if options.kernel.is_some() && !matches!(options.tier, Some(Tier::Vm | Tier::Encryption)) {
        bail!("--kernel is of two tiers: cargo xtask test vm --kernel SERIES, or encryption --kernel SERIES");
    }
    if !options.steps.is_empty() && options.tier != Some(Tier::Kubernetes) {
        bail!("--steps is of one tier: cargo xtask test kubernetes --steps NAMES");
    }
    let tiers = options.tier.map_or_else(|| Tier::ALL.to_vec(), |tier| vec![tier]);
    let mut groups: Vec<Group> = tiers.iter().flat_map(|tier| tier.needs()).copied().collect();
    groups.dedup();
    setup::ensure(&[Group::Build])?;
    let watch = Watch::start();
    // What the tests run is downloaded while they are compiled.
    let (installed, (mut built, mut total)) = thread::scope(|scope| {
        let installing = scope.spawn(|| setup::ensure(&groups));
        let built = Built::tests(&tiers);
        (installing.join(), built)
    });
    installed.unwrap_or_else(|_| Err(anyhow!("the thread that installs packages panicked")))?;
    let mut times = vec![times::heading(), times::row("tests", &watch.stop())];
    let (alone, beside): (Vec<Tier>, Vec<Tier>) =
        tiers.iter().partition(|tier| tiers.len() == 1 || tier.runs_alone());
    let (first, alone): (Vec<Tier>, Vec<Tier>) = alone.iter().partition(|tier| !tier.needs_programs());
    let in_turn = |tiers: &[Tier], built: &Built| -> Result<Vec<End>> {
        tiers.iter().map(|tier| End::of(*tier, options, built, false)).collect()
    };
    let watch = Watch::start();
    // A compiler often keeps one CPU busy.
    let (programs, ended) = thread::scope(|scope| {
        let programs = scope.spawn(|| programs(&tiers, options.full));
        let ended = in_turn(&first, &built);
        (programs.join(), ended)
    });
    let Ok((programs, count)) = programs else { bail!("the thread that builds the programs panicked") };
    built.programs = programs;
    total.add(count);
    times.push(times::row("programs", &watch.stop()));
    let mut ended = ended?;
    ended.extend(in_turn(&alone, &built)?);
    ended.extend(side_by_side(&beside, options, &built)?);
    ended.iter_mut().try_for_each(End::run_alone)?;
    attacks::report(&ended.iter().map(|end| (end.tier, &end.count)).collect::<Vec<_>>())?;
    let mut lines = Vec::new();
    for End { tier, count, time, .. } in ended {
        lines.push(format!("tier  {:<8} {}   {}", tier.name(), count.line(), ui::seconds(time.whole)));
        times.push(times::row(tier.name(), &time));
        total.add(count);
    }
    for (name, reason) in &total.reasons {
        println!("skipped  {name}: {reason}");
    }
    for line in lines {
        println!("{line}");
    }
    if options.times {
        ui::table(&times);
    }
    for line in total.failures.iter().flat_map(Failure::lines) {
        println!("{line}");
    }
    println!("{}", total.line());
    if total.failed > 0 {
        bail!("{} of the tests failed", total.failed);
    }
    Ok(())
}

/// What the tiers run.
struct Built {
    tests: Tests,
    programs: Programs,
}

/// What tests run, each by the variable that names it to them.
type Programs = Vec<(&'static str, PathBuf)>;

impl Built {
    /// Builds the tests; prints and counts a failure.
    fn tests(tiers: &[Tier]) -> (Self, Count) {
        let tests = match tiers {
            [Tier::Vm | Tier::Decoders] => Ok(Tests::default()),
            [tier] => tier.build(),
            _ => Tests::all(),
        };
        let mut count = Count::default();
        let tests = built(tests, &mut count).unwrap_or_default();
        (Self { tests, programs: Programs::new() }, count)
    }
}

/// Builds what the tests of tiers run.
fn programs(tiers: &[Tier], full: bool) -> (Programs, Count) {
    let (mut programs, mut count) = (Programs::new(), Count::default());
    if tiers == [Tier::Kubernetes] {
        return (built(kubernetes::programs(full), &mut count).unwrap_or_default(), count);
    }
    // Downloads wait; compilers do not.
    let engine = tiers.contains(&Tier::Docker).then(|| thread::spawn(docker::engine));
    let mut program = |variable, path: Result<PathBuf>| {
        programs.extend(built(path, &mut count).map(|path| (variable, path)));
    };
    if tiers.iter().any(|tier| tier.needs_programs()) {
        program("OVERLAY_BIN", build::overlay(false).map(|()| project::overlay(false)));
    }
    if tiers.contains(&Tier::Faults) {
        program("OVERLAY_BIN_NEXT", build::next());
    }
    if tiers.contains(&Tier::Cni) {
        program("OVERLAY_RUNTIMES_DIR", runtimes::unpack());
    }
    if let Some(engine) = engine {
        program("OVERLAY_PLUGIN_DIR", docker::plugin(false));
        let engine = engine.join().unwrap_or_else(|_| Err(anyhow!("the thread of the download panicked")));
        program("OVERLAY_ENGINE_DIR", engine);
    }
    (programs, count)
}

/// Returns what was built; prints and counts a failure.
fn built<T>(result: Result<T>, count: &mut Count) -> Option<T> {
    result
        .inspect_err(|error| {
            println!("tier  build  {error:#}");
            count.fail("build", &format!("{error:#}"));
        })
        .ok()
}

/// How a tier ended.
struct End {
    tier: Tier,
    count: Count,
    time: Time,
    alone: Vec<Alone>,
}

/// A test that does not run beside other tiers, or was late there: its name, and the command that runs it alone.
type Alone = (String, Command);

impl End {
    /// Runs a tier.
    fn of(tier: Tier, options: &Options, built: &Built, beside: bool) -> Result<Self> {
        println!("{}", ui::heading(&format!("tier  {}", tier.name())));
        let watch = Watch::start();
        let (mut count, alone) = if tier == Tier::Vm {
            let kernel = options.kernel.as_deref();
            (vm::run(options.full, options.accept, options.services, kernel)?, Vec::new())
        } else if tier == Tier::Encryption {
            (vm::encryption(options.kernel.as_deref())?, Vec::new())
        } else if tier == Tier::Decoders {
            (decoders::run(options.full, options.minutes)?, Vec::new())
        } else {
            let (mut count, alone) = run_tier(tier, options, built, beside)?;
            if tier == Tier::Bench {
                vm::count::judge(&mut count)?;
            }
            (count, alone)
        };
        if let Some(part) = options.part(tier) {
            count.skip(part.left_out, part.why);
        }
        Ok(Self { tier, count, time: watch.stop(), alone })
    }

    /// Runs what is to run alone.
    fn run_alone(&mut self) -> Result<()> {
        for (name, mut command) in self.alone.drain(..) {
            println!("alone  {name}");
            command::run(&mut command, "", &mut self.count, &mut Figures::default())?;
        }
        Ok(())
    }
}

/// Runs tiers that mostly wait, three at a time.
fn side_by_side(tiers: &[Tier], options: &Options, built: &Built) -> Result<Vec<End>> {
    let next = AtomicUsize::new(0);
    let work = || -> Result<Vec<End>> {
        let tiers = std::iter::from_fn(|| tiers.get(next.fetch_add(1, Ordering::Relaxed)));
        tiers.map(|tier| End::of(*tier, options, built, true)).collect()
    };
    let ended = thread::scope(|scope| {
        let workers = [(); 3].map(|()| scope.spawn(work));
        workers.map(|worker| worker.join().unwrap_or_else(|_| Err(anyhow!("the thread of a tier panicked"))))
    });
    let ended: Vec<Vec<End>> = ended.into_iter().collect::<Result<_>>()?;
    Ok(ended.into_iter().flatten().collect())
}

/// Runs the commands of one tier. Beside other tiers, tests are left to run alone: those that take all CPUs, and those that
/// were late. What failed otherwise has failed: a race may show only on a busy machine.
fn run_tier(tier: Tier, options: &Options, built: &Built, beside: bool) -> Result<(Count, Vec<Alone>)> {
    let (mut count, mut figures, mut alone) = (Count::default(), Figures::default(), Vec::new());
    let commands = tier.commands(&built.tests, beside);
    if commands.is_empty() {
        println!("tier  {}: its tests were not built", tier.name());
        count.fail(tier.name(), "its tests were not built");
    }
    let prefix = if beside { format!("{:<8}", tier.name()) } else { String::new() };
    for mut command in commands {
        command
            .args(options.arguments(tier))
            .envs(built.programs.iter().map(|(variable, path)| (variable, path)));
        if options.full {
            command.env("OVERLAY_TEST_FULL", "1");
        }
        let is_patient = beside && env::var_os(PATIENCE).is_none();
        if is_patient {
            command.env(PATIENCE, "4");
        }
        let mut leave = |command: &Command, name: String| {
            let mut command = command::alone(command, &name);
            if is_patient {
                command.env_remove(PATIENCE);
            }
            alone.push((name, command));
        };
        for name in if beside { tier.takes_all_cpus() } else { &[] } {
            leave(&command, (*name).to_owned());
            command.arg(format!("{SKIP}{name}"));
        }
        let mut ran = Count::default();
        command::run(&mut command, &prefix, &mut ran, &mut figures)
            .with_context(|| format!("tier {}", tier.name()))?;
        for name in if beside { ran.take(Failure::is_late) } else { Vec::new() } {
            println!("{prefix}late: {name} runs again alone");
            leave(&command, name);
        }
        count.add(ran);
    }
    for line in figures.lines() {
        println!("{line}");
    }
    Ok((count, alone))
}
