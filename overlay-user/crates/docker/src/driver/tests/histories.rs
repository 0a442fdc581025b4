//! After any history of commands, lost callbacks, slow replies and restarts, the cluster has what Docker runs. A driver that
//! starts afresh then changes nothing.

mod callbacks;
mod engine;
mod expected;
mod host;
mod objects;

use std::{env, time::Duration};

use anyhow::{Context as _, Result};
use proptest::{
    bool::weighted,
    collection::{btree_set, vec},
    prelude::*,
    sample::select,
    test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner},
};

use self::{
    host::{Action, Host, Step},
    objects::{Flags, NETWORKS, Spec},
};
use crate::{driver::Scope, runner::RESYNC_INTERVAL};

const NAMES: &[&str] = &["web", "db"];
/// The driver deletes an endpoint at the third listing without its container.
const SETTLE_TIME: Duration = RESYNC_INTERVAL.saturating_mul(4);

fn container_steps() -> impl Strategy<Value = Step> {
    let flags = (0..NETWORKS.len(), any::<[bool; 4]>()).prop_map(
        |(network, [restarts, has_port, has_rules, has_fixed_ip])| Flags {
            network,
            restarts,
            has_port,
            has_rules,
            has_fixed_ip,
        },
    );
    let action = prop_oneof![
        2 => select(&[Action::Start, Action::Stop, Action::Crash, Action::Remove, Action::Update][..]),
        1 => (0..NETWORKS.len()).prop_map(Action::Toggle),
    ];
    prop_oneof![
        1 => (select(NAMES), flags).prop_map(|(name, flags)| Step::Run(name, flags)),
        3 => (select(NAMES), action).prop_map(|(name, action)| Step::Container(name, action)),
    ]
}

fn service_steps() -> impl Strategy<Value = Step> {
    let deploy =
        (select(NAMES), btree_set(0..NETWORKS.len(), 1..=NETWORKS.len()), weighted(0.7), any::<bool>());
    prop_oneof![
        5 => deploy.prop_map(|(name, networks, has_vip, has_rules)| {
            // Docker publishes no port of a service without a VIP.
            let has_port = name == "web";
            Step::Deploy(name, Spec { networks, has_vip: has_vip || has_port, has_port, has_rules })
        }),
        2 => (select(NAMES), 0..3_u8).prop_map(|(name, count)| Step::Replace(name, count)),
        1 => select(NAMES).prop_map(Step::RemoveService),
        1 => any::<bool>().prop_map(Step::Lead),
    ]
}

fn histories(scope: Scope) -> impl Strategy<Value = Vec<Step>> {
    let millis = |choices: &'static [u64]| select(choices).prop_map(Duration::from_millis);
    let workload = match scope {
        Scope::Cluster => container_steps().boxed(),
        Scope::Swarm => prop_oneof![container_steps(), service_steps()].boxed(),
    };
    let step = prop_oneof![
        24 => workload,
        3 => (0..NETWORKS.len()).prop_map(Step::CreateNetwork),
        1 => (0..NETWORKS.len()).prop_map(Step::RemoveNetwork),
        5 => (1..6_u8).prop_map(Step::LoseCalls),
        2 => millis(&[0, 100, 2000]).prop_map(Step::Latency),
        3 => weighted(0.6).prop_map(Step::Driver),
        3 => weighted(0.6).prop_map(Step::Agent),
        1 => Just(Step::RestartEngine),
        8 => millis(&[30, 500, 3000, 70_000]).prop_map(Step::Wait),
    ];
    // Few histories would reach a container with a port in both networks by chance.
    let start = vec![
        Step::CreateNetwork(0),
        Step::Run("web", Flags { restarts: true, has_port: true, ..Flags::default() }),
        Step::Container("web", Action::Toggle(1)),
    ];
    (select(vec![Vec::new(), start]), vec(step, 1..50)).prop_map(|(start, steps)| [start, steps].concat())
}

fn check(scope: Scope, steps: Vec<Step>, planted_fault: Option<&'static str>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    runtime.block_on(async {
        let mut host = Host::new(scope, planted_fault)?;
        host.run([Step::Driver(true), Step::CreateNetwork(1)].into_iter().chain(steps)).await?;
        host.run([Step::Agent(true), Step::Driver(true), Step::Wait(SETTLE_TIME)]).await?;
        expected::check(&host.docker.state(), &host.agent.state())?;
        host.run([Step::Driver(false), Step::Driver(true), Step::Wait(RESYNC_INTERVAL)]).await?;
        expected::check(&host.docker.state(), &host.agent.state()).context("with a fresh driver")
    })
}

