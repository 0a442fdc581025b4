use std::net::Ipv4Addr;

use overlay_common::{MacAddr, arp};
use overlay_model::{
    cluster::Identity,
    tables::{
        event::{Event, PortPeer},
        state::State,
    },
};

use super::{super::former_addresses::MAX_ADDRESSES, *};
use crate::agent::{changes::endpoint_changes, fixture};

const CLIENT: Ifindex = Ifindex(7);
const FIRST: &str = "10.1.0.2";
const SECOND: &str = "10.1.0.3";
const RED: &str = "[[network]]\nname = 'red'\nvni = 2\nsubnets = ['10.1.0.0/24']\n";
const TICK: Duration = Duration::from_millis(1);
const MOVED: &str = "\"db\" has moved from 10.1.0.2 to 10.1.0.3, and packets from blue.02420a010001 to the former address were dropped";
const UNUSED: &str =
    "no container has 10.1.0.2, and packets from blue.02420a010001 to that address were dropped";

/// A node with one client in the network blue. The network red has the same subnet.
struct Node {
    state: State,
    clients: StaleClients,
    now: Instant,
}

impl Node {
    /// A node on which `db` of a network has just moved from the first address to the second.
    fn after_move(network: &str) -> Self {
        let mut node =
            Self { state: fixture::state(), clients: StaleClients::default(), now: Instant::now() };
        node.state.apply(Event::PortUp { id: fixture::endpoint(), ifindex: CLIENT, peer: PortPeer::Veth });
        node.run(network, &[("db", FIRST)]);
        node.run(network, &[("db", SECOND)]);
        node
    }

    /// Replaces all containers except the client. The name `PROJECT-SERVICE-N` stands for a container of Compose.
    fn run(&mut self, network: &str, containers: &[(&str, &str)]) {
        let endpoints = containers.iter().map(|(name, ip)| {
            format!("[[endpoint]]\nnetwork = '{network}'\nnode = 'h1'\nname = '{name}'\nips = ['{ip}']\n")
        });
        let after = fixture::state_with(&(endpoints.collect::<String>() + RED));
        let mut after = after.cluster().expect("a cluster").clone();
        for endpoint in after.endpoints.values_mut() {
            let parts: Vec<_> = endpoint.name.iter().flat_map(|name| name.split('-')).collect();
            let [project, service, _] = parts[..] else { continue };
            let (compose, aliases) = (format!("{project}/{service}").parse().ok(), vec![service.to_owned()]);
            endpoint.identity = Some(Identity { compose, aliases, ..Identity::default() }.into());
        }
        let event = Event::Cluster(after);
        let changes = endpoint_changes(self.state.cluster().expect("a cluster"), &event);
        self.clients.change(&changes.expect("changes"), self.now);
        self.state.apply(event);
    }

    /// Drops an ARP request of the client.
    fn drop_request(&mut self, target: Ipv4Addr) {
        let frame = arp::announcement(target.octets(), MacAddr::new([2; 6]));
        let tables = self.state.tables().expect("tables");
        let names = Names::new(self.state.cluster().expect("a cluster"), &tables);
        self.clients.record_drop(CLIENT, DropReason::UnknownNeigh, &frame, &names, self.now);
    }

    /// Lets the client send to the first address for a time, and returns the notes.
    fn send_for(&mut self, time: Duration) -> Vec<String> {
        for wait in [Duration::ZERO, time] {
            self.now += wait;
            self.drop_request(FIRST.parse().expect("valid"));
        }
        self.notes_in(Duration::ZERO)
    }

    /// Lets the client send once to each of several other addresses.
    fn scan(&mut self, count: usize) {
        self.now += TICK;
        (100..).take(count).for_each(|host| self.drop_request(Ipv4Addr::new(10, 1, 0, host)));
    }

    fn notes_in(&self, wait: Duration) -> Vec<String> {
        let tables = self.state.tables().expect("tables");
        self.clients.notes(&Names::new(self.state.cluster().expect("a cluster"), &tables), self.now + wait)
    }
}

#[test]
fn a_client_is_reported_after_the_grace_period_and_until_it_is_quiet() {
    let mut node = Node::after_move("blue");
    assert!(node.send_for(GRACE_PERIOD.saturating_sub(TICK)).is_empty());
    assert_eq!(node.send_for(TICK), [MOVED]);
    assert_eq!(node.notes_in(REPORT_TIME.saturating_sub(TICK)), [MOVED]);
    assert!(node.notes_in(REPORT_TIME).is_empty());
}

#[test]
fn one_packet_suffices_once_the_grace_period_after_the_return_is_over() {
    for (wait, notes) in [(GRACE_PERIOD.saturating_sub(TICK), &[][..]), (GRACE_PERIOD, &[MOVED])] {
        let mut node = Node::after_move("blue");
        node.run("blue", &[]);
        node.now += REPORT_TIME;
        node.run("blue", &[("db", SECOND)]);
        node.now += wait;
        assert_eq!(node.send_for(Duration::ZERO), notes);
    }
}

