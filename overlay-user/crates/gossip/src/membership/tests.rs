mod allocated;
mod conflicts;
mod default_routing;
mod hosts;
mod incremental;
mod lease;
mod policies;
mod published;
mod replay;
mod restarts;
mod revoked;
mod routes;
mod services;
mod validation;

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use ipnet::IpNet;
use overlay_model::cluster::{EndpointRequest, error::MembershipError};

use super::{
    blocks::{block_len, blocks_for, free_in},
    known::{Known, Learned},
    machine::Machine,
    record::{Definition, InvalidRecord, Key, Mode, NodeRecord, Record, Stamp},
};

const NODE: &str = r#"{"vteps":["10.88.0.2"],"version":"1.0.0","mode":"up","seq":0}"#;
const ENDPOINT: &str = r#"{"count":7,"vni":42,"ips":["10.1.0.2"]}"#;
const ID: &str = "endpoint/blue.02420a010002";

fn node(number: u8) -> NodeRecord {
    NodeRecord::new(vec![IpAddr::from([10, 88, 0, number])], "1.0.0")
}

fn machine(name: &str, number: u8) -> Machine {
    Machine::new(name, 1, node(number), Vec::new())
}

fn blue() -> Definition {
    Definition {
        subnets: vec!["10.1.0.0/24".parse().expect("a prefix")],
        gateways: vec!["10.1.0.1".parse().expect("an address")],
        routed: true,
        ..Definition::default()
    }
}

/// A network that can be routed to `blue`.
fn red() -> Definition {
    Definition {
        subnets: vec!["10.2.0.0/24".parse().expect("a prefix")],
        gateways: vec!["10.2.0.1".parse().expect("an address")],
        ..blue()
    }
}

fn request(ips: &[&str]) -> EndpointRequest {
    let ips = ips.iter().map(|ip| ip.parse().expect("an address")).collect();
    EndpointRequest { network: "blue".to_owned(), ips, ..EndpointRequest::default() }
}

/// Delivers the pending changes of `from` to `to`.
fn deliver(from: &mut Machine, to: &mut Machine) {
    let name = from.name().to_owned();
    for change in from.take_changes() {
        let value = change.record.as_ref().map(Record::text);
        to.learn(&name, 1, &change.key.to_string(), value.as_deref());
    }
    to.record_heartbeat(&name);
}

/// Restarts h1 without its saved state, and delivers its records to `to`.
fn restart_h1_empty(to: &mut Machine) {
    let mut again = Machine::new("h1", 2, node(1), Vec::new());
    for change in again.take_changes() {
        let value = change.record.map(|record| record.text());
        to.learn("h1", 2, &change.key.to_string(), value.as_deref());
    }
}

/// Exchanges pending changes in both directions, and checks that the views agree.
fn sync(one: &mut Machine, two: &mut Machine) {
    deliver(one, two);
    deliver(two, one);
    assert_eq!(one.view(), two.view());
}

