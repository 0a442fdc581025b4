//! Tests the driver against an in-memory agent.

mod allocator;
mod egress;
mod fake;
mod fixed_addresses;
mod freed;
mod histories;
mod parity;
mod runner;

use std::{collections::BTreeMap, net::IpAddr, path::Path, time::Duration};

use self::fake::Fake;
use super::*;
use crate::{
    ipam::{PoolRequest, RequestPool},
    options::Options,
    wire::{
        ADDRESS_SPACE, AllocateNetwork, Allocated, CreateEndpoint, CreateNetwork, ENABLE_IPV6,
        EndpointRequest, GENERIC, Interface, NetworkRequest, Pool,
    },
};

type Tested = Driver<std::sync::Arc<Fake>>;

fn driver(dir: &Path, scope: Scope) -> (std::sync::Arc<Fake>, Tested) {
    let fake = std::sync::Arc::new(Fake::default());
    (fake.clone(), Driver::new(fake, scope, Store::open(dir).expect("a store")))
}

impl Tested {
    async fn allocate_and_create(&self, request: AllocateNetwork) -> DriverResult<Allocated> {
        let allocated = self.allocate_network(request).await;
        assert!(!self.create_allocated().await);
        allocated
    }
}

fn pool() -> Vec<Pool> {
    vec![Pool { pool: "10.1.0.0/24".into(), gateway: "10.1.0.1/24".into(), ..Pool::default() }]
}

fn create(options: serde_json::Value) -> CreateNetwork {
    CreateNetwork {
        network_id: "n1".into(),
        options: serde_json::from_value(options).expect("a map"),
        ipv4_data: pool(),
        ipv6_data: Vec::new(),
    }
}

fn vni(vni: &str) -> CreateNetwork {
    create(serde_json::json!({ GENERIC: { "vni": vni } }))
}

fn endpoint(id: &str, ip: &str) -> CreateEndpoint {
    CreateEndpoint {
        network_id: "n1".into(),
        endpoint_id: id.into(),
        interface: Interface { address: ip.into(), ..Interface::default() },
    }
}

fn of(id: &str) -> EndpointRequest {
    EndpointRequest { network_id: "n1".into(), endpoint_id: id.into() }
}

#[tokio::test]
async fn a_swarm_network_is_created_once_and_returns_its_vni() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    let request = || AllocateNetwork {
        network_id: "n1".into(),
        options: [("mtu".to_owned(), "1400".to_owned())].into(),
        ipv4_data: pool(),
        ipv6_data: Vec::new(),
    };
    let allocated = driver.allocate_and_create(request()).await.expect("made");
    let chosen = &*fake.state().networks[0].vni.to_string();
    let expected = [("mtu", "1400"), ("vni", chosen)].map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(allocated.options, expected.into());
    driver.allocate_and_create(request()).await.expect("the same again");
    assert_eq!(fake.state().networks.len(), 1);
    assert_eq!(fake.state().networks[0].gateways, ["10.1.0.1"]);
    driver.create_network(vni(chosen)).await.expect("same VNI");
    let other = driver.create_network(vni("7")).await.expect_err("different VNI");
    assert!(other.to_string().contains(chosen), "{other}");
    driver.free_network(NetworkRequest { network_id: "n1".into() }).await.expect("deleted");
    driver.free_network(NetworkRequest { network_id: "n1".into() }).await.expect("deleted already");
    assert!(fake.state().networks.is_empty());
}

#[tokio::test]
async fn endpoint_create_join_and_delete_are_idempotent() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect_err("no network yet");
    driver.create_network(vni("42")).await.expect("made");
    for _ in 0..2 {
        let created = driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
        assert!(created.interface.mac_address.starts_with("02:42:"), "{created:?}");
    }
    assert_eq!(fake.state().endpoints.len(), 1);
    // The state survives a driver restart.
    let again = Driver::new(fake.clone(), Scope::Swarm, Store::open(dir.path()).expect("a store"));
    let joined = again.join(&of("e1")).expect("it is there");
    assert_eq!(fake.state().endpoints[0].ifname.as_deref(), Some(&*joined.interface_name.src_name));
    assert_eq!((joined.interface_name.src_name.len(), joined.disable_gateway_service), (13, false));
    for _ in 0..2 {
        again.delete_endpoint(of("e1")).await.expect("deleted");
    }
    assert!(fake.state().endpoints.is_empty());
    assert!(again.join(&of("e1")).expect_err("it is gone").to_string().contains("start the container again"));
}

#[tokio::test]
async fn a_requested_mac_address_is_not_echoed() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_, driver) = driver(dir.path(), Scope::Swarm);
    driver.create_network(vni("42")).await.expect("made");
    let mut request = endpoint("e1", "10.1.0.3/24");
    request.interface.mac_address = "02:00:00:00:00:09".into();
    let created = driver.create_endpoint(request).await.expect("made");
    assert_eq!(created.interface, Interface::default());
}