fn run(
    scope: Scope,
    config: Config,
    planted_fault: Option<&'static str>,
) -> Result<(), TestError<Vec<Step>>> {
    let seed = env::var("OVERLAY_TEST_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let config = Config { rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..config };
    TestRunner::new(config).run(&histories(scope), |steps| {
        check(scope, steps, planted_fault).map_err(|error| TestCaseError::fail(format!("{error:#}")))
    })
}

fn assert_no_difference(scope: Scope) {
    let cases = if env::var_os("OVERLAY_TEST_FULL").is_some() { 1000 } else { 50 };
    run(scope, Config { cases, max_shrink_iters: 150, ..Config::default() }, None).expect("no difference");
    println!("{scope:?}: {cases} histories, 0 differences");
}

#[test]
fn the_cluster_follows_a_standalone_engine() {
    assert_no_difference(Scope::Cluster);
}

#[test]
fn the_cluster_follows_a_swarm() {
    assert_no_difference(Scope::Swarm);
}

#[test]
fn a_job_that_never_runs_is_found() {
    for (scope, task, difference) in [
        (Scope::Cluster, "delete the endpoints of removed containers", "has [\"endpoint"),
        (Scope::Cluster, "verify the containers' ports", "lacks [\"host port"),
        (Scope::Cluster, "restart the containers that an outage has stopped", "is exited"),
        (Scope::Swarm, "make the swarm repeat its failed allocations", "is not allocated"),
        (Scope::Swarm, "apply the services' policy labels", "lacks [\"policy"),
    ] {
        let config = Config { cases: 1000, max_shrink_iters: 0, ..Config::default() };
        let found = run(scope, config, Some(task)).expect_err(task);
        assert!(found.to_string().contains(difference), "{task}: {found}");
    }
}

#[test]
fn a_failed_manual_start_is_not_repeated() -> Result<()> {
    let run = Step::Run("web", Flags { network: 1, restarts: true, ..Flags::default() });
    let [stop, start] = [Action::Stop, Action::Start].map(|action| Step::Container("web", action));
    check(Scope::Cluster, vec![run, stop, Step::Driver(false), start], None)
}

#[test]
fn a_container_that_keeps_its_mac_address_blocks_no_ip_address() -> Result<()> {
    let run = |name| Step::Run(name, Flags { network: 1, has_fixed_ip: true, ..Flags::default() });
    check(Scope::Cluster, vec![run("web"), Step::Container("web", Action::Update), run("db")], None)
}

#[test]
fn the_containers_of_a_booting_engine_are_identified() -> Result<()> {
    let run = |name, has_rules| {
        Step::Run(name, Flags { network: 1, restarts: true, has_rules, ..Flags::default() })
    };
    check(
        Scope::Cluster,
        vec![run("web", false), run("db", true), Step::Wait(SETTLE_TIME), Step::RestartEngine],
        None,
    )
}

#[test]
fn a_listing_that_ends_after_the_engines_exit_is_discarded() -> Result<()> {
    let (moment, slow) = (Duration::from_millis(30), Duration::from_secs(2));
    let steps = vec![
        Step::CreateNetwork(0),
        Step::Run("web", Flags { restarts: true, has_port: true, ..Flags::default() }),
        Step::Container("web", Action::Toggle(1)),
        Step::Wait(moment),
        Step::Latency(slow),
        Step::Run("db", Flags::default()),
        Step::Wait(Duration::from_secs(3)),
        Step::Latency(Duration::ZERO),
        Step::Wait(moment),
        Step::RestartEngine,
    ];
    check(Scope::Cluster, steps, None)
}

/// The control is a service whose first tasks start with the label.
#[tokio::test(start_paused = true)]
async fn a_label_on_running_tasks_is_not_noted_as_late_whichever_replies_time_out() -> Result<()> {
    let is_noted = async |has_rules, steps: Vec<Step>| {
        let mut host = Host::new(Scope::Swarm, None)?;
        let deploy = Step::Deploy("db", Spec { networks: [1].into(), has_rules, ..Spec::default() });
        let wait = || Step::Wait(RESYNC_INTERVAL);
        host.run([Step::Driver(true), Step::CreateNetwork(1), deploy, wait()]).await?;
        host.run(steps.into_iter().chain([Step::LateReplies(false), wait()])).await?;
        anyhow::Ok(host.agent.state().notes.iter().any(|note| note.code == "policy_late"))
    };
    assert!(is_noted(true, Vec::new()).await?);
    for late_writes in 0..8 {
        for pause in [300, 700, 3000].map(Duration::from_millis) {
            let relabel = |(index, has_rules)| {
                let is_late = late_writes >> index & 1 == 1;
                [Step::LateReplies(is_late), Step::Relabel("db", has_rules), Step::Wait(pause)]
            };
            let steps: Vec<_> = [true, false, true].into_iter().enumerate().flat_map(relabel).collect();
            assert!(!is_noted(false, steps.clone()).await?, "{steps:?}");
        }
    }
    Ok(())
}

#[test]
fn a_vip_lasts_as_long_as_its_tasks() -> Result<()> {
    let before = Spec { networks: [0, 1].into(), has_vip: true, ..Spec::default() };
    for after in [Spec { networks: [0].into(), ..before.clone() }, Spec { has_vip: false, ..before.clone() }]
    {
        let steps =
            vec![Step::CreateNetwork(0), Step::Deploy("db", before.clone()), Step::Deploy("db", after)];
        check(Scope::Swarm, steps, None)?;
    }
    Ok(())
}
