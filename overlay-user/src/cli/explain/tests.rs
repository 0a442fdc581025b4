//! The causes that need no real fault; the tier `cluster` injects the others.

use overlay_api::{
    sample::flow,
    types::{Flow, FlowVerdict},
};
use overlay_host::traffic::Probe;
use overlay_model::problem::Setup;
use serde_json::{from_value, json};

use super::{
    cause::{find, without_probe},
    evidence::Evidence,
    path::{Directory, Path},
    probe::Observation,
};

/// `web` is on this node in two networks. `db` and `cache` are on another, in one each; `far` is in a third.
fn path(to: &str) -> anyhow::Result<Path> {
    let endpoint = |network: &str, number: u8, name: &str| {
        json!({
            "id": format!("{network}.02420a01000{number}"), "network": network, "name": name, "mac": "",
            "ips": [format!("10.1.0.{number}")], "node": format!("h{}", number.min(2)), "local": number == 1,
            "state": if number == 1 { "ready" } else { "remote" },
        })
    };
    let endpoints =
        [("blue", 1, "web"), ("red", 1, "web"), ("blue", 2, "db"), ("red", 3, "cache"), ("green", 4, "far")];
    let network = |name| json!({ "name": name, "vni": 1, "subnets": ["10.1.0.0/24"], "encrypted": false });
    let directory = Directory {
        endpoints: from_value(json!(
            endpoints.map(|(network, number, name)| endpoint(network, number, name))
        ))?,
        networks: from_value(json!(["blue", "red", "green"].map(network)))?,
        services: Vec::new(),
        routes: Vec::new(),
        nodes: Vec::new(),
        published: Vec::new(),
    };
    directory.path("web", to, Probe::Tcp(80))
}

#[test]
fn the_probe_starts_in_the_network_of_its_destination() {
    let network = |to| path(to).expect("a path").from.network;
    assert_eq!(["db", "cache", "10.1.0.3"].map(network), ["blue", "red", "red"]);
    assert_eq!(without_probe(&path("far").expect("a path")).expect("a cause").code, "no_common_network");
    assert!(path("10.1.0.4").expect("a path").servers.is_empty(), "that address is another network's");
    assert!(path("cahce").err().expect("unknown").to_string().contains("did you mean \"cache\"?"));
}

#[test]
fn other_traffic_of_the_container_is_not_taken_for_the_probe() {
    let path = path("db").expect("a path");
    let udp = Flow { protocol: "udp".into(), ..flow("web", "db", 80) };
    assert_eq!(
        [flow("web", "db", 80), flow("web", "db", 81), udp].map(|flow| path.has(&flow)),
        [true, false, false]
    );
}

#[test]
fn a_node_that_cannot_be_asked_is_not_blamed() {
    let (path, left) = (path("db").expect("a path"), Flow { node: "h1".into(), ..flow("web", "db", 80) });
    let code = |unasked: &[&str], flows: &[Flow]| {
        let unasked = unasked.iter().map(|node| (*node).to_owned()).collect();
        let client = Observation { is_up: true, ..Observation::default() };
        find(&path, &Evidence { client, flows: flows.to_vec(), unasked, ..Evidence::default() }).code
    };
    let both = [left, flow("web", "db", 80)];
    assert_eq!(
        [code(&["h2"], &both[..1]), code(&[], &both[..1]), code(&[], &both)],
        ["node_not_asked", "lost_on_underlay", "no_reply"]
    );
}

#[test]
fn a_neighbour_table_is_not_blamed_while_a_node_is_declared_dead() {
    let dropped =
        Flow { verdict: FlowVerdict::Dropped, reason: Some("unknown_mac".into()), ..flow("web", "db", 80) };
    let code = |is_withdrawn| {
        let evidence = Evidence {
            flows: vec![dropped.clone()],
            unasked: ["h2".into()].into(),
            is_withdrawn,
            ..Evidence::default()
        };
        find(&path("db").expect("a path"), &evidence).code
    };
    assert_eq!([code(true), code(false)], ["node_dead", "unknown_mac"]);
}

#[test]
fn a_host_without_access_to_other_nodes_gets_the_command_that_grants_it() {
    let cause = |name: &str, has_access| {
        let mut path = path("db").expect("a path");
        (path.from.name, path.network.host) = (Some(name.into()), has_access);
        find(&path, &Evidence::default())
    };
    assert!(cause("host-h1", false).fix.contains("`overlay network update blue --host`"));
    for other in [cause("host-h1", true), cause("web", false)] {
        assert_ne!(other.code, "no_host_access");
    }
    let mut path = path("db").expect("a path");
    path.from.name = Some("host-h1".into());
    let in_swarm = find(&path, &Evidence { setup: Setup::Swarm, ..Evidence::default() });
    assert!(in_swarm.code == "no_host_access" && !in_swarm.fix.contains("--host"), "{}", in_swarm.fix);
}
