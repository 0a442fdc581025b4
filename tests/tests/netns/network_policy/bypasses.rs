//! Paths around a policy: through a node's published port, and through the host's bridges.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use overlay_lab::{Host, Netns, Receive as _, hang_timeout, map_parallel, wait_for};
use overlay_model::paths::state;
use overlay_tests::{
    LabBuilder,
    connections::{
        Client, Listeners, ServiceLab, TIMEOUT, UdpServers, assert_alive, published, remove_broken,
    },
    frames::{VXLAN, udp4, vxlan_payload},
    support::{BLUE_VNI, RED, addresses, assert_connected, container, mac, start, v4},
};

use super::{DB_PORT, OTHER_PORT, apply, connects, listen, policy};

/// A namespace at 172.NUMBER.0.2, behind a new bridge of the host.
fn behind_bridge(host: &Host, bridge: &str, number: u8) -> (Netns, IpAddr) {
    let netns = Netns::recreate(&format!("{}-b{number}", host.netns.name())).expect("a namespace");
    for line in [
        format!("link add {bridge} up type bridge"),
        format!("link add v{number} up master {bridge} type veth peer name eth0 netns {}", netns.name()),
        format!("address add 172.{number}.0.1/24 dev {bridge}"),
    ] {
        host.netns.ip(&line).expect("set");
    }
    for line in ["link set eth0 up", "address add 172.N.0.2/24 dev eth0", "route add default via 172.N.0.1"] {
        netns.ip(&line.replace('N', &number.to_string())).expect("set");
    }
    (netns, [172, number, 0, 2].into())
}

#[test]
fn a_connection_to_a_published_port_is_evaluated_by_its_client_and_backend() {
    let mut site = ServiceLab::new("polnode", 2);
    site.lab.cluster.networks[0].options += "egress = true\n";
    site.lab.cluster.networks[1].subnets = vec!["10.2.0.0/24".into()];
    site.lab.cluster.networks[1].options =
        "gateways = [\"10.2.0.254\"]\nroutes = [\"blue\"]\negress = true\n".into();
    for (number, node) in (1..).zip(&mut site.lab.cluster.nodes) {
        node.options = format!("addresses = [\"{}\"]\n", published(number, 1, 80).ip());
    }
    let routed_ip = IpAddr::from([10, 2, 0, 1]);
    site.lab.declare_container(0, RED, "routed", &[routed_ip]).expect("declared");
    site.start();
    site.set_backends(&["c"]);
    let (mut listeners, servers) = (Listeners::new(&site.lab, 80), UdpServers::new(&site.lab, 80));
    let targets = [(1, 0), (1, 1), (2, 0), (2, 1)].map(|(node, family)| published(node, family, 80));
    let listed = site.lab.hosts[0].query(&["endpoint", "list"]).expect("listed");
    let own = listed
        .as_array()
        .into_iter()
        .flatten()
        .find(|endpoint| endpoint["name"] == "host-h1" && endpoint["network"] == "blue")
        .expect("the host's endpoint");
    let in_network: IpAddr = own["ips"][0].as_str().and_then(|ip| ip.parse().ok()).expect("an address");
    let all: Vec<_> = targets.into_iter().chain([(in_network, 8080).into()]).collect();
    for to in &all {
        listeners.open(&site.internal, *to).expect("the control: without a policy");
    }
    let [mut forbidden, mut permitted] = ["a", "b"].map(|name| {
        let client = Client::new(&container(&site.lab, name).netns);
        Vec::from(targets.map(|to| listeners.open(&client, to).expect("before the first policy")))
    });
    for (subject, keys) in [
        ("web", "deny_from = \"endpoint:a\""),
        ("endpoint:a", "deny_to = \"web\""),
        ("web", "allow_from = \"endpoint:b\""),
    ] {
        apply(&mut site.lab, policy(subject, keys));
        let passed = map_parallel(&all, 8, |to| connects(&container(&site.lab, "a").netns, *to, false));
        assert_eq!(passed, [false; 5], "{keys}: {all:?}");
        assert_alive(&mut permitted, keys);
        remove_broken(&mut forbidden, Duration::from_millis(150));
        assert!(forbidden.is_empty(), "{keys}: {forbidden:?}");
        let allowed = Client::new(&container(&site.lab, "b").netns);
        for to in targets {
            let seen = listeners.open(&allowed, to).and_then(|open| open.server.peer_addr()).expect(keys);
            assert!(addresses(2).contains(&seen.ip().to_canonical()), "{to} sees {seen}");
            servers.exchange(&allowed.udp(to).expect("a socket"), 8).expect(keys);
        }
        listeners
            .open(&Client::new(&container(&site.lab, "c").netns), targets[0])
            .expect("a backend reaches itself");
    }

    apply(&mut site.lab, policy("web", "allow_from = \"endpoint:routed, endpoint:b\""));
    let [routed, local] = ["routed", "b"].map(|name| Client::new(&container(&site.lab, name).netns));
    servers.exchange(&routed.udp(targets[2]).expect("a socket"), 8).expect("from a routed network");
    let mut open =
        Vec::from([routed, local].map(|client| listeners.open(&client, targets[2]).expect("allowed")));
    apply(&mut site.lab, String::new());
    assert_alive(&mut open, "after the last policy");

    site.lab.cluster.nodes[1].options.clear();
    apply(&mut site.lab, policy("web", "deny_from = \"endpoint:a\""));
    let notes = |host: usize| site.lab.hosts[host].status().expect("status")["notes"].to_string();
    wait_for("the note", 2 * TIMEOUT, || notes(1).contains("this node's ports on fd88::2"));
    assert!(!notes(0).contains("port_unannounced"), "the control: its address is listed");
    for (name, is_allowed) in [("a", false), ("b", true)] {
        let connects = connects(&container(&site.lab, name).netns, targets[3], is_allowed);
        assert_eq!(connects, is_allowed, "{name}, at an address that is not listed");
    }
}

