//! Nodes behind NAT, as far as no WireGuard is needed.

use std::fs;

use overlay_lab::{run, translation::wait_switched, wait_for};
use overlay_tests::{
    LabBuilder,
    fleet::Fleet,
    sites::{NatRouter, private, public},
    support::{self, Drops, SUBNETS, addresses, wait_healthy},
    transfer::{Pair, listen},
};
use overlay_user::api::types::{NatPath, NodeState};

use crate::{CONVERGE_TIMEOUT, container, transfers, wait_reachable};

/// Puts a host behind a 1:1 NAT, and tells it its public address.
fn add_server(site: &NatRouter, fleet: &mut Fleet, host: usize, inside: u8) {
    let outside = public(101 + host as u8);
    site.add_translated(&mut fleet.lab, host, private(inside), outside);
    fleet.lab.hosts[host].set_node("public_address", &outside.to_string()).expect("set");
}

fn wait_for_path(fleet: &Fleet, from: usize, to: usize, path: NatPath) {
    wait_for(&format!("h{} has the path {path:?} to h{}", from + 1, to + 1), 2 * CONVERGE_TIMEOUT, || {
        fleet.nodes(from).iter().any(|node| node.name == fleet.name(to) && node.path == Some(path))
    });
}

/// Waits until a host's only problem is `way_blocked`, with this text in its message or its fix.
fn wait_blocked(fleet: &Fleet, host: usize, text: &str) {
    wait_for(&format!("h{} says {text:?}", host + 1), 2 * CONVERGE_TIMEOUT, || {
        matches!(&fleet.status(host).problems[..],
            [only] if only.code == "way_blocked" && (only.message.contains(text) || only.fix.contains(text)))
    });
}

#[test]
fn sites_with_equal_private_addresses_form_one_network() {
    // h1 and h2 share a site, h3 has h2's private address at another, and h4 has a public address on its NIC.
    let mut fleet = Fleet::unstarted("sites", 4);
    let sites =
        [("r1", 51), ("r2", 52)].map(|(name, number)| NatRouter::new(&fleet.lab, name, public(number)));
    for (site, host, inside) in [(0, 0, 4), (0, 1, 5), (1, 2, 5)] {
        add_server(&sites[site], &mut fleet, host, inside);
    }
    fleet.start();
    fleet.populate();
    wait_reachable(&fleet);
    for (from, to, path) in [(0, 1, NatPath::Private), (0, 2, NatPath::Public), (2, 1, NatPath::Public)] {
        wait_for_path(&fleet, from, to, path);
    }
    for (from, to) in [(0, 1), (0, 2), (2, 1), (3, 2), (1, 3)] {
        assert!(transfers(container(&fleet, from), container(&fleet, to)), "{from} to {to}");
    }
    let overlay = |args: &[&str]| run(fleet.lab.hosts[0].overlay().args(args)).expect("it succeeds");
    assert!(overlay(&["ping", "h3"]).starts_with("reply from h3 (10.88.0.103)"));
    assert!(overlay(&["node", "list"]).contains("10.88.0.103"));
    assert!(overlay(&["check"]).contains("path to h3"));
    let perf = overlay(&["perf", "h3", "--duration", "100ms"]);
    assert!(perf.contains("only a network can be tested"), "{perf}");
    wait_healthy(&fleet.lab, CONVERGE_TIMEOUT);

    fleet.lab.hosts[2].kill_agent().expect("killed");
    fleet.wait_for_states(0, &[2], NodeState::AgentDown, CONVERGE_TIMEOUT);
    assert!(transfers(container(&fleet, 0), container(&fleet, 2)), "without its agent");

    fleet.lab.hosts[2].set_node("name", "h2").expect("set");
    let refusal = fleet.lab.hosts[2].start_agent().expect_err("the name is taken").to_string();
    assert!(refusal.contains("named \"h2\" is in the cluster, at 10.88.0.102"), "{refusal}");
}

