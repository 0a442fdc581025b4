//! Tests of the whole agent. They need no kernel, and no privileges.

mod cluster;
mod deletions;
mod endpoints;
mod histories;
mod host;
mod node;
mod refused_edits;

use std::time::Duration;

use async_trait::async_trait;
use overlay_api::{server::Control as _, types::Notes};
use overlay_model::problem::{Problem, ProblemCode};
use tokio::time::{sleep, timeout};

use self::{
    cluster::{Aspect, Choices},
    node::{Node, Step},
};
use super::wiring::{
    Agent,
    part::{Due, PARTS, Part, Update},
};

const ADD_DNS: Step = Step::Change(Aspect::Features(0), 1);
const ADD_POLICY: Step = Step::Change(Aspect::Policy(0), 1);

fn is_restricted(node: &Node) -> bool {
    node.installed().tables.ports[&node.port(0).expect("attached")].policy.is_restricted()
}

#[tokio::test(start_paused = true)]
async fn a_change_that_waits_for_programs_delays_no_other_and_is_reported() {
    let mut node = Node::new(Choices::default(), true, &PARTS).await;
    node.run(&[Step::Attach(0), Step::Loading(true), ADD_DNS]).await;
    assert!(!is_restricted(&node));
    sleep(Duration::from_secs(10)).await;
    node.run(&[ADD_POLICY, Step::Audit]).await;
    assert!(is_restricted(&node));
    timeout(Duration::from_secs(1), node.attach(1)).await.expect("its network has no DNS");
    assert_eq!((node.status().await.waiting_ms, node.problems().await), (10_000, vec![]));
    sleep(Duration::from_millis(1)).await;
    assert_eq!(node.problems().await, ["falling_behind"]);
    timeout(Duration::from_secs(1), node.attach(2)).await.expect_err("its first query would be lost");
    node.run(&[Step::Loading(false)]).await;
    assert_eq!((node.status().await.waiting_ms, node.problems().await), (0, vec![]));
}

/// A part with a bug that policies trigger.
struct Panics;

#[async_trait]
impl Part for Panics {
    fn name(&self) -> &'static str {
        "a bug"
    }

    fn observe(&self, _: Update, _: &mut Agent) -> Due {
        Due::Soon
    }

    async fn sync(&self, agent: &mut Agent) {
        assert!(agent.state.cluster().is_none_or(|cluster| cluster.policies.is_empty()), "an injected bug");
    }
}

#[tokio::test(start_paused = true)]
async fn a_part_that_panics_stops_no_other_and_is_reported() {
    let mut node = Node::new(Choices::default(), true, &[&[&Panics as &dyn Part][..], &PARTS].concat()).await;
    node.run(&[Step::Attach(0)]).await;
    assert!(node.problems().await.is_empty());
    node.run(&[ADD_POLICY, Step::Audit, ADD_DNS]).await;
    assert!(is_restricted(&node) && node.installed().zone.is_some());
    assert_eq!(node.problems().await, ["task_failed"]);
}

#[tokio::test(start_paused = true)]
async fn a_device_that_cannot_be_repaired_does_not_keep_the_others_down() {
    let mut node = Node::new(Choices::default(), true, &PARTS).await;
    node.run(&[Step::Attach(0), Step::Attach(1)]).await;
    let ports = [0, 1].map(|container| node.port(container).expect("attached"));
    for port in ports {
        node.host.kernel().links.entry(port).and_modify(|link| link.up = false);
    }
    // The audit lists the devices and finds the headroom bridge first.
    node.run(&[Step::Fail(2), Step::Audit]).await;
    assert_eq!(ports.map(|port| node.host.kernel().links[&port].up), [false, true]);
    assert_eq!(node.problems().await, ["veth"]);
}

#[tokio::test(start_paused = true)]
async fn the_code_of_a_plugins_report_decides_whether_it_degrades_the_node() {
    let node = Node::new(Choices::default(), true, &PARTS).await;
    let notes = [ProblemCode::NetworkRefused, ProblemCode::ServiceRefused]
        .map(|code| Problem::new(code, "why").into());
    node.api().notes(Notes { notes: notes.to_vec(), builtin_networks: Vec::new() }).await.expect("stored");
    assert_eq!(node.problems().await, ["service_refused"]);
    assert_eq!(node.status().await.notes, notes[..1]);
}
