//! Static addresses, allowed addresses, and a container in two networks.

use std::net::TcpStream;

use overlay_lab::wait_for;
use serde_json::{Value, json};

use crate::{
    call::ip,
    nodes::{Nodes, TIMEOUT, assert_reaches},
};

#[test]
fn static_address_of_one_family_is_completed_with_the_other() {
    let nodes = Nodes::new("cnifam", 1);
    let (_pod, call) = nodes.pod(0, "a");
    for (index, address) in ["10.1.9.1", "fd00:1::9:1"].into_iter().enumerate() {
        let result = call.with("runtimeConfig", json!({ "ips": [address] })).add();
        assert_eq!(ip(&result, index).to_string(), address);
        assert!(
            ip(&result, 0).is_ipv4() && ip(&result, 1).is_ipv6() && result["ips"][2].is_null(),
            "{result}"
        );
        call.passes("DEL");
    }
}

#[test]
fn allowed_addresses_come_from_arguments_and_the_annotation() {
    let nodes = Nodes::new("cniallow", 1);
    let ((pod, call), (client, other)) = (nodes.pod(0, "a"), nodes.pod(0, "b"));
    other.add();
    let calls = |text: &str| {
        let annotations =
            json!({ "io.kubernetes.cri.pod-annotations": { "overlay.allow-ips": text, "other": "x" } });
        [
            (call.env("CNI_ARGS", &format!("ALLOW_IPS={text}")), 4, "ALLOW_IPS"),
            (
                call.with("args", json!({ "cni": { "allowIPs": text.split(',').collect::<Value>() } })),
                7,
                "allowIPs",
            ),
            (call.with("runtimeConfig", annotations), 7, "overlay.allow-ips"),
        ]
    };
    let clean = nodes.footprint(0);
    for (call, code, origin) in calls("10.1.9.1/24") {
        call.fails("ADD", code, &format!("{origin}: 10.1.9.1/24 has host bits"));
        assert_eq!(nodes.footprint(0), clean);
    }
    let allowed = calls("192.168.0.0/16, 10.1.9.0/24").map(|(call, ..)| (call, true));
    for (number, (call, is_allowed)) in (1..).zip(allowed.into_iter().chain([(call, false)])) {
        let (own, additional) = (ip(&call.add(), 0), [10, 1, 9, number].into());
        pod.ip(&format!("address add {additional}/16 dev eth0")).expect("added");
        assert_reaches(&client, own);
        if is_allowed {
            assert_reaches(&client, additional);
        } else {
            assert!(!client.ping(additional));
        }
        call.passes("DEL");
    }
}

#[test]
fn a_router_that_does_not_masquerade_its_clients_is_reported() {
    let nodes = Nodes::new("cnirouter", 2);
    nodes.create("red --subnet 10.2.0.0/16 --egress");
    let (host, outside) = (nodes.host(0), nodes.host(1).vtep);
    let ((router, call), (client, in_red)) = (nodes.pod(0, "router"), nodes.pod(0, "client"));
    let call = call.env("CNI_ARGS", "ALLOW_IPS=0.0.0.0/0");
    call.add();
    let inner = ip(&call.with("name", "red").env("CNI_IFNAME", "eth1").add(), 0);
    let own = ip(&in_red.with("name", "red").add(), 0);
    router.sysctl("net/ipv4/ip_forward", "1").expect("set");
    router.ip("route replace default via 10.1.0.1 dev eth0").expect("replaced");
    let is_noted = || host.status().expect("status")["notes"].to_string().contains("not_masqueraded");
    assert_reaches(&router, outside);
    assert_reaches(&client, outside);
    assert!(!is_noted());

    client.ip(&format!("route add 192.0.2.7 via {inner}")).expect("added");
    nodes.host(1).netns.ip("address add 192.0.2.7/32 dev lo").expect("added");
    host.netns.ip(&format!("route add 192.0.2.7 via {outside}")).expect("added");
    let server = [192, 0, 2, 7].into();
    wait_for("the note", TIMEOUT, || !client.ping(server) && is_noted());
    let explained =
        host.overlay().args(["explain", &own.to_string(), "192.0.2.7", "80"]).output().expect("run");
    let explained = String::from_utf8_lossy(&explained.stdout);
    let remedy = "iptables -t nat -A POSTROUTING -o eth+ -j MASQUERADE";
    assert!(explained.contains(remedy), "{explained}");
    router.run(&remedy.split(' ').collect::<Vec<_>>()).expect("a rule");
    assert_reaches(&client, server);
}

#[test]
fn host_ports_of_both_networks_reply() {
    let nodes = Nodes::new("cnitwo", 2);
    nodes.create("red --subnet 10.2.0.0/16 --gateway 10.2.0.1 --egress");
    let (pod, call) = nodes.pod(0, "a");
    let rules = || pod.ip("rule").expect("listed");
    let original_rules = rules();
    let _listener = pod.listen_tcp("[::]:80").expect("listens");
    let [first, second] = [("blue", "eth0", 8080), ("red", "eth1", 8081)].map(|(network, ifname, port)| {
        let ports = json!({ "portMappings": [{ "hostPort": port, "containerPort": 80 }] });
        let call = call.with("name", network).env("CNI_IFNAME", ifname).with("runtimeConfig", ports);
        call.with("prevResult", call.add())
    });
    let assert_replies = |port: u16| {
        let address = (nodes.host(0).vtep, port).into();
        let connected = nodes.host(1).netns.enter(|| TcpStream::connect_timeout(&address, TIMEOUT));
        connected.expect("entered").unwrap_or_else(|error| panic!("port {port}: {error}"));
    };
    for (call, port) in [(&first, 8080), (&second, 8081)] {
        assert_replies(port);
        call.passes("CHECK");
    }
    first.passes("DEL");
    assert_replies(8081);
    assert_reaches(&pod, nodes.host(1).vtep);
    second.passes("CHECK");
    assert_eq!(rules(), original_rules);
}
