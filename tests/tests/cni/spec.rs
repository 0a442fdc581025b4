//! The requirements of the CNI specification 1.1.0. Each case prints its section once it has passed.
//!
//! The error codes of section 5 are tested in `bad_input` and `agent_down`.

use std::collections::BTreeSet;

use overlay_lab::{figure, map_parallel, wait_for};
use overlay_tests::support::links;
use serde_json::{Value, json};

use crate::{
    call::ip,
    nodes::{Nodes, TIMEOUT, assert_reaches, devices},
};

pub(crate) fn conforms(section: &str, requirement: &str) {
    figure(&format!("section {section}"), requirement, "holds");
}

#[test]
fn add() {
    let nodes = Nodes::new("cniadd", 2);
    let ((a, call), (b, other)) = (nodes.pod(0, "a"), nodes.pod(1, "b"));
    let (result, remote) = (call.add(), other.env("CNI_IFNAME", "net1").env("CNI_PATH", "").add());
    assert!(devices(&b).contains(&"net1".to_owned()));
    assert_reaches(&a, ip(&remote, 0));
    assert_reaches(&b, ip(&result, 1));
    assert_reaches(&a, nodes.host(1).vtep);
    conforms("2 ADD", "creates CNI_IFNAME in CNI_NETNS; CNI_ARGS and CNI_PATH are optional");

    let outer = &links(&nodes.host(0).netns)[result["interfaces"][0]["name"].as_str().expect("a name")];
    let expected = json!({
        "cniVersion": "1.1.0",
        "interfaces": [
            { "name": outer["ifname"], "mac": outer["address"], "mtu": 1450 },
            { "name": "eth0", "mac": links(&a)["eth0"]["address"], "mtu": 1450, "sandbox": a.path() },
        ],
        "ips": [
            { "address": format!("{}/16", ip(&result, 0)), "gateway": "10.1.0.1", "interface": 1 },
            { "address": format!("{}/64", ip(&result, 1)), "gateway": "fd00:1::1", "interface": 1 },
        ],
        "routes": [{ "dst": "0.0.0.0/0", "gw": "10.1.0.1" }, { "dst": "::/0", "gw": "fd00:1::1" }],
    });
    assert_eq!(result, expected);
    conforms("5 Success", "must print interfaces, the host's too, addresses and routes");

    call.fails("ADD", 100, "eth0");
    let other_container = call.env("CNI_CONTAINERID", "other");
    other_container.fails("ADD", 100, "eth0");
    other_container.passes("DEL");
    assert_reaches(&a, ip(&remote, 0));
    conforms("2 ADD", "MUST fail if the interface exists");

    let mut previous = result;
    previous["interfaces"][0]["pciID"] = "0000:04:00.5".into();
    previous["routes"][0]["advmss"] = 1200.into();
    previous["dns"] = json!({ "nameservers": ["10.1.0.53"] });
    let second = call.env("CNI_IFNAME", "eth1").with("prevResult", previous.clone()).add();
    for key in ["interfaces", "ips", "routes"] {
        let list = |result: &Value| result[key].as_array().expect("a list").clone();
        assert!(list(&second).starts_with(&list(&previous)), "{key}: {second}");
    }
    assert_eq!((&second["dns"], &second["ips"][2]["interface"]), (&previous["dns"], &json!(3)));
    conforms("2 ADD", "MUST pass prevResult through, with its own changes");
    call.env("CNI_IFNAME", "eth1").passes("DEL");
    call.with("prevResult", previous).passes("CHECK");
    conforms("3 Attachments", "container ID and interface name identify an attachment");

    let pods: Vec<_> = (0..16).map(|number| nodes.pod(0, &format!("p{number}"))).collect();
    // Four pods with four sandboxes each, and the longest names that Kubernetes allows.
    let named = |number: usize| {
        format!("K8S_POD_NAMESPACE={};K8S_POD_NAME={}{}", "n".repeat(63), "p".repeat(252), number % 4)
    };
    let calls: Vec<_> =
        pods.iter().enumerate().map(|(number, (_, call))| call.env("CNI_ARGS", &named(number))).collect();
    let addresses = BTreeSet::from_iter(map_parallel(&calls, calls.len(), |call| ip(&call.add(), 0)));
    assert_eq!(addresses.len(), pods.len());
    for address in addresses {
        assert_reaches(&b, address);
    }
    conforms("3 Lifecycle", "must handle concurrent calls for different containers");
}

