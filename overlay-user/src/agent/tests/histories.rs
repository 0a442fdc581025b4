//! After any history, an agent has installed what a fresh one would, or says that it has not.

use std::env;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use overlay_model::tables::plan;
use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
    sample::select,
    test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner},
};

use super::{
    cluster::{Aspect, CONTAINERS, Choices, NETWORKS, VALUES},
    node::{Node, Parts, Step},
};
use crate::agent::wiring::{
    Agent,
    part::{Due, PARTS, Part, Update},
};

#[derive(Debug)]
struct History {
    choices: Choices,
    is_router: bool,
    steps: Vec<Step>,
}

fn histories() -> impl Strategy<Value = History> {
    let step = prop_oneof![
        10 => (select(Aspect::all()), 0..VALUES).prop_map(|(aspect, value)| Step::Change(aspect, value)),
        5 => (0..CONTAINERS).prop_map(Step::Attach),
        1 => (0..CONTAINERS).prop_map(Step::Detach),
        1 => (0..CONTAINERS).prop_map(Step::Exit),
        2 => (0..CONTAINERS, option::of(select(&[8000, 9000][..]))).prop_map(|(n, port)| Step::HostPort(n, port)),
        1 => select(&[1500, 9000][..]).prop_map(Step::UnderlayMtu),
        1 => (0..NETWORKS).prop_map(Step::DeleteInterface),
        4 => prop_oneof![0..8_u8, 0..48_u8].prop_map(Step::Fail),
        1 => any::<bool>().prop_map(Step::Loading),
        1 => Just(Step::DetachHost),
        5 => select(&[Step::FlushRuleset, Step::Audit, Step::Kill, Step::Start, Step::Start][..]),
    ];
    (btree_map(select(Aspect::all()), 0..VALUES, 0..14), prop::bool::weighted(0.6), vec(step, 1..20))
        .prop_map(|(choices, is_router, steps)| History { choices: Choices(choices), is_router, steps })
}

fn compare(when: &str, node: &Node, fresh: &Node) -> Result<()> {
    let (found, expected) = (node.installed(), fresh.installed());
    ensure!(
        found.tables == expected.tables,
        "{when}, the maps need {:?}",
        plan::diff(&expected.tables, &found.tables)
    );
    ensure!(
        found.host == expected.host,
        "{when}, the host has {:?}, and not {:?}",
        found.host,
        expected.host
    );
    ensure!(found.zone == expected.zone, "{when}, the zone is {:?}, and not {:?}", found.zone, expected.zone);
    Ok(())
}

async fn check(history: History, parts: &Parts) -> Result<()> {
    let mut node = Node::new(history.choices, history.is_router, parts).await;
    node.run(&history.steps).await;
    node.run(&[Step::Start]).await;
    node.host.kernel().fails_after = None;
    let (status, mut fresh) = (node.status().await, node.fresh().await);
    // The problems that a fresh agent has too excuse no difference.
    let is_current = status.waiting_ms == 0 && node.problems().await == fresh.problems().await;
    if is_current || status.waiting_ms == 0 && status.problems.is_empty() {
        compare("without a reported failure", &node, &fresh)?;
    }
    node.run(&[Step::Loading(false), Step::Audit]).await;
    if !is_current {
        fresh = node.fresh().await;
    }
    compare("after an audit", &node, &fresh)?;
    let status = node.status().await;
    ensure!(
        status.waiting_ms == 0 && node.problems().await == fresh.problems().await,
        "it stays behind: {:?}",
        status.problems
    );
    Ok(())
}

fn run(config: Config, parts: &Parts) -> Result<(), TestError<History>> {
    let seed = env::var("OVERLAY_TEST_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let config = Config { rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..config };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    TestRunner::new(config).run(&histories(), |history| {
        runtime.block_on(check(history, parts)).map_err(|error| TestCaseError::fail(error.to_string()))
    })
}

#[test]
fn an_agent_equals_a_fresh_one_or_says_so() {
    let cases = if env::var_os("OVERLAY_TEST_FULL").is_some() { 5000 } else { 100 };
    run(Config { cases, max_shrink_iters: 200, ..Config::default() }, &PARTS).expect("no difference");
    println!("{cases} histories, 0 differences");
}

/// A part that misses one kind of update.
struct Missing(&'static dyn Part, Update);

#[async_trait]
impl Part for Missing {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn observe(&self, update: Update, agent: &mut Agent) -> Due {
        if update == self.1 { Due::No } else { self.0.observe(update, agent) }
    }

    async fn sync(&self, agent: &mut Agent) {
        self.0.sync(agent).await;
    }

    async fn audit(&self, agent: &mut Agent) {
        self.0.audit(agent).await;
    }

    fn is_behind(&self, agent: &Agent) -> bool {
        self.0.is_behind(agent)
    }
}

#[test]
fn a_missed_update_is_found() {
    for (name, update, difference) in [
        ("the firewall", Update::Bindings, "failure"),
        ("the host's routes", Update::Bindings, "the host has"),
        ("the DNS zone", Update::Bindings, "the zone is"),
        ("the maps", Update::Node, "the maps need"),
    ] {
        let parts =
            PARTS.map(
                |part| if part.name() == name { &*Box::leak(Box::new(Missing(part, update))) } else { part },
            );
        let found =
            run(Config { cases: 1000, max_shrink_iters: 0, ..Config::default() }, &parts).expect_err(name);
        assert!(found.to_string().contains(difference), "{name}: {found}");
    }
}
