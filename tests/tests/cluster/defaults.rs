//! The agent chooses what a command leaves out, and a set-up script can run twice.

use ipnet::IpNet;
use overlay_lab::{over_v4, wait_for};
use overlay_tests::{
    dns::dig,
    fleet::{Fleet, v4},
    support::container,
};
use serde_json::json;

use crate::site::{ROUTED, TIMEOUT, assert_refused, fleet, ok, wait_healthy, wait_reaches};

#[test]
fn a_network_gets_a_subnet_that_the_host_does_not_route() {
    let fleet = Fleet::forwarding("subnet", 1);
    let host = &fleet.lab.hosts[0];
    let choose = || {
        let created = ok(host, "network create blue");
        assert_eq!(created["gateways"], json!([]));
        ok(host, "network delete blue");
        created["subnets"][0].as_str().expect("a subnet").parse::<IpNet>().expect("a prefix")
    };
    assert_eq!(choose(), choose(), "the control");
    for table in ["main", "52"] {
        let routed = choose();
        host.netns.ip(&format!("route add {routed} dev eth0 table {table}")).expect("added");
        assert_ne!(choose(), routed, "table {table}");
    }
    for prefix in ["10.0.0.0/8", "128.0.0.0/1"] {
        host.netns.ip(&format!("route add {prefix} dev eth0")).expect("added");
    }
    assert!(choose().to_string().starts_with("172.16."));
    for option in ["dns", "egress", "publish"] {
        let created = ok(host, &format!("network create {option} --{option}=true --internal=false"));
        assert!(created[option] == true && created["gateways"][0].is_string(), "{created}");
    }
    assert_eq!(ok(host, "network create off --dns=false --publish=false")["gateways"], json!([]));
    assert_refused(host, "network create bad --publish --internal", "cannot be used with");
    host.netns.ip("route add 172.16.0.0/12 dev eth0").expect("added");
    assert_refused(host, "network create full", "give one with --subnet");
}

#[test]
fn a_network_with_containers_gains_a_gateway_dns_and_egress() {
    let fleet = fleet("gain", "--subnet 10.1.0.0/16 --subnet fd00:1::/64", &[(0, "a"), (1, "b")]);
    let (host, b) = (&fleet.lab.hosts[0], container(&fleet.lab, "b"));
    let _outside = fleet.lab.add_machine("out", &over_v4(9)).expect("a machine");
    assert_refused(host, &format!("network update blue --gateway {}", v4(2)), "is the address of endpoint");
    let updated = ok(host, "network update blue --dns --publish");
    let (gateway, note) = (updated["gateways"][0].as_str().expect("a gateway"), updated["note"].to_string());
    assert!(note.contains("a on h1, b on h2") && note.contains(gateway), "{note}");
    assert!(ok(host, "network update blue --dns --publish")["note"].is_null());
    wait_reaches(&fleet, "a", "b");
    wait_for("a running container gets a response", TIMEOUT, || {
        dig(b.netns.command("dig"), &format!("@{gateway} -q a +time=1"))
            .is_ok_and(|found| found == "NOERROR 10.1.200.1")
    });
    assert!(!b.netns.ping(over_v4(9)[0]), "it has no route yet");
    ok(&fleet.lab.hosts[1], "endpoint delete b");
    fleet.lab.bind(b).expect("attached again");
    wait_for("egress", TIMEOUT, || b.netns.ping(over_v4(9)[0]));
    wait_healthy(&fleet);
    let updated = ok(host, "network update blue --publish=false");
    assert!(updated["publish"].is_null() && updated["egress"] == true, "{updated}");
}

#[test]
fn a_script_runs_twice() {
    let fleet = fleet("twice", ROUTED, &[(0, "a"), (1, "b")]);
    let host = &fleet.lab.hosts[0];
    let script = [
        "network create red --dns --publish",
        "route add blue red --replace",
        "service add web --network blue --port 80 --endpoint a --label old --select label:older --replace",
        "publish add 8080:80 web",
    ];
    let first = script.map(|line| ok(host, line));
    assert_eq!(script.map(|line| ok(host, line))[..3], first[..3]);
    assert_refused(host, "route add blue red", "--replace");
    assert_refused(host, "service add web --network blue", "--replace");
    let replaced = ok(host, "service add web --network blue --endpoint b --replace");
    assert_eq!([&replaced["vips"], &replaced["ports"]], [&first[2]["vips"], &json!([])]);
    assert!(replaced["label"].is_null() && replaced["selectors"].is_null(), "{replaced}");
    assert!(replaced["tasks"][0]["node"] == "h2" && replaced["tasks"][1].is_null(), "{replaced}");
    assert_eq!(ok(host, "publish list")[0]["service"], "blue.web");
}
