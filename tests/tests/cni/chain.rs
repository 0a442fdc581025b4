//! Chaining and comparison with the reference plugins: host ports and bandwidth limits with real traffic, and ADD
//! latency.

use std::{
    io::{self, Read as _},
    net::{IpAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Netns, figure, wait_for};
use overlay_tests::{
    fleet::{millis, percentile},
    wire::Wire,
};
use serde_json::{Value, json};

use crate::{
    call::ip,
    nodes::{Nodes, TIMEOUT, assert_reaches, devices},
};

/// Timeout for an audit to run.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(20);
/// The size of one transfer.
const BYTES: u64 = 2_000_000;

/// Sends to an address that is forwarded to port 80 of `to`. Returns the client address that `to` sees, and the rate in
/// Mbit/s.
fn transfer(from: &Netns, to: &Netns, address: (IpAddr, u16)) -> io::Result<(IpAddr, f64)> {
    let listener = to.listen_tcp("[::]:80").expect("bound");
    let mut client = from.enter(|| TcpStream::connect_timeout(&address.into(), TIMEOUT)).expect("entered")?;
    let (mut server, peer) = listener.accept()?;
    server.set_read_timeout(Some(TIMEOUT))?;
    let start = Instant::now();
    thread::spawn(move || io::copy(&mut io::repeat(7).take(BYTES), &mut client));
    assert_eq!(io::copy(&mut server, &mut io::sink())?, BYTES);
    Ok((peer.ip().to_canonical(), BYTES as f64 * 8e-6 / start.elapsed().as_secs_f64()))
}

#[test]
fn host_ports_work_with_and_without_portmap() {
    let nodes = Nodes::new("cniport", 2);
    let (outside, port) = (nodes.host(1), (nodes.host(0).vtep, 8080));
    let ports = json!({ "portMappings": [{ "hostPort": 8080, "containerPort": 80, "protocol": "tcp" }] });
    let client_of = |pod: &Netns| {
        transfer(&outside.netns, pod, port).map(|(client, _)| client).map_err(|error| error.kind())
    };
    // Twice, to show that the next pod can use the port immediately.
    for (pod, call) in ["a", "b"].map(|name| nodes.pod(0, name)) {
        let call = call.with("runtimeConfig", ports.clone());
        call.with("prevResult", call.add()).passes("CHECK");
        assert_eq!(client_of(&pod), Ok(outside.vtep));
        call.passes("DEL");
        assert_eq!(client_of(&pod), Err(io::ErrorKind::ConnectionRefused));
    }
    let (pod, call) = nodes.pod(0, "c");
    let call = call.with("cniVersion", "1.0.0");
    let portmap = call.to("portmap").with("runtimeConfig", ports).with("prevResult", call.add());
    let call = call.with("prevResult", portmap.add());
    assert_eq!(client_of(&pod), Ok(outside.vtep));
    let audits = || nodes.host(0).status().expect("status")["audit"]["runs"].as_u64().expect("a count");
    let first = audits();
    wait_for("a whole audit", AUDIT_TIMEOUT, || audits() >= first + 2);
    transfer(&nodes.host(0).netns, &pod, ([127, 0, 0, 1].into(), 8080)).expect("portmap serves loopback");
    call.passes("CHECK");
    call.with("runtimeConfig", portmap.config["runtimeConfig"].clone()).fails(
        "CHECK",
        101,
        "host port 8080/tcp",
    );
    portmap.passes("DEL");
    assert_eq!(client_of(&pod), Err(io::ErrorKind::ConnectionRefused));
}

#[test]
fn a_mac_address_from_the_tuning_plugin_is_reported() {
    let nodes = Nodes::new("cnimac", 1);
    let (pod, call) = nodes.pod(0, "a");
    let (call, mac) = (call.with("cniVersion", "1.0.0"), json!({ "mac": "02:00:00:00:00:07" }));
    let tuning =
        call.to("tuning").with("runtimeConfig", mac.clone()).with("dataDir", json!(nodes.host(0).dir));
    let is_reported =
        || nodes.host(0).status().expect("status")["problems"].to_string().contains("mac_changed");
    tuning.with("prevResult", call.add()).add();
    wait_for("the report", AUDIT_TIMEOUT, is_reported);
    call.passes("DEL");
    tuning.with("prevResult", call.with("runtimeConfig", mac).add()).add();
    wait_for("the remedy works", AUDIT_TIMEOUT, || !is_reported());
    assert_reaches(&pod, [10, 1, 0, 1].into());
}

#[test]
fn bandwidth_limits_hold_in_both_directions() {
    let mut nodes = Nodes::new("cnirate", 2);
    // The reference plugin does not support netkit.
    let host = &mut nodes.fleet.lab.hosts[0];
    host.set_node("endpoints", "veth")
        .and_then(|()| host.stop_agent())
        .and_then(|()| host.start_agent())
        .expect("veth");
    let peers = [(0, "local"), (1, "remote")].map(|(host, name)| {
        let (netns, call) = nodes.pod(host, name);
        (name, netns, ip(&call.add(), 0))
    });
    let limits = json!({ "bandwidth": {
        "ingressRate": 20_000_000, "ingressBurst": 400_000, "egressRate": 10_000_000, "egressBurst": 400_000,
    } });
    let warns = || nodes.host(0).status().expect("status")["problems"].to_string().contains("limit_bypassed");
    for (by, own) in [("bandwidth alone", Value::Null), ("overlay-cni", limits.clone())] {
        let (pod, call) = nodes.pod(0, "a");
        let (empty, is_limited) = (devices(&pod), !own.is_null());
        let call = call.with("cniVersion", "1.0.0").with("runtimeConfig", own);
        let chained =
            call.to("bandwidth").with("runtimeConfig", limits.clone()).with("prevResult", call.add());
        wait_for("no warning", AUDIT_TIMEOUT, || !warns());
        let result = chained.add();
        wait_for("the warning", AUDIT_TIMEOUT, warns);
        for (name, peer, address) in &peers {
            assert_reaches(peer, ip(&result, 0));
            let (_, received) = transfer(peer, &pod, (ip(&result, 0), 80)).expect("received");
            let (_, sent) = transfer(&pod, peer, (*address, 80)).expect("sent");
            let what = format!("Mbit/s from and to a {name} pod, limited to 20 and 10 by {by}");
            figure("bandwidth", &what, format!("{received:.1}, {sent:.1}"));
            // These are upper bounds, so load cannot break them: a busy machine only lowers the rates.
            assert!(!is_limited || (received < 21.0 && sent < 10.5), "{received}, {sent}");
        }
        call.with("prevResult", result).passes("CHECK");
        chained.passes("DEL");
        call.passes("DEL");
        assert_eq!(devices(&pod), empty);
    }
}

#[test]
fn a_container_that_escapes_its_bandwidth_limit_is_reported() {
    escape_limits("cniescape", |_| ());
}

#[test]
fn the_bandwidth_limits_of_an_earlier_release_are_watched_too() {
    escape_limits("cniadopt", |nodes| {
        let host = &mut nodes.fleet.lab.hosts[0];
        host.stop_agent().expect("stopped");
        // Those releases recorded no limits in the alias.
        for device in devices(&host.netns) {
            host.netns.run(&["ip", "link", "set", "dev", &device, "alias", ""]).expect("cleared");
        }
        host.start_agent().expect("started");
    });
}

fn escape_limits(name: &str, after_attaching: impl FnOnce(&mut Nodes)) {
    let mut nodes = Nodes::new(name, 1);
    let [(pod, call), (peer, other)] = ["a", "b"].map(|name| nodes.pod(0, name));
    let limits = json!({ "bandwidth": { "ingressRate": 200_000, "egressRate": 200_000 } });
    let (own, others) = (ip(&call.with("runtimeConfig", limits).add(), 0), ip(&other.add(), 0));
    after_attaching(&mut nodes);
    let sockets = [&pod, &peer].map(|netns| netns.bind_udp("0.0.0.0:9").expect("bound"));
    for socket in &sockets {
        socket.set_nonblocking(true).expect("set");
    }
    // A full queue refuses datagrams.
    let send = || drop(sockets[0].send_to(&[7; 1400], (others, 9)));
    let receive = || drop(sockets[1].send_to(&[7; 1400], (own, 9)));
    let status_during = |traffic: &dyn Fn()| {
        (0..500).for_each(|_| traffic());
        nodes.host(0).status().expect("status")
    };
    let is_reported = |direction: &str, traffic: &dyn Fn()| {
        status_during(traffic)["problems"].to_string().contains(&format!("exceeds its {direction}"))
    };

    let audits = || status_during(&send)["audit"]["runs"].as_u64().expect("a count");
    let first = audits();
    wait_for("two audits under floods that the limits stop", AUDIT_TIMEOUT, || {
        let is_over = audits() >= first + 2;
        assert!(!is_reported("", &receive));
        is_over
    });

    let ifindex =
        pod.ip("-o link show eth0").expect("listed").split(':').next().and_then(|it| it.parse().ok());
    let wire = pod.enter(|| Wire::sender(ifindex.expect("an index"))).flatten().expect("a packet socket");
    wait_for("a packet socket", AUDIT_TIMEOUT, || is_reported("egress", &|| drop(wire.send(&[2; 1400]))));
    pod.run(&["tc", "qdisc", "delete", "dev", "eth0", "root"]).expect("deleted");
    wait_for("an idle container", AUDIT_TIMEOUT, || !is_reported("", &|| ()));
    wait_for("a removed qdisc", AUDIT_TIMEOUT, || is_reported("egress", &send));
    let ifb = devices(&pod).into_iter().find(|name| name.starts_with("ifb")).expect("an ifb device");
    pod.run(&["tc", "qdisc", "delete", "dev", &ifb, "root"]).expect("deleted");
    wait_for("a removed ingress limit", AUDIT_TIMEOUT, || is_reported("ingress", &receive));
}

#[test]
fn add_latency_is_compared_with_the_bridge_plugin() {
    let nodes = Nodes::new("cnitime", 1);
    let (pod, ours) = nodes.pod(0, "a");
    let ipam =
        json!({ "type": "host-local", "subnet": "10.9.0.0/24", "dataDir": nodes.host(0).dir.join("ipam") });
    let bridge =
        ours.to("bridge").with("cniVersion", "1.0.0").with("isDefaultGateway", true).with("ipam", ipam);
    let mut plugins = [("overlay-cni", ours, Vec::<Duration>::new()), ("bridge", bridge, Vec::new())];
    for _ in 0..21 {
        for (_, call, times) in &mut plugins {
            let start = Instant::now();
            let result = call.add();
            times.push(start.elapsed());
            assert_reaches(
                &pod,
                result["ips"][0]["gateway"].as_str().and_then(|ip| ip.parse().ok()).expect("a gateway"),
            );
            call.passes("DEL");
        }
    }
    for (name, _, mut times) in plugins {
        figure("ADD", &format!("{name}, median of {}", times.len()), millis(percentile(&mut times, 50)));
    }
}