#[test]
fn the_note_names_the_last_owner_that_has_moved() {
    for (running, owner) in [("db", "\"db\""), ("cache", "\"cache\"")] {
        let mut node = Node::after_move("blue");
        node.send_for(GRACE_PERIOD);
        node.run("blue", &[("db", SECOND), ("cache", FIRST)]);
        node.run("blue", &[(running, SECOND)]);
        assert_eq!(node.send_for(GRACE_PERIOD), [MOVED.replace("\"db\"", owner)]);
    }
}

#[test]
fn only_drops_after_the_containers_return_count() {
    let mut node = Node::after_move("blue");
    node.run("blue", &[]);
    assert!(node.send_for(GRACE_PERIOD).is_empty());
    node.run("blue", &[("db", SECOND)]);
    assert!(node.send_for(TICK).is_empty());
    assert_eq!(node.send_for(GRACE_PERIOD).len(), 1);
    node.run("blue", &[("db", FIRST)]);
    assert!(node.send_for(GRACE_PERIOD).is_empty());
}

#[test]
fn an_address_in_an_unrouted_network_is_another_address() {
    let notes = ["blue", "red"].map(|network| Node::after_move(network).send_for(GRACE_PERIOD));
    assert_eq!(notes, [[MOVED], [UNUSED]]);
}

#[test]
fn the_oldest_addresses_are_forgotten_beyond_the_limit() {
    for (later, note) in [(MAX_ADDRESSES - 1, MOVED), (MAX_ADDRESSES, UNUSED)] {
        let mut node = Node::after_move("blue");
        let other = Endpoint {
            name: Some("other".into()),
            ips: (0..later as u32).map(|number| Ipv4Addr::from_bits(number).into()).collect(),
            ..node.state.cluster().expect("a cluster").endpoints[&fixture::endpoint()].clone()
        };
        node.clients.change(&[(Some(&other), None)], node.now + TICK);
        assert!(node.clients.former.len() <= MAX_ADDRESSES);
        assert_eq!(node.send_for(GRACE_PERIOD), [note]);
    }
}

#[test]
fn a_restarted_agent_reports_the_client_until_the_address_is_used() {
    let mut node = Node { clients: StaleClients::default(), ..Node::after_move("blue") };
    assert_eq!(node.send_for(GRACE_PERIOD), [UNUSED]);
    node.run("blue", &[("db", FIRST)]);
    assert!(node.send_for(GRACE_PERIOD).is_empty());
}

#[test]
fn a_client_that_started_before_a_service_is_reported_until_the_service_has_the_address() {
    let cases = [("blue", FIRST, &[][..]), ("blue", SECOND, &[UNUSED]), ("red", FIRST, &[UNUSED])];
    for (network, vip, notes) in cases {
        let mut node = Node { clients: StaleClients::default(), ..Node::after_move("blue") };
        assert_eq!(node.send_for(GRACE_PERIOD), [UNUSED]);
        let service = format!("[[service]]\nnetwork = '{network}'\nname = 'web'\nvip = '{vip}'\n");
        let after = fixture::state_with(&(service + RED));
        node.state.apply(Event::Cluster(after.cluster().expect("a cluster").clone()));
        assert_eq!(node.notes_in(TICK), notes, "{vip} in {network}");
    }
}

#[test]
fn another_container_of_the_service_is_the_successor() {
    for (successor, notes) in [("shop-db-2", &[MOVED][..]), ("shop-web-1", &[]), ("blog-db-1", &[])] {
        let mut node = Node::after_move("blue");
        node.run("blue", &[("shop-db-1", FIRST)]);
        node.run("blue", &[(successor, SECOND)]);
        assert_eq!(node.send_for(GRACE_PERIOD), notes, "{successor}");
    }
}

#[test]
fn the_next_holder_of_the_address_is_named() {
    let mut node = Node::after_move("blue");
    node.send_for(GRACE_PERIOD);
    node.run("blue", &[("db", SECOND), ("cache", FIRST)]);
    assert_eq!(node.notes_in(TICK), [MOVED.replace("were dropped", "now go to \"cache\"")]);
}

#[test]
fn a_scan_gets_no_note_and_displaces_no_reported_address() {
    for (time, scanned, notes) in
        [(TICK, MAX_TARGETS - 1, 1), (TICK, MAX_TARGETS, 0), (GRACE_PERIOD, 2 * MAX_TARGETS, 1)]
    {
        let mut node = Node { clients: StaleClients::default(), ..Node::after_move("blue") };
        node.send_for(time);
        node.scan(scanned);
        node.now += GRACE_PERIOD;
        assert_eq!(node.send_for(TICK).len(), notes, "{scanned} addresses");
        assert_eq!(node.clients.targets[&CLIENT].len(), MAX_TARGETS);
    }
}

#[test]
fn the_number_of_notes_is_limited() {
    for addresses in [MAX_NOTES, MAX_NOTES + 1] {
        let mut node = Node::after_move("blue");
        node.scan(addresses);
        node.now += GRACE_PERIOD;
        node.scan(addresses);
        assert_eq!(node.notes_in(TICK).len(), MAX_NOTES);
    }
}
