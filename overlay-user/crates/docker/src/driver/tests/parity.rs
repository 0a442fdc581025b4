//! Swarm networks behave as those of Docker's overlay driver do, and leave them alone.

use overlay_api::types::{EndpointState, NodeState};
use serde_json::json;
use tokio::time::sleep;

use super::*;

fn allocate(options: &[(&str, &str)]) -> AllocateNetwork {
    let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    AllocateNetwork { network_id: "n1".into(), options, ipv4_data: pool(), ipv6_data: Vec::new() }
}

fn subnet(pool: &str, gateway: &str) -> Pool {
    Pool { pool: pool.into(), gateway: gateway.into(), ..Pool::default() }
}

const MTU: (&str, &str) = ("com.docker.network.driver.mtu", "1400");

#[tokio::test]
async fn dockers_mtu_option_is_the_underlays() {
    for (options, by_default, expected) in [
        (&[MTU][..], false, 1350),
        (&[MTU, ("encrypted", "yes")], false, 1278),
        (&[MTU], true, 1278),
        (&[MTU, ("encrypted", "false")], true, 1350),
        (&[MTU, ("mtu", "1380")], false, 1380),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        let (fake, driver) = driver(dir.path(), Scope::Swarm);
        let driver = driver.encrypting_by_default(by_default);
        let allocated = driver.allocate_and_create(allocate(options)).await.expect("made").options;
        assert_eq!(fake.state().networks[0].mtu, Some(expected), "{options:?}");
        let repeated = driver.allocate_and_create(allocate(options)).await.expect("the same");
        assert_eq!(repeated.options, allocated);
        fake.state().networks.clear();
        driver.create_network(create(json!({ GENERIC: allocated }))).await.expect("made again");
        assert_eq!(fake.state().networks[0].mtu, Some(expected), "{options:?} on a node");
    }
}

#[tokio::test]
async fn a_network_of_an_earlier_version_keeps_its_mtu() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    driver.create_network(create(json!({ GENERIC: { MTU.0: MTU.1, "vni": "42" } }))).await.expect("made");
    let allocated = driver.allocate_and_create(allocate(&[MTU, ("vni", "42")])).await.expect("restored");
    assert_eq!((allocated.options.get("mtu"), fake.state().networks[0].mtu), (None, Some(1400)));
}

#[tokio::test]
async fn an_allocation_does_not_wait_for_the_agent() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    fake.state().is_unavailable = true;
    for id in ["kept", "freed"] {
        driver
            .allocate_network(AllocateNetwork { network_id: id.into(), ..allocate(&[]) })
            .await
            .expect("allocated");
    }
    assert!(driver.create_allocated().await && driver.is_allocating());
    driver.free_network(NetworkRequest { network_id: "freed".into() }).await.expect("freed");
    fake.state().is_unavailable = false;
    assert!(!driver.create_allocated().await);
    assert!(fake.state().networks.iter().map(|network| &network.name).eq(["kept"]));

    let taken = fake.state().networks[0].vni.to_string();
    driver.allocate_network(allocate(&[("vni", &taken)])).await.expect("allocated");
    assert!(driver.create_allocated().await && !driver.is_allocating());
    assert_eq!(driver.problems()[0].code, "network_refused");
    fake.state().networks.clear();
    assert!(!driver.create_allocated().await && driver.problems().is_empty());
}

#[tokio::test]
async fn the_vni_of_a_builtin_network_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    driver.set_builtin_vnis([(4097, "theirs".to_owned())].into());
    let refused = driver.allocate_network(allocate(&[("vni", "4097")])).await.expect_err("it is taken");
    assert!(refused.to_string().contains("VNI 4097 belongs to network \"theirs\""), "{refused}");
    assert!(fake.state().networks.is_empty());
    driver.allocate_and_create(allocate(&[("vni", "4098")])).await.expect("it is free");
    driver.set_builtin_vnis([(4098, "later".to_owned())].into());
    driver.allocate_and_create(allocate(&[("vni", "4098")])).await.expect("a new leader restores it");
}