#[test]
fn versions_and_conventions() {
    let nodes = Nodes::new("cniver", 1);
    let (pod, call) = nodes.pod(0, "a");
    let versions = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
    let output = nodes.call(0).raw("VERSION", br#"{"cniVersion": "2.0.0"}"#);
    assert_eq!(output, Ok(json!({ "cniVersion": "2.0.0", "supportedVersions": versions })));
    conforms("5 Version", "must repeat cniVersion and list supportedVersions");
    for version in versions {
        let call = call.with("cniVersion", version);
        let result = call.add();
        assert_eq!(result["cniVersion"], version);
        assert_eq!(result["ips"][1]["version"] == "6", version < "1.0.0", "{result}");
        assert_eq!(result["interfaces"][1]["mtu"].is_u64(), version == "1.1.0", "{result}");
        call.with("prevResult", result).passes("DEL");
    }
    conforms("5 Success", "must respond in the version of the input");

    let dns = json!({ "nameservers": ["10.1.0.53"], "search": ["example"] });
    assert_eq!(call.with("dns", dns.clone()).with("laterKey", 1).add()["dns"], dns);
    call.passes("DEL");
    conforms("1 Configuration", "MUST stay forwards compatible; dns has its usual meaning");

    let mac = "02:00:00:00:00:07";
    let by_variable = call.env("CNI_ARGS", &format!("IgnoreUnknown=1;IP=10.1.9.1;MAC={mac}"));
    let by_args = by_variable.with("args", json!({ "cni": { "ips": ["10.1.9.2"] } }));
    let by_capability = call.with("runtimeConfig", json!({ "ips": ["10.1.9.3/16"], "mac": mac }));
    for (call, address) in
        [(by_variable, "10.1.9.1/16"), (by_args, "10.1.9.2/16"), (by_capability, "10.1.9.3/16")]
    {
        assert_eq!(call.add()["ips"][0]["address"], address);
        assert_eq!(links(&pod)["eth0"]["address"], mac);
        call.passes("DEL");
    }
    conforms("3 runtimeConfig", "takes ips and mac from capabilities, args and CNI_ARGS");

    let resolver = json!({ "dns": { "Servers": ["10.1.0.53"], "searches": ["example"], "options": null } });
    assert_eq!(call.with("runtimeConfig", resolver).add()["dns"], dns);
    call.passes("DEL");
    for (name, is_ignored) in
        [("ipRanges", true), ("deviceID", true), ("infinibandGUID", true), ("aliases", false)]
    {
        let output =
            call.output("ADD", call.with("runtimeConfig", json!({ name: [] })).config.to_string().as_bytes());
        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains(name), is_ignored);
        call.passes("DEL");
    }
    conforms("3 runtimeConfig", "takes dns, and names the capabilities that have no effect");
}