#[test]
fn an_unencrypted_network_does_not_fail_over_to_the_public_address() {
    let mut fleet = Fleet::unstarted("pinned", 2);
    let site = NatRouter::new(&fleet.lab, "r1", public(51));
    add_server(&site, &mut fleet, 0, 4);
    add_server(&site, &mut fleet, 1, 5);
    // Control: the public addresses work, until the private ones do.
    site.isolate(["h1", "h2"], true);
    fleet.start();
    fleet.populate();
    wait_reachable(&fleet);
    wait_for_path(&fleet, 0, 1, NatPath::Public);
    site.isolate(["h1", "h2"], false);
    wait_for_path(&fleet, 0, 1, NatPath::Private);
    wait_for_path(&fleet, 1, 0, NatPath::Private);
    wait_reachable(&fleet);

    // One agent remembers the private path, and the other has lost its state.
    site.isolate(["h1", "h2"], true);
    fleet.lab.hosts.iter_mut().for_each(|host| host.stop_agent().expect("stopped"));
    fleet.lab.hosts[1].remove_state_file("nat.json").expect("removed");
    fleet.lab.hosts.iter_mut().for_each(|host| host.start_agent().expect("started"));
    wait_blocked(&fleet, 0, "do not fail over to the public address of h2");
    wait_blocked(&fleet, 1, "h1");
    fleet.wait_connected();
    for (from, to) in [(0, 1), (1, 0)] {
        let rows = support::dump(&fleet.lab.hosts[from], "fdb");
        assert!(!rows.iter().any(|row| row["vtep"] == public(101 + to as u8).to_string()), "{rows:?}");
        assert!(!container(&fleet, from).netns.ping(container(&fleet, to).ips[0]));
    }
}

#[test]
fn status_names_the_setting_and_a_wrong_address_is_refused() {
    let mut fleet = Fleet::unstarted("advice", 2);
    let site = NatRouter::new(&fleet.lab, "r1", public(51));
    site.add_translated(&mut fleet.lab, 1, private(4), public(102));
    fleet.lab.hosts[1].host_name = Some("h2".to_owned());
    fleet.start();
    fleet.populate();
    wait_blocked(&fleet, 0, "set node.public_address = \"10.88.0.102\" on h2");
    wait_blocked(&fleet, 1, "set node.public_address = \"10.88.0.102\" on this node");
    assert!(!container(&fleet, 0).netns.ping(container(&fleet, 1).ips[0]), "it takes an opt-in");

    let host = &mut fleet.lab.hosts[1];
    host.stop_agent().expect("stopped");
    let mut start_with = |address: &str| {
        fs::write(host.config(), format!("node.public_address = \"{address}\"\n")).expect("written");
        host.start_agent().map_err(|error| error.to_string())
    };
    for (address, fault) in
        [("fd88::2", "not in the address family"), ("10.88.0.1", "belongs to node \"h1\"")]
    {
        let refusal = start_with(address).expect_err("it is refused");
        assert!(refusal.contains(fault), "{refusal}");
    }
    start_with("10.88.0.102").expect("that one key is enough");
    wait_reachable(&fleet);
    wait_healthy(&fleet.lab, CONVERGE_TIMEOUT);
    assert!(fleet.status(1).notes.is_empty());
}

#[test]
fn a_cluster_file_declares_public_addresses() {
    let mut lab = LabBuilder::bare("natfile", 2).network("blue", 42, &SUBNETS).build();
    lab.cluster.networks[0].options.push_str("routing = \"fastest\"\n");
    let _sites = [0, 1].map(|host| {
        let (number, site) = (host as u8 + 1, format!("r{host}"));
        let site = NatRouter::new(&lab, &site, public(50 + number));
        site.add_translated(&mut lab, host, private(4), public(100 + number));
        lab.cluster.nodes[host].options = format!("public_address = \"{}\"\n", public(100 + number));
        lab.declare_container(host, "blue", &format!("c{number}"), &addresses(number)).expect("declared");
        site
    });
    lab.start().expect("started");
    wait_switched(&lab.hosts, 1).expect("loaded");
    let (one, other) = (&lab.containers[0], &lab.containers[1]);
    wait_for("the containers reach each other", CONVERGE_TIMEOUT, || one.netns.ping(other.ips[0]));
    let pair = Pair::open(&one.netns, (other.ips[0], 5001).into(), &listen(&other.netns, 5001));
    pair.transfer(1, [32 << 20, 0]).expect("intact");
    assert!(support::forwarded(&lab.hosts[0], "to_translated") > 0, "translation passes a 1:1 NAT");
    wait_healthy(&lab, CONVERGE_TIMEOUT);

    let (stranger, drops) =
        (lab.add_machine("x", &[public(9)]).expect("a machine"), Drops::read(&lab.hosts[0]));
    let socket = stranger.bind_udp((public(9), 0)).expect("bound");
    let frame = [&[8, 0, 0, 0, 0, 0, 42, 0], &[2; 60][..]].concat();
    socket.send_to(&frame, (public(101), 4789)).expect("sent");
    wait_for("VXLAN from another address is dropped", CONVERGE_TIMEOUT, || {
        let counted = drops.since(&lab.hosts[0]);
        counted.total("unknown_vtep") == 1
    });
}