#[tokio::test]
async fn join_returns_the_other_subnets_and_the_gateway_of_its_own() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_, driver) = driver(dir.path(), Scope::Swarm);
    let mut request = create(json!({ GENERIC: { "vni": "42", "egress": "" } }));
    request.ipv4_data.push(subnet("10.2.0.0/24", "10.2.0.1/24"));
    driver.create_network(request).await.expect("made");
    driver.create_endpoint(endpoint("e1", "10.2.0.3/24")).await.expect("made");
    let joined = serde_json::to_value(driver.join(&of("e1")).expect("it is there")).expect("JSON");
    assert_eq!(joined["StaticRoutes"], json!([{ "Destination": "10.1.0.0/24", "RouteType": 1 }]));
    assert_eq!(joined["Gateway"], "10.2.0.1");
}

#[tokio::test]
async fn an_ipv6_pool_that_the_engine_picked_is_not_a_subnet() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    let allocated = driver.allocate_and_create(allocate(&[])).await.expect("made").options;
    let mut request = create(json!({ ENABLE_IPV6: true, GENERIC: allocated }));
    driver.create_network(request.clone()).await.expect("Docker 20.10 picks no pool");
    request.ipv6_data.push(subnet("fd12::/64", "fd12::1/64"));
    driver.create_network(request).await.expect("made");
    let mut both = endpoint("e1", "10.1.0.3/24");
    both.interface.address_ipv6 = "fd12::2/64".into();
    driver.create_endpoint(both).await.expect("made");
    assert_eq!(fake.state().endpoints[0].ips, ["10.1.0.3"]);
}

#[tokio::test(start_paused = true)]
async fn an_address_is_taken_over_only_once_released_or_from_a_node_that_is_down() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    driver.create_network(vni("42")).await.expect("made");
    let h2 = json!({ "name": "h2", "vtep": "10.77.0.2", "kind": "agent", "state": "known" });
    fake.state().nodes.push(serde_json::from_value(h2).expect("a node"));
    let move_to_h2 = |id: &str| {
        driver.remove_endpoints(&[id.to_owned()].into());
        let held = &mut fake.state().endpoints[0];
        (held.node, held.local, held.state) = ("h2".into(), false, EndpointState::Remote);
    };
    driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
    move_to_h2("e1");
    let refused = driver.create_endpoint(endpoint("e2", "10.1.0.3/24")).await.expect_err("it is in use");
    assert!(
        refused.to_string().contains("10.1.0.3 is in use") && refused.to_string().contains("\"h2\""),
        "{refused}"
    );
    let withdraw = async {
        sleep(Duration::from_secs(1)).await;
        fake.state().endpoints.clear();
    };
    tokio::join!(driver.create_endpoint(endpoint("e2", "10.1.0.3/24")), withdraw).0.expect("released");
    move_to_h2("e2");
    fake.state().nodes[0].state = NodeState::AgentDown;
    driver.create_endpoint(endpoint("e3", "10.1.0.3/24")).await.expect("taken over");
    assert!(fake.state().endpoints.iter().all(|endpoint| endpoint.local));
}

#[tokio::test]
async fn a_container_gets_an_address_after_another_engine_has_deleted_the_network() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Cluster);
    let mut request = create(serde_json::json!({ GENERIC: { "network": "blue" } }));
    request.ipv4_data[0].address_space = ADDRESS_SPACE.into();
    driver.create_network(request).await.expect("made");
    for (id, is_known) in [("blue 10.1.0.0/24", true), (" 10.1.0.0/24", true), ("red 10.1.0.0/24", false)] {
        fake.state().networks.clear();
        let leased =
            driver.request_address(PoolRequest { pool_id: id.into(), ..PoolRequest::default() }).await;
        assert_eq!((leased.is_ok(), fake.state().networks.len()), (is_known, usize::from(is_known)), "{id}");
    }
}
