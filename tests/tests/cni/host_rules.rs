//! Our NAT rules beside those of the administrator.

use std::{
    net::{IpAddr, TcpStream},
    thread,
    time::Duration,
};

use overlay_lab::{Receive as _, run, wait_for};
use serde_json::json;

use crate::{
    call::ip,
    nodes::{Nodes, TIMEOUT},
};

/// A handshake that is not dropped completes in this time.
const HANDSHAKE_TIME: Duration = Duration::from_millis(200);

#[test]
fn the_administrators_snat_precedes_masquerading() {
    let nodes = Nodes::bare("cnisnat", 2);
    let (host, outside) = (&nodes.host(0).netns, nodes.host(1));
    host.ip("address add 192.0.2.7/32 dev lo").expect("added");
    outside.netns.ip(&format!("route add 192.0.2.7 via {}", nodes.host(0).vtep)).expect("added");
    // Of two chains with one priority, the later one would come first.
    for (port, target) in [(81, "SNAT --to-source 192.0.2.7"), (82, "NETMAP --to 10.1.0.0/16")] {
        let rule = format!("iptables -t nat -A POSTROUTING -s 10.1.0.0/16 -p udp --dport {port} -j {target}");
        host.run(&rule.split(' ').collect::<Vec<_>>()).expect("a rule");
    }
    nodes.create("blue --subnet 10.1.0.0/16 --egress");
    let (pod, call) = nodes.pod(0, "a");
    let (own, client) = (ip(&call.add(), 0), pod.bind_udp("0.0.0.0:0").expect("bound"));
    for (port, expected) in [(80, nodes.host(0).vtep), (81, IpAddr::from([192, 0, 2, 7])), (82, own)] {
        let server = outside.netns.bind_udp((outside.vtep, port)).expect("bound");
        server.set_read_timeout(Some(TIMEOUT)).expect("set");
        client.send_to(b"x", (outside.vtep, port)).expect("sent");
        assert_eq!(server.receive_from(&mut [0]).expect("received").1.ip(), expected);
    }
}

#[test]
fn a_netmap_rule_that_breaks_the_connections_to_other_nodes_is_reported() {
    let nodes = Nodes::bare("cninetmap", 2);
    nodes.create("blue --subnet 10.1.0.0/16 --egress --host");
    let (host, other, (pod, call)) = (nodes.host(0), nodes.host(1), nodes.pod(0, "a"));
    call.add();
    let (node, netmap) = (other.vtep, "-s 10.1.0.0/16 -j NETMAP --to 10.1.0.0/16");
    let server = other.netns.listen_tcp((node, 80)).expect("bound");
    server.set_nonblocking(true).expect("set");
    let connects = || {
        let client =
            pod.enter(|| TcpStream::connect_timeout(&(node, 80).into(), HANDSHAKE_TIME)).expect("inside");
        thread::sleep(HANDSHAKE_TIME);
        client.is_ok() && server.accept().is_ok()
    };
    for (rules, is_broken) in [
        (netmap.to_owned(), true),
        (format!("! -d {node} {netmap}"), false),
        (format!("-d {node} -p tcp -o e+ {netmap}"), true),
        (format!("-m iprange ! --dst-range {node}-{node} {netmap}"), false),
        (format!("! -o wg0 {netmap}"), true),
        (format!("-d {node} -j MASQUERADE; $0 -t nat -A POSTROUTING {netmap}"), false),
        (format!("-p tcp {netmap}"), true),
        (format!("-p udp {netmap}; $0 -t nat -A POSTROUTING -o wg0 {netmap}"), false),
    ] {
        let script = format!("$0 -t nat -F POSTROUTING; $0 -t nat -A POSTROUTING {rules}");
        host.netns.run(&["sh", "-ec", &script, "iptables"]).expect("added");
        wait_for(&rules, TIMEOUT, || {
            host.status().expect("status").to_string().contains("NETMAP") == is_broken
        });
        // On a busy host, a single handshake may be late.
        wait_for(&format!("the connections with {rules}"), TIMEOUT, || {
            (0..3).all(|_| connects() != is_broken)
        });
    }
}

#[test]
fn rules_that_miss_a_network_with_only_egress_are_reported() {
    let nodes = Nodes::bare("cnimiss", 1);
    nodes.create("blue --subnet 10.1.0.0/16 --egress");
    let (host, (_pod, call)) = (nodes.host(0), nodes.pod(0, "a"));
    call.add();
    for (code, rules, remedy) in [
        (
            "option_ignored",
            "-t nat -N VPN; $0 -t nat -A VPN -d 192.0.2.0/24 -j ACCEPT; $0 -t nat -A POSTROUTING -j VPN",
            "-t nat -I VPN -d 192.0.2.0/24 -s 10.1.0.0/16 -j NETMAP --to 10.1.0.0/16",
        ),
        (
            "restriction_ignored",
            "-N DOCKER-USER; $0 -A FORWARD -j DOCKER-USER; $0 -A DOCKER-USER -i br-+ -d 192.0.2.1 -j DROP",
            "-I DOCKER-USER -i ov-+ -d 192.0.2.1 -j DROP",
        ),
    ] {
        for (arguments, is_reported) in [(rules, true), (remedy, false)] {
            host.netns.run(&["sh", "-ec", &format!("$0 {arguments}"), "iptables"]).expect("added");
            wait_for(arguments, TIMEOUT, || {
                host.status().expect("status").to_string().contains(code) == is_reported
            });
        }
    }
}

#[test]
fn a_client_at_loopback_is_noted_where_a_port_is_not_forwarded() {
    let nodes = Nodes::new("cnilocal", 1);
    let host = nodes.host(0);
    let overlay = |words: &str| run(host.overlay().args(words.split(' '))).expect("done");
    overlay("service add web --network blue --select label:web");
    // More than four ports become a set.
    for port in 8080..8086 {
        overlay(&format!("publish add {port}:80 web"));
    }
    let status_after = |port: u16| {
        host.netns.enter(|| TcpStream::connect(("127.0.0.1", port))).expect("entered").expect_err("refused");
        host.status().expect("status")
    };
    let audits = || status_after(8086)["audit"]["runs"].as_u64().expect("a count");
    let first = audits();
    wait_for("a whole audit", TIMEOUT, || audits() >= first + 2);
    let is_noted = |port| status_after(port)["notes"].to_string().contains("loopback_addressed");
    assert!(!is_noted(8086), "the port is not published");
    wait_for("the note", TIMEOUT, || is_noted(8085));
}

#[test]
fn a_client_at_ipv6_loopback_is_noted_beside_one_that_is_served() {
    let nodes = Nodes::new("cnilocal6", 1);
    let (host, (pod, call)) = (nodes.host(0), nodes.pod(0, "a"));
    call.with("runtimeConfig", json!({ "portMappings": [{ "hostPort": 8080, "containerPort": 80 }] })).add();
    let server = pod.listen_tcp("[::]:80").expect("bound");
    let connect = |ip: &str| host.netns.enter(|| TcpStream::connect((ip, 8080))).expect("entered");
    let is_noted = || {
        connect("127.0.0.1").expect("served");
        server.accept().expect("accepted");
        host.status().expect("status")["notes"].to_string().contains("a port at ::1")
    };
    assert!(!is_noted(), "no client has tried it");
    wait_for("the note", TIMEOUT, || connect("::1").is_err() && is_noted());
}