#[test]
fn del_and_gc() {
    let nodes = Nodes::new("cnidel", 1);
    let (pod, call) = nodes.pod(0, "a");
    let (clean, empty) = (nodes.footprint(0), devices(&pod));
    for delete in [call.clone(), call.env("CNI_NETNS", "")] {
        call.add();
        assert_ne!(nodes.footprint(0), clean);
        delete.passes("DEL");
        assert_eq!((&nodes.footprint(0), &devices(&pod)), (&clean, &empty));
        delete.passes("DEL");
    }
    conforms("2 DEL", "deletes the interface, also without prevResult or CNI_NETNS");
    conforms("2 DEL", "MUST accept repeated calls");
    call.add();
    pod.ip("link delete eth0").expect("deleted");
    call.passes("DEL");
    call.add();
    drop(pod);
    call.passes("DEL");
    wait_for("nothing is left", TIMEOUT, || nodes.footprint(0) == clean);
    conforms("2 DEL", "MUST succeed if the interface or the namespace is missing");

    let [(valid, first), (stale, second), (foreign, third)] = ["b", "c", "d"].map(|name| nodes.pod(0, name));
    let kept = first.add();
    third.with("name", "other").with("network", "blue").add();
    let before = nodes.footprint(0);
    second.add();
    first.env("CNI_IFNAME", "eth1").add();
    nodes.call(0).fails("GC", 7, "cni.dev/valid-attachments");
    let collect = |valid| nodes.call(0).with("cni.dev/valid-attachments", valid).passes("GC");
    collect(json!([{ "containerID": valid.name(), "ifname": "eth0" }]));
    assert_eq!((nodes.footprint(0), &devices(&stale)), (before, &empty));
    assert_reaches(&foreign, ip(&kept, 0));
    collect(Value::Null);
    assert_eq!([&valid, &foreign].map(|pod| devices(pod) == empty), [true, false]);
    conforms("2 GC", "SHOULD remove stale attachments, of its own configuration only");
}

#[test]
fn check() {
    let nodes = Nodes::new("cnichk", 1);
    let (pod, call) = nodes.pod(0, "a");
    let call = call.with("runtimeConfig", json!({ "bandwidth": { "egressRate": 1_000_000 } }));
    for (damage, words) in [
        ("ip link delete eth0", "eth0 is gone"),
        ("ip link set eth0 down", "eth0 is down"),
        ("ip link set eth0 address 02:00:00:00:00:09", "MAC address"),
        ("ip -4 address flush eth0", "lost its address 10.1."),
        ("ip -6 route delete default", "route to ::/0"),
        ("tc qdisc delete dev eth0 root", "bandwidth limit"),
    ] {
        let call = call.with("prevResult", call.add());
        call.passes("CHECK");
        pod.run(&damage.split(' ').collect::<Vec<_>>()).expect(damage);
        call.fails("CHECK", 101, words);
        call.passes("DEL");
    }
    conforms("2 CHECK", "must pass right after ADD");
    conforms("2 CHECK", "should fail if an interface, address, route or limit is missing");

    let mut result = call.add();
    pod.ip("route delete default").expect("deleted");
    pod.ip("address add 10.9.9.9/32 dev eth0").expect("added");
    result["routes"].as_array_mut().expect("routes").remove(0);
    call.with("prevResult", result.clone()).passes("CHECK");
    conforms("2 CHECK", "must allow for changes by later plugins");
    call.with("prevResult", result.clone()).env("CNI_CONTAINERID", "other").fails(
        "CHECK",
        101,
        "does not know",
    );
    conforms("2 CHECK", "should fail if the address is not reserved");
    result["ips"][0]["address"] = "10.1.9.9/16".into();
    call.with("prevResult", result).fails("CHECK", 101, "10.1.9.9/16");
    call.fails("CHECK", 7, "prevResult");
    conforms("2 CHECK", "must consult prevResult");
}

#[test]
fn status() {
    let nodes = Nodes::bare("cnista", 1);
    nodes.create("blue --subnet 10.1.0.0/16 --gateway 10.1.0.1 --egress");
    let (_pod, call) = nodes.pod(0, "a");
    call.add();
    conforms("2 STATUS", "MUST NOT rely on being called");
    nodes.call(0).passes("STATUS");
    conforms("2 STATUS", "must exit with 0 when ADD can be served");
    nodes.call(0).with("network", "red").fails("STATUS", 50, "red");
    nodes.host(0).netns.sysctl("net/ipv4/ip_forward", "0").expect("set");
    wait_for("the agent notices", TIMEOUT, || nodes.call(0).run("STATUS").is_err());
    nodes.call(0).fails("STATUS", 51, "ip_forward");
    call.passes("DEL");
    conforms("2 STATUS", "must fail when it cannot, with 50 or 51, and prevents no other call");
}
