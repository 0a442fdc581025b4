use std::net::Ipv4Addr;

use overlay_common::{MacAddr, arp};
use overlay_model::tables::{
    event::{Event, PortPeer},
    state::State,
};

use super::*;
use crate::agent::{changes::endpoint_changes, fixture};

const CLIENT: Ifindex = Ifindex(7);
const FIRST: &str = "10.1.0.2";
const SECOND: &str = "10.1.0.3";
const TICK: Duration = Duration::from_millis(1);

/// A node with one client in the network blue. The network red has the same subnet.
struct Node {
    state: State,
    addresses: FormerAddresses,
    now: Instant,
}

impl Node {
    /// A node on which `db` of a network has just moved from the first address to the second.
    fn after_move(network: &str) -> Self {
        let mut node =
            Self { state: fixture::state(), addresses: FormerAddresses::default(), now: Instant::now() };
        node.state.apply(Event::PortUp { id: fixture::endpoint(), ifindex: CLIENT, peer: PortPeer::Veth });
        node.run(network, &[("db", FIRST)]);
        node.run(network, &[("db", SECOND)]);
        node
    }

    /// Replaces all containers except the client.
    fn run(&mut self, network: &str, containers: &[(&str, &str)]) {
        let red = "[[network]]\nname = 'red'\nvni = 2\nsubnets = ['10.1.0.0/24']\n";
        let endpoints = containers.iter().map(|(name, ip)| {
            format!("[[endpoint]]\nnetwork = '{network}'\nnode = 'h1'\nname = '{name}'\nips = ['{ip}']\n")
        });
        let after = fixture::state_with(&(endpoints.collect::<String>() + red));
        let event = Event::Cluster(after.cluster().expect("a cluster").clone());
        let changes = endpoint_changes(self.state.cluster().expect("a cluster"), &event);
        self.addresses.change(&changes.expect("changes"), self.now);
        self.state.apply(event);
    }

    /// Waits, drops an ARP request for the first address, and returns the notes.
    fn drop_after(&mut self, wait: Duration) -> Vec<String> {
        self.now += wait;
        let frame =
            arp::announcement(FIRST.parse::<Ipv4Addr>().expect("valid").octets(), MacAddr::new([2; 6]));
        let tables = self.state.tables().expect("tables");
        let names = Names::new(self.state.cluster().expect("a cluster"), &tables);
        self.addresses.record_drop(CLIENT, &frame, &names, self.now);
        self.notes_in(Duration::ZERO)
    }

    fn notes_in(&self, wait: Duration) -> Vec<String> {
        let tables = self.state.tables().expect("tables");
        self.addresses.in_use(&Names::new(self.state.cluster().expect("a cluster"), &tables), self.now + wait)
    }
}

#[test]
fn a_client_is_reported_after_the_grace_period_and_until_it_is_quiet() {
    let mut node = Node::after_move("blue");
    assert!(node.drop_after(GRACE_PERIOD.saturating_sub(TICK)).is_empty());
    let note = "\"db\" has moved from 10.1.0.2 to 10.1.0.3, and packets from blue.02420a010001 to the former address were dropped";
    assert_eq!(node.drop_after(TICK), [note]);
    assert_eq!(node.notes_in(REPORT_TIME.saturating_sub(TICK)), [note]);
    assert!(node.notes_in(REPORT_TIME).is_empty());
}

#[test]
fn only_drops_after_the_containers_return_count() {
    let mut node = Node::after_move("blue");
    node.run("blue", &[]);
    assert!(node.drop_after(GRACE_PERIOD).is_empty());
    node.run("blue", &[("db", SECOND)]);
    assert!(node.drop_after(TICK).is_empty());
    assert_eq!(node.drop_after(GRACE_PERIOD).len(), 1);
    node.run("blue", &[("db", FIRST)]);
    assert!(node.drop_after(GRACE_PERIOD).is_empty());
}

#[test]
fn an_address_in_an_unrouted_network_is_another_address() {
    let notes = ["blue", "red"].map(|network| Node::after_move(network).drop_after(GRACE_PERIOD).len());
    assert_eq!(notes, [1, 0]);
}

#[test]
fn the_oldest_addresses_are_forgotten_beyond_the_limit() {
    for (later, notes) in [(MAX_ADDRESSES - 1, 1), (MAX_ADDRESSES, 0)] {
        let mut node = Node::after_move("blue");
        let other = Endpoint {
            name: Some("other".into()),
            ips: (0..later as u32).map(|number| Ipv4Addr::from_bits(number).into()).collect(),
            ..node.state.cluster().expect("a cluster").endpoints[&fixture::endpoint()].clone()
        };
        node.addresses.change(&[(Some(&other), None)], node.now + TICK);
        assert_eq!(node.drop_after(GRACE_PERIOD).len(), notes);
        assert!(node.addresses.0.len() <= MAX_ADDRESSES);
    }
}
