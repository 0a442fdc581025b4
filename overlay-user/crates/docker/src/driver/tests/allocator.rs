//! Tests the IPAM driver with a model of swarmkit's allocator (`networkallocator.go`).

use std::collections::HashMap;

use super::*;

/// The subnets of the network.
const SUBNETS: [&str; 2] = ["10.1.0.0/24", "fd00:1::/64"];

/// An allocator for one leadership term. Its state is lost when the term ends.
struct Allocator<'a> {
    driver: &'a Tested,
    pools: Vec<String>,
    /// The pool of each address, keyed by the response string.
    endpoints: HashMap<String, String>,
}

impl<'a> Allocator<'a> {
    /// Allocates or restores the network. The pool order is arbitrary, as in a Go map.
    async fn become_leader(driver: &'a Tested, is_reversed: bool) -> Self {
        let mut pools = Vec::new();
        let mut ipv4_data = Vec::new();
        for subnet in SUBNETS {
            let request = RequestPool { pool: subnet.into(), ..RequestPool::default() };
            let pool = driver.request_pool(request).await.expect("a pool");
            let gateway = PoolRequest {
                pool_id: pool.pool_id.clone(),
                options: options(&[("RequestAddressType", "com.docker.network.gateway")]),
                ..PoolRequest::default()
            };
            let gateway = driver.request_address(gateway).await.expect("a gateway").address;
            ipv4_data.push(Pool { pool: subnet.into(), gateway, ..Pool::default() });
            pools.push(pool.pool_id);
        }
        let request = AllocateNetwork { network_id: "n1".into(), ipv4_data, ..AllocateNetwork::default() };
        driver.allocate_network(request).await.expect("made");
        if is_reversed {
            pools.reverse();
        }
        Self { driver, pools, endpoints: HashMap::new() }
    }

    /// `allocateNetworkIPs`: the first pool that responds wins, and an error aborts.
    async fn allocate(&mut self, requested: &str) -> DriverResult<String> {
        let pool_id = self.pools[0].clone();
        let address = requested.split('/').next().unwrap_or_default().to_owned();
        let request = PoolRequest { pool_id: pool_id.clone(), address, options: options(&[]) };
        let response = self.driver.request_address(request).await?.address;
        self.endpoints.insert(response.clone(), pool_id);
        Ok(response)
    }

    /// `releaseEndpoints`: releases to the pool that allocated the address.
    fn release(&mut self, address: &str) {
        let pool_id = self.endpoints.remove(address).expect("it is known by this text");
        let address = address.split('/').next().unwrap_or_default().to_owned();
        let request = PoolRequest { pool_id, address, ..PoolRequest::default() };
        self.driver.release_address(&request).expect("released");
    }

    /// Removes the network.
    async fn remove(self) {
        self.driver.free_network(NetworkRequest { network_id: "n1".into() }).await.expect("freed");
        for pool_id in self.pools {
            self.driver.release_pool(&PoolRequest { pool_id, ..PoolRequest::default() }).expect("released");
        }
    }
}

fn options(more: &[(&str, &str)]) -> BTreeMap<String, String> {
    let all = more.iter().chain(&[("com.docker.network.ipam.serial", "true")]);
    all.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn is_allocated(driver: &Tested, ip: &str) -> bool {
    let (pool, ip) = (SUBNETS[0].parse().expect("a prefix"), ip.parse().expect("an address"));
    driver.read(|content| content.allocations.has(pool, ip))
}

fn nothing_is_allocated(driver: &Tested) -> bool {
    driver.read(|content| content.allocations == crate::address_pools::Allocations::default())
}

#[tokio::test]
async fn any_pool_of_a_network_can_allocate_its_addresses() {
    for is_reversed in [false, true] {
        let dir = tempfile::tempdir().expect("a directory");
        let (fake, driver) = driver(dir.path(), Scope::Swarm);
        let mut allocator = Allocator::become_leader(&driver, is_reversed).await;
        for (requested, response) in [("10.1.0.3", "10.1.0.3/24"), ("fd00:1::9", "fd00:1::9/64")] {
            assert_eq!(allocator.allocate(requested).await.expect("it is there"), response);
        }
        let other = RequestPool { pool: "10.2.0.0/24".into(), ..RequestPool::default() };
        driver.request_pool(other).await.expect("another network's");
        for wrong in ["10.2.0.3", "10.3.0.3"] {
            allocator.allocate(wrong).await.expect_err("outside the network's pools");
        }
        // Meanwhile the address is not allocated again through its own pool.
        let id = driver.request_pool(RequestPool { pool: SUBNETS[0].into(), ..RequestPool::default() });
        let request = PoolRequest { pool_id: id.await.expect("a pool").pool_id, ..PoolRequest::default() };
        fake.state().leased = 1;
        let host = driver.request_address(request.clone()).await.expect("another").address;
        assert_eq!(host, "10.1.0.4/24");
        allocator.release("10.1.0.3/24");
        assert!(!is_allocated(&driver, "10.1.0.3"));
        allocator.release("fd00:1::9/64");
        allocator.remove().await;
        driver.release_pool(&request).expect("released");
        assert!(!is_allocated(&driver, "10.1.0.4"));
    }
}

#[tokio::test]
async fn a_reelected_leader_holds_each_address_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_, driver) = driver(dir.path(), Scope::Swarm);
    let mut first = Allocator::become_leader(&driver, false).await;
    let kept = first.allocate("").await.expect("one");
    let gone = first.allocate("").await.expect("one");
    let ip = |address: &str| address.split('/').next().unwrap_or_default().to_owned();
    // Leadership moves away and comes back.
    for is_reversed in [true, false] {
        let mut again = Allocator::become_leader(&driver, is_reversed).await;
        assert_eq!(again.allocate(&kept).await.expect("restored"), kept, "the store has this text");
        assert!(is_allocated(&driver, &ip(&kept)) && !is_allocated(&driver, &ip(&gone)));
        if !is_reversed {
            again.release(&kept);
            assert!(!is_allocated(&driver, &ip(&kept)));
            again.remove().await;
            assert!(nothing_is_allocated(&driver));
        }
    }
}

#[tokio::test]
async fn an_ipv6_conflict_names_the_default_ipam_whatever_the_agent_says() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_, driver) = driver(dir.path(), Scope::Swarm);
    let ipv6_data = vec![Pool { pool: SUBNETS[1].into(), ..Pool::default() }];
    driver.create_network(CreateNetwork { ipv6_data, ..vni("42") }).await.expect("made");
    let request = |id| {
        let mut request = endpoint(id, "10.1.0.3/24");
        request.interface.address_ipv6 = "fd00:1::2/64".into();
        request
    };
    driver.create_endpoint(request("e1")).await.expect("made");
    // The endpoint now belongs to another driver.
    driver.update(|content| content.endpoints.clear()).expect("saved");
    let error = driver.create_endpoint(request("e2")).await.expect_err("the address is taken");
    assert!(error.to_string().contains("--ipam-driver"), "{error}");
}
