//! Endpoints that disappear, and devices that a stopped agent has left behind.

use overlay_api::{server::Control as _, types::EndpointState};
use overlay_util::files;

use super::{
    cluster::{Aspect, Choices},
    node::{Node, Step},
};
use crate::agent::wiring::part::PARTS;

async fn state(node: &Node, name: &str) -> Option<EndpointState> {
    Some(node.api().endpoint(name.into()).await.ok()?.info.state)
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_leaves_the_cluster_loses_its_interface() {
    let mut node = Node::new(Choices::default(), true, &PARTS).await;
    node.run(&[Step::Attach(0)]).await;
    let port = node.port(0).expect("attached");
    node.run(&[Step::Change(Aspect::Node(0), 3)]).await;
    assert!(!node.host.kernel().links.contains_key(&port) && node.installed().tables.ports.is_empty());
    assert_eq!((state(&node, "c0").await, node.problems().await), (None, vec![]));
    node.run(&[Step::Change(Aspect::Node(0), 0), Step::Attach(0)]).await;
    assert_eq!(state(&node, "c0").await, Some(EndpointState::Ready));
}

#[tokio::test(start_paused = true)]
async fn a_container_that_exits_while_no_agent_runs_is_unbound_at_the_start() {
    let mut node = Node::new(Choices::default(), true, &PARTS).await;
    node.run(&[Step::Attach(1)]).await;
    let without = node.installed();
    node.run(&[Step::Attach(0), Step::Kill, Step::Exit(0)]).await;
    assert_ne!(node.installed(), without);
    node.run(&[Step::Start]).await;
    assert_eq!((state(&node, "c0").await, node.installed()), (Some(EndpointState::Unbound), without));
}

#[tokio::test(start_paused = true)]
async fn a_host_interface_that_was_left_unfinished_is_replaced() {
    let mut node = Node::new(Choices([(Aspect::HostAccess(0), 1)].into()), true, &PARTS).await;
    // The agent sets the interface up, then its port, and then saves the binding.
    for [is_up, is_port_up] in [[false, false], [true, false], [false, true], [true, true]] {
        node.run(&[Step::Kill]).await;
        let end = node.host.kernel().device("ov-10").clone();
        node.host.kernel().device("ov-10").up = is_up;
        node.host.kernel().links.entry(end.peer.expect("a pair")).and_modify(|port| port.up = is_port_up);
        files::remove(&node.dir.path().join("bindings.json")).expect("removed");
        node.run(&[Step::Start]).await;
        assert_eq!(state(&node, "host-h1").await, Some(EndpointState::Ready));
        assert_eq!(node.host.kernel().index("ov-10") == Some(end.ifindex), is_up && is_port_up);
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_bindings_are_reported_only_if_a_container_had_one() {
    let mut node = Node::new(Choices([(Aspect::HostAccess(0), 1)].into()), true, &PARTS).await;
    for (step, expected) in [(Step::Audit, &[][..]), (Step::Attach(0), &["state_lost"])] {
        node.run(&[step, Step::Kill]).await;
        files::remove(&node.dir.path().join("bindings.json")).expect("removed");
        node.run(&[Step::Start, Step::Kill, Step::Start]).await;
        assert_eq!(node.problems().await, expected);
    }
}
