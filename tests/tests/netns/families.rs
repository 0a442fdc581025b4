//! IPv6 underlays, and clusters whose nodes have different address families.

use std::{
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use overlay_lab::{Capture, Host, Lab, Netns, over_v4, over_v6, wait_for};
use overlay_tests::{
    LabBuilder,
    support::{
        BLUE, Drops, addresses, assert_connected, assert_no_repairs, container, declare_external, device_mac,
        dump, mac, passes, start, v4, v6,
    },
};
use serde_json::Value;

use crate::{
    restart::{assert_none_lost, start_flows},
    underlay_changes::mtus,
};

const LIMIT: Duration = Duration::from_secs(5);
/// The inner MTU on an IPv6 underlay with an MTU of 1500.
const OVER_V6: u64 = 1430;

/// Addresses of both families, IPv4 first.
fn both(number: u8) -> Vec<IpAddr> {
    [over_v4(number), over_v6(number)].concat()
}

/// The first host prefers one family, the second the other.
fn crosswise(number: u8) -> Vec<IpAddr> {
    let mut vteps = both(number);
    if number == 2 {
        vteps.reverse();
    }
    vteps
}

/// The first host has IPv4, the second IPv6, the third both.
fn mixed(number: u8) -> Vec<IpAddr> {
    match number {
        1 => over_v4(number),
        2 => over_v6(number),
        _ => both(number),
    }
}

/// The codes of a host's problems.
fn problems(host: &Host) -> Vec<String> {
    let status = host.status().expect("status");
    let codes = status["problems"].as_array().expect("a list").iter();
    codes.map(|problem| problem["code"].as_str().expect("a word").to_owned()).collect()
}

/// Non-IP frames of several lengths.
fn not_ip() -> Vec<Vec<u8>> {
    [46_usize, 47, 999, 1430]
        .into_iter()
        .map(|len| [&mac(2)[..], &mac(1), &[0x88, 0xb5], &vec![0xa5; len]].concat())
        .collect()
}

#[test]
fn ipv4_and_ipv6_traffic_crosses_an_ipv6_underlay() {
    let lab = LabBuilder::pair("six").vteps(over_v6).start();
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    let before = [0, 1].map(|host| Drops::read(&lab.hosts[host]));
    let mut capture = Capture::start(&lab.underlay.netns, "h1", "udp port 4789").expect("a capture");
    assert_connected(a, b);
    let mut inside = Capture::inbound(&b.netns, "eth0", "ether proto 0x88b5").expect("a capture");
    a.netns.inject("eth0", &not_ip()).expect("sent");
    assert_eq!(inside.count("").expect("tshark"), not_ip().len(), "not IP");
    let rows = capture.fields("", &["ipv6.src", "ipv6.dst", "udp.checksum"]).expect("tshark");
    assert!(rows.len() >= 8 + not_ip().len(), "{} packets", rows.len());
    for row in rows {
        let outer: Vec<&str> = row.iter().map(|field| field.split(',').next().unwrap_or_default()).collect();
        assert!(
            matches!(outer[..], ["fd88::1", "fd88::2", "0x0000"] | ["fd88::2", "fd88::1", "0x0000"]),
            "{row:?}"
        );
    }
    for container in [a, b] {
        assert_eq!(mtus(&lab, container), [OVER_V6; 2], "{}", container.name);
    }
    for ip in addresses(2) {
        assert!(passes(&a.netns, ip, OVER_V6), "{ip}");
        assert!(!passes(&a.netns, ip, OVER_V6 + 1), "{ip}");
    }
    for (before, host) in before.iter().zip(&lab.hosts) {
        before.since(host).assert(&[], &host.name);
    }
    a.netns.ip("link set eth0 mtu 9000").expect("set");
    assert!(!passes(&a.netns, v4(2).into(), OVER_V6 + 1));
    before[0].since(&lab.hosts[0]).assert(&[("too_big", Some(BLUE), 1)], "one byte more");
}

#[test]
fn agent_restarts_without_packet_loss_over_ipv6() {
    let mut lab = LabBuilder::pair("sixrestart").vteps(over_v6).start();
    for crash in [false, true] {
        let flows = start_flows(&lab);
        let host = &mut lab.hosts[0];
        if crash { host.kill_agent() } else { host.stop_agent() }.expect("exited");
        host.start_agent().expect("started");
        assert_none_lost(flows, if crash { "kill -9" } else { "SIGTERM" });
        wait_for("an audit", Duration::from_secs(12), || {
            host.status().expect("status")["audit"]["runs"] != 0
        });
        assert_no_repairs(host);
    }
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

#[test]
fn nodes_in_a_mixed_cluster_use_their_common_family() {
    let mut lab =
        LabBuilder::new("mixed", 3).vteps(mixed).containers(&[("a", 0), ("b", 1), ("c", 2)]).build();
    lab.start().expect("started");
    let [a, b, c] = ["a", "b", "c"].map(|name| container(&lab, name));
    wait_for("the next hops", LIMIT, || a.netns.ping(v4(3).into()) && b.netns.ping(v4(3).into()));
    assert_connected(a, c);
    assert_connected(b, c);
    // Some nodes use IPv6, so all containers get the IPv6 inner MTU.
    for container in [a, b, c] {
        assert_eq!(mtus(&lab, container), [OVER_V6; 2], "{}", container.name);
    }
    let before = Drops::read(&lab.hosts[0]);
    assert!(!a.netns.ping(v4(2).into()), "they have no family in common");
    assert!(before.since(&lab.hosts[0]).count("no_route", BLUE) >= 1);
    assert_eq!(
        [0, 1, 2].map(|host| problems(&lab.hosts[host])),
        [vec!["vtep_family"], vec!["vtep_family"], vec![]]
    );
    let nodes = lab.hosts[0].query(&["node", "list"]).expect("nodes");
    let seen = |node: &Value| (node["vtep"].clone(), node["vteps"].clone(), node["state"].clone());
    let nodes: Vec<_> = nodes.as_array().expect("a list").iter().map(seen).collect();
    let json = |vtep: &str, vteps: &[&str], state: &str| (vtep.into(), vteps.to_vec().into(), state.into());
    assert_eq!(
        nodes,
        [
            json("10.88.0.1", &["10.88.0.1"], "self"),
            json("fd88::2", &["fd88::2"], "unroutable"),
            json("10.88.0.3", &["10.88.0.3", "fd88::3"], "known"),
        ]
    );
    // Once the first node also has an IPv6 address, the two are connected.
    overlay_lab::add_address(&lab.hosts[0].netns, "eth0", over_v6(1)[0], 64).expect("added");
    lab.cluster.nodes[0].vteps = both(1);
    lab.write_cluster().expect("written");
    let [a, b, c] = ["a", "b", "c"].map(|name| container(&lab, name));
    wait_for("the other family", LIMIT, || a.netns.ping(v4(2).into()));
    for (one, other) in [(a, b), (b, c), (a, c)] {
        assert_connected(one, other);
    }
    for host in &lab.hosts {
        wait_for("health", LIMIT, || problems(host).is_empty());
    }
}

#[test]
fn nodes_that_prefer_different_families_are_connected() {
    let mut lab = LabBuilder::pair("cross").vteps(crosswise).start();
    let peer_vteps = |lab: &Lab| [0, 1].map(|host| dump(&lab.hosts[host], "vteps")[0]["vtep"].clone());
    assert_eq!(peer_vteps(&lab), ["fd88::2", "10.88.0.1"]);
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    for host in &mut lab.hosts {
        host.kill_agent().expect("killed");
        host.start_agent().expect("started");
        wait_for("an audit", Duration::from_secs(12), || {
            host.status().expect("status")["audit"]["runs"] != 0
        });
        assert_eq!(host.status().expect("status")["audit"]["repaired"], 0);
    }
    // A removed address is reported. The path changes only when the cluster file does.
    lab.hosts[1].netns.ip("address del fd88::2/64 dev eth0").expect("removed");
    wait_for("the problem", LIMIT, || problems(&lab.hosts[1]) == ["vtep_missing"]);
    lab.cluster.nodes[1].vteps = over_v4(2);
    lab.write_cluster().expect("written");
    wait_for("the IPv4 path", LIMIT, || peer_vteps(&lab) == ["10.88.0.2", "10.88.0.1"]);
    for host in &lab.hosts {
        wait_for("health", LIMIT, || problems(host).is_empty());
    }
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

/// A one-armed router on the underlay.
fn router(lab: &Lab) -> Netns {
    let router = Netns::new("ovt-sixroute-gw").expect("a namespace");
    let address = Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, 0x50).into();
    lab.underlay.attach(&router, "eth0", address, 64, "gw").expect("attached");
    router.sysctl("net/ipv6/conf/all/forwarding", "1").expect("set");
    lab.hosts[0].netns.sysctl("net/ipv6/conf/eth0/accept_redirects", "0").expect("set");
    router
}

#[test]
fn route_via_an_ipv6_router_and_its_mtu_are_applied() {
    let lab = LabBuilder::pair("sixroute").vteps(over_v6).start();
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    let router = router(&lab);
    let host = &lab.hosts[0];
    let vtep = || dump(host, "vteps")[0].clone();
    let link_local = router.ip("-6 -o address show dev eth0 scope link").expect("shown");
    let link_local =
        link_local.split_whitespace().find(|word| word.starts_with("fe80:")).expect("an address");
    let link_local = link_local.split('/').next().expect("an address").to_owned();
    assert_eq!((&vtep()["next_hop"], &vtep()["mtu"]), (&"fd88::2".into(), &OVER_V6.into()));
    for via in ["fd88::50", &link_local] {
        host.netns.ip(&format!("-6 route replace fd88::2/128 via {via} dev eth0 mtu 1400")).expect("set");
        wait_for(via, LIMIT, || vtep()["next_hop"] == via && a.netns.ping(v4(2).into()));
        let mut capture = Capture::inbound(&router, "eth0", "udp port 4789").expect("a capture");
        assert_connected(a, b);
        lab.underlay.netns.await_marker().expect("a marker");
        assert!(capture.fields("", &["ipv6.src"]).expect("tshark").len() >= 4, "via {via}");
        assert_eq!(vtep()["mtu"], 1330);
    }
    assert_eq!(problems(host), ["vtep_mtu"]);
    let before = Drops::read(host);
    assert!(passes(&a.netns, v4(2).into(), 1330));
    before.since(host).assert(&[], "the largest that fits");
    assert!(!passes(&a.netns, v4(2).into(), 1331));
    before.since(host).assert(&[("too_big", Some(BLUE), 1)], "one byte more");
    host.netns.ip("-6 route del fd88::2/128").expect("removed");
    wait_for("the direct path", LIMIT, || vtep()["next_hop"] == "fd88::2" && problems(host).is_empty());
    assert_connected(a, b);
    // The container would cache the smaller path MTU for ten minutes (`net.ipv4.route.mtu_expires`).
    a.netns.ip("route flush cache").expect("flushed");
    assert!(passes(&a.netns, v4(2).into(), OVER_V6));
}

/// A host with only a kernel VXLAN device over IPv6, declared as a node with one endpoint (9).
fn peer(lab: &mut Lab, options: &str) -> Netns {
    let vtep: IpAddr = "fd88::9".parse().expect("an address");
    let netns = lab.add_machine("peer", &[vtep]).expect("attached");
    netns
        .ip(&format!("link add vxlan0 type vxlan id 42 local {vtep} remote fd88::1 dstport 4789 udp6zerocsumrx {options}"))
        .expect("a vxlan device");
    let mac = device_mac(&netns, "vxlan0");
    declare_external(lab, vtep, BLUE, 9, mac);
    netns
}

#[test]
fn kernel_vxlan_device_over_ipv6_works_as_a_peer() {
    // The peer sends with and without UDP checksums.
    for (name, options) in [("sixpeer", "udp6zerocsumtx"), ("sixpeersum", "noudp6zerocsumtx")] {
        let mut lab = LabBuilder::new(name, 1).vteps(over_v6).containers(&[("a", 0)]).build();
        let netns = peer(&mut lab, options);
        start(&mut lab);
        netns.ip("link set vxlan0 mtu 1430 up").expect("set");
        netns.ip(&format!("address add {}/24 dev vxlan0", v4(9))).expect("set");
        netns.ip(&format!("address add {}/64 dev vxlan0 nodad", v6(9))).expect("set");
        let a = container(&lab, "a");
        for (from, number) in [(&netns, 1), (&a.netns, 9)] {
            for ip in addresses(number) {
                wait_for("the peer", LIMIT, || from.ping(ip));
                assert!(passes(from, ip, OVER_V6), "{ip}");
                assert!(!passes(from, ip, OVER_V6 + 1), "{ip}");
            }
        }
    }
}
