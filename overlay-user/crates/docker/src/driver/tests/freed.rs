//! Tests the networks that a late task creates after the swarm has freed them.

use super::{super::freed::MAX_FREED, *};

async fn allocate(driver: &Tested) {
    let options = [("vni".to_owned(), "42".to_owned())].into();
    let request =
        AllocateNetwork { network_id: "n1".into(), options, ipv4_data: pool(), ipv6_data: Vec::new() };
    driver.allocate_and_create(request).await.expect("allocated");
}

async fn free(driver: &Tested, id: &str) {
    driver.free_network(NetworkRequest { network_id: id.into() }).await.expect("freed");
}

/// Whether the cluster has a network after the leader has deleted the freed networks.
async fn has_network(leader: &Tested) -> bool {
    leader.delete_freed().await.expect("the agent responds");
    !leader.agent().state().networks.is_empty()
}

#[tokio::test]
async fn a_freed_network_is_deleted_when_its_late_task_is_gone() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (fake, leader) = driver(dirs[0].path(), Scope::Swarm);
    let worker = Driver::new(fake, Scope::Swarm, Store::open(dirs[1].path()).expect("a store"));
    allocate(&leader).await;
    assert!(has_network(&leader).await, "control: an allocated network stays");
    free(&leader, "n1").await;
    worker.create_network(vni("42")).await.expect("created");
    worker.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("created");
    assert!(has_network(&leader).await, "the network has a container");
    worker.delete_endpoint(of("e1")).await.expect("deleted");
    assert!(!has_network(&leader).await);
    // A second task finds the network in the worker's state.
    worker.create_endpoint(endpoint("e2", "10.1.0.4/24")).await.expect("created");
    worker.delete_network(NetworkRequest { network_id: "n1".into() }).await.expect("deleted");
    assert!(!has_network(&leader).await);
}

#[tokio::test]
async fn a_network_that_is_allocated_again_stays() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_, leader) = driver(dir.path(), Scope::Swarm);
    allocate(&leader).await;
    free(&leader, "n1").await;
    assert!(!has_network(&leader).await);
    allocate(&leader).await;
    assert!(has_network(&leader).await);
}

#[tokio::test]
async fn the_leader_remembers_a_limited_number_of_networks() {
    for (later, stays) in [(MAX_FREED - 1, false), (MAX_FREED, true)] {
        let dir = tempfile::tempdir().expect("a directory");
        let (_, leader) = driver(dir.path(), Scope::Swarm);
        free(&leader, "n1").await;
        (0..later).for_each(|index| leader.freed().insert(&format!("other{index}")));
        leader.create_network(vni("42")).await.expect("created");
        assert_eq!(has_network(&leader).await, stays, "after {later} other networks");
    }
}