#[test]
fn records_round_trip() {
    for (key, value) in [
        ("node", NODE),
        (ID, ENDPOINT),
        ("block/blue/10.1.0.0/26", r#"{"count":3}"#),
        (
            "network/blue",
            r#"{"stamp":{"count":1,"node":"h1"},"network":{"vni":42,"subnets":["10.1.0.0/24"]}}"#,
        ),
        ("network/blue", r#"{"stamp":{"count":2,"node":"h1"},"network":null}"#),
        ("revocation/h3.example", r#"{"stamp":{"count":2,"node":"h1"},"revoked":true}"#),
        ("route/blue.red", r#"{"stamp":{"count":2,"node":"h1"},"vnis":[42,43]}"#),
        ("route/blue.red", r#"{"stamp":{"count":2,"node":"h1"},"vnis":null}"#),
        (
            "published/8080/tcp",
            r#"{"stamp":{"count":2,"node":"h1"},"to":{"vni":42,"service":"blue.web","port":80}}"#,
        ),
        ("published/53/udp", r#"{"stamp":{"count":2,"node":"h1"},"to":null}"#),
        ("service/blue.web.1", r#"{"stamp":{"count":2,"node":"h1"},"rev":7,"service":null}"#),
        (
            "service/blue.web",
            r#"{"stamp":{"count":1,"node":"h1"},"service":{"vni":42,"vips":["10.1.0.9"],"ports":["80:8080","53/udp"],"tasks":["10.1.0.2+1+a","fd00:1::1"],"label":"web"}}"#,
        ),
    ] {
        let parsed: Key = key.parse().expect("a key");
        assert_eq!(parsed.to_string(), key);
        assert_eq!(Record::parse(&parsed, value).expect("a record").text(), value);
    }
}

#[test]
fn invalid_records_are_rejected() {
    let long = format!(r#"{{"vteps":["10.88.0.2"],"version":"{}","mode":"up"}}"#, "1".repeat(4096));
    for (key, value, why) in [
        ("", "", InvalidRecord::Key),
        ("endpoint/blue", ENDPOINT, InvalidRecord::Key),
        ("network/a.b", "{}", InvalidRecord::Key),
        ("service/blue", "{}", InvalidRecord::Key),
        ("revocation/a b", r#"{"stamp":{"count":2,"node":"h1"},"revoked":true}"#, InvalidRecord::Key),
        ("something/new", "{}", InvalidRecord::Key),
        ("route/red.blue", r#"{"stamp":{"count":2,"node":"h1"},"vnis":[42,43]}"#, InvalidRecord::Key),
        ("route/blue.red", r#"{"stamp":{"count":2,"node":"h1"},"vnis":[42,0]}"#, InvalidRecord::Value),
        ("route/blue.red", r#"{"stamp":{"count":2,"node":"h1"},"vnis":[42]}"#, InvalidRecord::Value),
        (
            "service/blue.web",
            r#"{"stamp":{"count":1,"node":"h1"},"service":{"vni":42,"vips":[]}}"#,
            InvalidRecord::Value,
        ),
        ("block/blue/10.1.0.1/26", r#"{"count":3}"#, InvalidRecord::Key),
        ("node", ENDPOINT, InvalidRecord::Value),
        ("node", &long, InvalidRecord::Value),
        (ID, r#"{"count":7,"vni":42,"ips":[]}"#, InvalidRecord::Value),
        (ID, r#"{"count":18446744073709551615,"vni":42,"ips":["10.1.0.2"]}"#, InvalidRecord::Value),
        (
            "network/blue",
            r#"{"stamp":{"count":1,"node":"h1"},"network":{"vni":0,"subnets":["10.1.0.0/24"]}}"#,
            InvalidRecord::Value,
        ),
    ] {
        assert_eq!(Known::default().learn("h2", 1, key, Some(value)), Learned::Invalid(why), "{key} {value}");
    }
    assert_eq!(Known::default().learn("h2", 1, ID, Some(ENDPOINT)), Learned::Changed { count: 7 });
}

#[test]
fn later_claim_wins_and_node_name_breaks_ties() {
    let stamp = |count, node: &str| Stamp { count, node: node.to_owned() };
    assert!(stamp(2, "h2") > stamp(1, "h1"));
    assert!(stamp(2, "h1") > stamp(2, "h2"));
}

#[test]
fn node_record_is_last_in_each_batch() {
    let mut one = machine("h1", 1);
    let seq = |changes: &[super::machine::Change]| match changes {
        [.., last] => match &last.record {
            Some(Record::Node(node)) => Some(node.seq),
            _ => None,
        },
        [] => None,
    };
    assert_eq!(seq(&one.take_changes()), Some(1));
    assert_eq!(seq(&one.take_changes()), None, "nothing has changed");
    one.set_mode(Mode::Upgrading);
    one.create_network("blue", None, blue()).expect("created");
    let changes = one.take_changes();
    assert_eq!((changes.len(), seq(&changes)), (3, Some(2)), "the network, its lineage and the node");
}

#[test]
fn blocks_cover_the_subnet_and_yield_valid_addresses() {
    for (subnet, len, count) in [
        ("10.1.0.0/16", 26, 1024),
        ("10.1.0.0/24", 28, 16),
        ("10.1.0.0/31", 32, 2),
        ("fd00:1::/64", 112, 4096),
    ] {
        let subnet: IpNet = subnet.parse().expect("a prefix");
        assert_eq!((block_len(&subnet), blocks_for(&subnet, &subnet, "h1").len()), (len, count), "{subnet}");
    }
    let network = Definition { vni: 42, gateways: Vec::new(), ..blue() }.named("blue").expect("a network");
    let block: IpNet = "10.1.0.0/30".parse().expect("a prefix");
    let free = |taken: &[&str]| {
        let taken: BTreeSet<IpAddr> = taken.iter().map(|ip| ip.parse().expect("an address")).collect();
        free_in(&block, &network, &[], |ip| taken.contains(&ip)).map(|ip| ip.to_string())
    };
    assert_eq!(free(&[]).as_deref(), Some("10.1.0.1"), "not the network address");
    assert_eq!(
        free(&["10.1.0.1", "10.1.0.2"]).as_deref(),
        Some("10.1.0.3"),
        "the last address of a block is usable"
    );
    assert_eq!(free(&["10.1.0.1", "10.1.0.2", "10.1.0.3"]), None);
}

#[test]
fn addresses_are_allocated_after_the_block_settles() {
    let mut one = machine("h1", 1);
    one.create_network("blue", None, blue()).expect("created");
    assert_eq!(one.add_endpoint(request(&[])), Err(MembershipError::Settling));
    for step in 1..=20 {
        one.tick(Duration::from_millis(100 * step));
    }
    let first = one.add_endpoint(request(&[])).expect("settled");
    let second = one.add_endpoint(request(&[])).expect("of the same block");
    assert_ne!(first, second);
}