#[tokio::test]
async fn failed_deletions_are_retried_but_spare_a_reused_address() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    driver.create_network(vni("42")).await.expect("made");
    driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
    fake.state().is_unavailable = true;
    driver.delete_endpoint(of("e1")).await.expect("queued");
    driver.free_network(NetworkRequest { network_id: "n1".into() }).await.expect("queued");
    driver.create_endpoint(endpoint("e2", "10.1.0.3/24")).await.expect_err("the agent is away");
    assert_eq!(fake.state().endpoints.len(), 1);
    fake.state().is_unavailable = false;
    driver.delete_pending().await;
    assert!(fake.state().endpoints.is_empty());
    assert!(fake.state().networks.is_empty());
    assert_eq!(driver.read(|content| content.pending_deletes.clone()), []);
    // A new container recreates the network with the same VNI.
    driver.create_endpoint(endpoint("e2", "10.1.0.3/24")).await.expect("made");
    driver.delete_pending().await;
    assert_eq!(fake.state().endpoints.len(), 1);
    assert_eq!(fake.state().networks[0].vni, 42);
}

/// The job that repeats deletions runs at any time, and the next endpoint at an address has the previous endpoint's ID.
#[tokio::test(start_paused = true)]
async fn a_repeated_deletion_spares_the_next_endpoint_at_the_address() {
    const SLOW: Duration = Duration::from_secs(1);
    for is_job_first in [true, false] {
        let dir = tempfile::tempdir().expect("a directory");
        let (fake, driver) = driver(dir.path(), Scope::Swarm);
        driver.create_network(vni("42")).await.expect("made");
        driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
        fake.state().is_unavailable = true;
        driver.delete_endpoint(of("e1")).await.expect("queued");
        fake.state().delete_delay = Some(SLOW);
        let create = driver.create_endpoint(endpoint("e2", "10.1.0.3/24"));
        let created = if is_job_first {
            fake.state().is_unavailable = false;
            tokio::join!(biased; driver.delete_pending(), create).1
        } else {
            // The reply to the deletion is lost, and the job repeats it before the reply to the creation arrives.
            let job = async {
                tokio::time::sleep(SLOW + SLOW / 2).await;
                driver.delete_pending().await;
            };
            fake.state().failing_deletes = 1;
            fake.state().is_unavailable = false;
            fake.state().add_delay = Some(SLOW);
            tokio::join!(job, create).1
        };
        created.expect("made");
        assert_eq!(fake.state().endpoints.len(), 1, "the job is first: {is_job_first}");
    }
}

#[tokio::test]
async fn a_stale_endpoint_is_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    driver.create_network(vni("42")).await.expect("made");
    driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
    driver.create_endpoint(endpoint("e2", "10.1.0.3/24")).await.expect("the engine reuses the address");
    assert_eq!(fake.state().endpoints.len(), 1);
    // A late deletion of the first endpoint does not affect the second.
    driver.delete_endpoint(of("e1")).await.expect("it is gone");
    assert_eq!(fake.state().endpoints.len(), 1);
    driver.join(&of("e2")).expect("it is there");
}

#[test]
fn the_data_path_address_is_discovered() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_, driver) = driver(dir.path(), Scope::Swarm);
    let discover =
        |found: serde_json::Value| driver.discover(&serde_json::from_value(found).expect("a message"));
    let node = |address: &str, is_self: bool| {
        let data = serde_json::json!({ "Address": address, "BindAddress": "0.0.0.0", "Self": is_self });
        serde_json::json!({ "DiscoveryType": 1, "DiscoveryData": data })
    };
    discover(node("10.78.0.2", false));
    discover(serde_json::json!({ "DiscoveryType": 3, "DiscoveryData": [{ "Tag": 1 }] }));
    assert_eq!(driver.data_path(), None);
    discover(node("10.78.0.1", true));
    assert_eq!(driver.data_path(), Some(IpAddr::from([10, 78, 0, 1])));
}

#[tokio::test]
async fn a_running_container_keeps_its_address() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Cluster);
    let mut blue = create(serde_json::json!({ GENERIC: { "network": "blue" } }));
    blue.ipv4_data[0].address_space = ADDRESS_SPACE.into();
    driver.create_network(blue).await.expect("made");
    driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
    let refused =
        driver.create_endpoint(endpoint("e2", "10.1.0.3/24")).await.expect_err("container state unknown");
    assert!(refused.to_string().contains("taken"), "{refused}");
    driver.set_running(["e1".to_owned()].into());
    let refused = driver.create_endpoint(endpoint("e2", "10.1.0.3/24")).await.expect_err("it is in use");
    assert!(refused.to_string().contains("taken"), "{refused}");
    driver.join(&of("e1")).expect("it is there");
    driver.engine_exited();
    driver.create_endpoint(endpoint("e2", "10.1.0.3/24")).await.expect("nobody has it");
    assert_eq!(fake.state().endpoints.len(), 1);
}

