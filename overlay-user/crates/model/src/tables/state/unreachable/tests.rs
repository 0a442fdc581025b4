//! Tests which destinations are unreachable, and for how long.

use std::net::Ipv4Addr;

use super::*;
use crate::{
    cluster::{Endpoint, EndpointId, Route, vip_mac},
    tables::event::{Event, PortPeer},
};

const CLUSTER: &str = r#"
node = [{ name = "h1", vtep = "10.88.0.1" }]
network = [
    { name = "front", vni = 1, subnets = ["10.1.0.0/24"], gateways = ["10.1.0.1"], egress = true },
    { name = "back", vni = 2, subnets = ["10.2.0.0/16"], gateways = ["10.2.0.1"] },
]
endpoint = [{ network = "back", node = "h1", ips = ["10.2.0.2"] }]
"#;
const DB: [&str; 1] = ["10.2.0.2/32"];

struct Node {
    state: State,
    routed: RoutedAddresses,
    cluster: Cluster,
}

impl Node {
    /// A node with a container in `front`, and a number of containers in `back`.
    fn new(is_encrypted: bool, servers: usize) -> Self {
        let mut cluster = Cluster::parse(CLUSTER).expect("valid");
        cluster.networks.values_mut().for_each(|network| network.encrypted = is_encrypted);
        let first = cluster.endpoints_of("back").next().expect("one").1.clone();
        for ip in (0x0a02_0002..).take(servers).map(|bits| Ipv4Addr::from_bits(bits).into()) {
            let endpoint = Endpoint { ips: vec![ip], mac: vip_mac(ip), ..first.clone() };
            cluster.endpoints.insert(endpoint.id(), endpoint);
        }
        let mut node =
            Self { state: State::new("h1".into(), 4789), routed: RoutedAddresses::default(), cluster };
        node.start_client(10);
        node
    }

    fn start_client(&mut self, ifindex: u32) {
        let id = EndpointId::new("front", vip_mac([10, 1, 0, 2].into()));
        self.state.apply(Event::PortUp { id, ifindex: Ifindex(ifindex), peer: PortPeer::Veth });
    }

    fn unreachable(&mut self, is_routed: bool, host_route: &str) -> Vec<String> {
        self.cluster.routes = is_routed.then(|| Route::new("front", "back")).into_iter().collect();
        self.state.apply(Event::Cluster(self.cluster.clone()));
        self.routed = self.routed.updated(&self.state);
        self.routed.apply(&mut self.state, || host_route.parse().into_iter().collect());
        self.state.unreachable_from(&self.cluster.networks["front"]).map(|to| to.to_string()).collect()
    }
}

#[test]
fn a_routed_address_stays_unreachable_until_its_clients_have_stopped() {
    let mut node = Node::new(false, 1);
    assert!(node.unreachable(false, "").is_empty(), "there has been no route");
    assert!(node.unreachable(true, "").is_empty());
    assert_eq!(node.unreachable(false, "10.2.0.0/24"), DB);
    node.cluster.endpoints.clear();
    node.cluster.networks.remove("back");
    assert_eq!(node.unreachable(false, ""), DB);
    node.start_client(11);
    assert!(node.unreachable(false, "").is_empty());
}

#[test]
fn an_address_of_another_encrypted_network_needs_a_route_of_the_host() {
    let mut node = Node::new(true, 1);
    for route in ["", "0.0.0.0/1", "8.0.0.0/6", "10.2.1.0/24"] {
        assert_eq!(node.unreachable(false, route), DB, "{route}");
    }
    for route in ["10.0.0.0/7", "10.2.0.0/24", "10.2.0.2/32"] {
        assert!(node.unreachable(false, route).is_empty(), "{route}");
    }
}

#[test]
fn the_subnet_replaces_too_many_addresses() {
    for is_encrypted in [false, true] {
        let [at_limit, beyond] = [MAX_ADDRESSES, MAX_ADDRESSES + 1].map(|servers| {
            let mut node = Node::new(is_encrypted, servers);
            node.unreachable(!is_encrypted, "");
            node.unreachable(false, "")
        });
        assert_eq!(at_limit.len(), MAX_ADDRESSES);
        assert_eq!(beyond, ["10.2.0.0/16"]);
    }
}