fn problems(host: &Host) -> String {
    host.status().expect("status")["problems"].to_string()
}

fn wait_reported(host: &Host, words: &str) {
    wait_for(words, 2 * TIMEOUT, || problems(host).contains(words));
}

#[test]
fn an_edit_that_drains_a_backend_keeps_its_restrictions_and_a_second_interface_is_reported() {
    let mut site = ServiceLab::new("poldrain", 2);
    site.start();
    let _listeners = listen(&container(&site.lab, "c").netns);
    let check = |site: &ServiceLab, expected: [bool; 2], when: &str| {
        for (name, is_allowed) in ["a", "b"].into_iter().zip(expected) {
            let connects = connects(&container(&site.lab, name).netns, (v4(3), DB_PORT), is_allowed);
            assert_eq!(connects, is_allowed, "{name}, {when}");
        }
    };
    let rules = policy("web", "allow_from = \"endpoint:b\"");
    apply(&mut site.lab, rules.clone());
    site.set_backends(&["d"]);
    check(&site, [false, true], "drained");
    site.lab.hosts[1].restart_agent().expect("restarted");
    check(&site, [false, true], "after a restart");
    site.lab.hosts[1].stop_agent().expect("stopped");
    site.lab.hosts[1].remove_state_file("backends.json").expect("removed");
    site.lab.hosts[1].start_agent().expect("started");
    check(&site, [false, true], "without the state file");
    let second = format!(
        "link add extra up type veth peer name eth1 netns {}",
        container(&site.lab, "d").netns.name()
    );
    site.lab.hosts[1]
        .netns
        .ip(&second)
        .and_then(|_| container(&site.lab, "d").netns.ip("link set eth1 up"))
        .expect("added");
    apply(&mut site.lab, String::new());
    apply(&mut site.lab, rules);
    check(&site, [true, true], "with a new policy");
    wait_reported(&site.lab.hosts[1], r#"to container \"d\" through extra"#);
}

#[test]
fn egress_reaches_only_the_published_ports_of_dockers_bridges() {
    let (lab, _outside) = crate::egress::lab("polbridges");
    let (host, client) = (&lab.hosts[0], &container(&lab, "c1").netns);
    host.netns.enable_forwarding().expect("set");
    for (number, bridge) in (17..).zip(["br-lan", "docker0", "docker_gwbridge", "br-0123456789ab"]) {
        let (server, ip) = behind_bridge(host, bridge, number);
        let _listeners = listen(&server);
        let publish = format!("-t nat -A PREROUTING -p tcp --dport {number} -j DNAT --to {ip}:{DB_PORT}");
        overlay_lab::run(host.netns.command("iptables").args(publish.split(' '))).expect("published");
        wait_for("the published port", TIMEOUT, || connects(client, (host.vtep, number.into()), true));
        // The rule appears within a moment of the bridge.
        let rules = || host.netns.run(&["nft", "list table inet overlay"]).expect("listed");
        let is_open = bridge == "br-lan";
        wait_for(bridge, TIMEOUT, || is_open || rules().contains(bridge));
        assert_eq!(connects(client, (ip, OTHER_PORT), is_open), is_open, "{bridge}");
    }
}

#[test]
fn a_container_bridge_is_no_nic_of_a_host_whose_address_is_on_a_bridge() {
    const PORT: u16 = 7400;
    let mut lab = LabBuilder::pair("polvmbr").build();
    for line in [
        "address flush dev eth0",
        "link set eth0 down",
        "link set eth0 name nic",
        "link add eth0 up type bridge",
        "link set nic up master eth0",
        "address add 10.88.0.1/24 dev eth0",
    ] {
        lab.hosts[0].netns.ip(line).expect(line);
    }
    let (sender, _) = behind_bridge(&lab.hosts[0], "docker0", 17);
    start(&mut lab);
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    assert!(sender.ping([172, 17, 0, 1].into()), "the control: it reaches its host");
    sender.ip("address add 10.88.0.2/32 dev lo").expect("the peer's address");
    let victim = container(&lab, "a").netns.bind_udp((v4(1), PORT)).expect("bound");
    victim.set_read_timeout(Some(hang_timeout(TIMEOUT))).expect("set");
    let forged = vxlan_payload(BLUE_VNI, &udp4((mac(2), mac(1)), v4(2), v4(1), PORT));
    sender
        .bind_udp("10.88.0.2:0")
        .expect("bound")
        .send_to(&forged, (Ipv4Addr::new(10, 88, 0, 1), VXLAN))
        .expect("sent");
    std::thread::sleep(Duration::from_millis(50));
    let genuine = container(&lab, "b").netns.bind_udp((v4(2), 0)).expect("bound");
    genuine.send_to(b"x", (v4(1), PORT)).expect("sent");
    assert_eq!(victim.receive_from(&mut [0]).expect("the control").1, genuine.local_addr().expect("bound"));
}

#[test]
fn a_deleted_record_of_backends_is_reported_only_if_a_container_loses_restrictions() {
    let mut site = ServiceLab::new("pollost", 2);
    site.start();
    apply(&mut site.lab, policy("web", "allow_from = \"endpoint:b\""));
    let is_loss_reported = |host: &mut Host| {
        host.stop_agent().expect("stopped");
        for dir in [host.state_dir(), host.dir.join("run")] {
            state::remove(&dir, |owner| owner == state::BACKENDS.owner).expect("removed");
        }
        host.start_agent().expect("started");
        problems(host).contains("backends.json and its backup")
    };
    assert!(!is_loss_reported(&mut site.lab.hosts[1]), "the cluster file has all backends");
    site.set_backends(&["d"]);
    assert!(is_loss_reported(&mut site.lab.hosts[1]));
}