#[tokio::test]
async fn a_missing_network_is_recreated_and_one_without_a_vni_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    let refused = driver.create_network(create(serde_json::json!({}))).await.expect_err("no VNI");
    assert!(refused.to_string().contains("enable the plugin on all managers"), "{refused}");
    driver.create_network(vni("42")).await.expect("made");
    fake.state().networks.clear();
    driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
    assert_eq!(fake.state().networks[0].vni, 42);
}

#[tokio::test]
async fn swarm_addresses_are_leased_and_reference_counted() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    let pool = RequestPool { pool: "10.1.0.0/24".into(), ..RequestPool::default() };
    let pool = driver.request_pool(pool).await.expect("a pool");
    let request = |address: &str| PoolRequest {
        pool_id: pool.pool_id.clone(),
        address: address.into(),
        ..PoolRequest::default()
    };
    driver.create_network(vni("42")).await.expect("made");
    let first = driver.request_address(request("")).await.expect("one").address;
    assert_eq!(first, "10.1.0.2/24", "the first that the cluster leases");
    // libnetwork on the same host requests the address that the allocator got.
    driver.request_address(request("10.1.0.2")).await.expect("the same");
    fake.state().leased = 0;
    assert_eq!(driver.request_address(request("")).await.expect("another").address, "10.1.0.3/24");
    fake.state().leased = 0;
    assert_eq!(driver.request_address(request("")).await.expect("another").address, "10.1.0.4/24");
    for expected in ["10.1.0.5/24", "10.1.0.2/24"] {
        driver.release_address(&request("10.1.0.2")).expect("released");
        fake.state().leased = 0;
        assert_eq!(driver.request_address(request("")).await.expect("one").address, expected);
    }
    let outside = driver.request_address(request("10.2.0.3")).await.expect_err("outside the pool");
    assert!(outside.to_string().contains("10.1.0.0/24"), "{outside}");
}

#[tokio::test]
async fn an_internal_network_has_no_egress_and_standalone_ipv6_needs_a_subnet() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_, driver) = driver(dir.path(), Scope::Swarm);
    let internal = serde_json::json!({ "com.docker.network.internal": true, GENERIC: { "vni": "42" } });
    driver.create_network(create(internal)).await.expect("made");
    driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
    assert!(driver.join(&of("e1")).expect("it is there").disable_gateway_service);
    let (_, driver) = self::driver(dir.path(), Scope::Cluster);
    let ipv6 = create(serde_json::json!({ ENABLE_IPV6: true }));
    let refused = driver.create_network(ipv6).await.expect_err("no subnet");
    assert!(refused.to_string().contains("--subnet fd00"), "{refused}");
}

#[tokio::test]
async fn without_a_swarm_a_network_needs_cluster_ipam() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Cluster);
    let blue = || create(serde_json::json!({ GENERIC: { "network": "blue" } }));
    let foreign = driver.create_network(blue()).await.expect_err("the addresses are the engine's");
    assert!(foreign.to_string().contains("add --ipam-driver"), "{foreign}");
    let mut own = blue();
    own.ipv4_data[0].address_space = ADDRESS_SPACE.into();
    driver.create_network(own).await.expect("made");
    assert_eq!(fake.state().networks[0].name, "blue");
    // The engine deletes only a network without endpoints, so the driver has missed the deletion of this one.
    driver.create_endpoint(endpoint("e1", "10.1.0.3/24")).await.expect("made");
    driver.delete_network(NetworkRequest { network_id: "n1".into() }).await.expect("forgotten");
    assert_eq!(fake.state().endpoints.len(), 0);
    assert_eq!(fake.state().networks.len(), 0);
}

#[tokio::test]
async fn hosts_that_create_a_network_at_once_choose_one_subnet() {
    for calls in 0..3 {
        let dir = tempfile::tempdir().expect("a directory");
        let (fake, driver) = driver(dir.path(), Scope::Cluster);
        let first = driver.pool_of("shop", None, false).await.expect("a subnet");
        let other = network::with_options("shop", &Options::default(), vec![first.to_string()], Vec::new());
        fake.state().arriving = Some((calls, fake::info(&other)));
        assert_eq!(
            driver.pool_of("shop", None, false).await.expect("a subnet"),
            first,
            "after {calls} calls"
        );
    }
}
