//! Services and their slices.

use overlay_model::cluster::Frontend;
use overlay_util::words::list;

use super::*;
use crate::{service::ServiceObject, slice::SliceObject};

/// The service `web` with port 80, added to `spec`.
pub(super) fn service(mut spec: Value) -> Value {
    spec["clusterIP"] = json!("10.96.0.9");
    spec["ports"] = json!([{ "name": "http", "protocol": "TCP", "port": 80, "nodePort": 30080 }]);
    json!({ "metadata": { "namespace": "shop", "name": "web" }, "spec": spec })
}

fn slice(name: &str, port: i32, endpoints: &Value) -> Value {
    json!({
        "metadata": { "namespace": "shop", "name": name, "labels": { "kubernetes.io/service-name": "web" } },
        "ports": [{ "name": "other", "port": 1 }, { "name": "http", "protocol": "TCP", "port": port }],
        "endpoints": endpoints,
    })
}

fn pod(node: u8, number: u8, conditions: &Value) -> Value {
    json!({ "addresses": [format!("10.244.{node}.{number}")], "nodeName": format!("n{node}"), "conditions": conditions })
}

#[track_caller]
fn frontends(view: &mut View) -> Vec<Frontend> {
    let [Event::Services(changes)] = &view.take_events()[..] else { panic!("not services alone") };
    changes.values().flatten().flat_map(|service| service.frontends.clone()).collect()
}

#[test]
fn backends_are_matched_by_port_name_and_family() {
    let mut view = view();
    put::<SliceObject>(&mut view, slice("a", 8080, &json!([{ "addresses": ["10.244.2.3"] }])));
    assert_eq!(frontends(&mut view), [], "a slice may come before its service");
    let newer = put::<SliceObject>(&mut view, slice("b", 9090, &json!([{ "addresses": ["10.244.2.4"] }])));
    put::<SliceObject>(&mut view, slice("c", 8080, &json!([{ "addresses": ["fd00:0:0:2::3"] }])));
    put::<SliceObject>(&mut view, slice("empty", 8080, &Value::Null));
    put::<SliceObject>(&mut view, slice("no-port", 70_000, &json!([{ "addresses": ["10.244.2.5"] }])));
    put::<SliceObject>(&mut view, slice("by-name", 8080, &json!([{ "addresses": ["example.org"] }])));
    put::<ServiceObject>(&mut view, service(json!({ "clusterIPs": ["10.96.0.9", "fd96::9"] })));
    let backends: Vec<_> =
        frontends(&mut view).iter().map(|frontend| list(&frontend.internal.active)).collect();
    assert_eq!(backends, ["10.244.2.3:8080, 10.244.2.4:9090", "[fd00:0:0:2::3]:8080"]);
    view.objects.set(Kind::Slice, &newer, None);
    assert_eq!(list(&frontends(&mut view)[0].internal.active), "10.244.2.3:8080");
    put::<ServiceObject>(&mut view, service(json!({ "clusterIPs": ["None"] })));
    assert_eq!(frontends(&mut view), [], "headless");
}

#[test]
fn terminating_backends_are_used_only_if_none_is_ready() {
    let mut view = view();
    let key = put::<ServiceObject>(&mut view, service(json!({ "externalTrafficPolicy": "Local" })));
    let draining = pod(1, 3, &json!({ "ready": false, "serving": true, "terminating": true }));
    let all = json!([draining, pod(1, 4, &json!({ "ready": false })), pod(2, 3, &json!({ "ready": true }))]);
    put::<SliceObject>(&mut view, slice("a", 80, &all));
    let shown = |frontend: &Frontend| {
        [list(&frontend.internal.active), list(frontend.external.iter().flat_map(|set| &set.active))]
    };
    assert_eq!(shown(&frontends(&mut view)[0]), ["10.244.2.3:80", "10.244.1.3:80"]);
    assert_eq!(health_checks::respond(&view, &key).0, 503);
    let v1beta1_endpoints =
        json!([{ "addresses": ["10.244.1.5"], "topology": { "kubernetes.io/hostname": "n1" } }]);
    put::<SliceObject>(&mut view, slice("b", 80, &v1beta1_endpoints));
    assert_eq!(shown(&frontends(&mut view)[0]), ["10.244.1.5:80, 10.244.2.3:80", "10.244.1.5:80"]);
    assert_eq!(health_checks::respond(&view, &key).0, 200);
    put::<ServiceObject>(&mut view, service(json!({ "internalTrafficPolicy": "Local" })));
    assert_eq!(shown(&frontends(&mut view)[0]), ["10.244.1.5:80", "10.244.1.5:80, 10.244.2.3:80"]);
}

#[test]
fn load_balancer_ip_admits_only_its_source_ranges() {
    let admitted = |ranges: &[&str]| {
        let mut balanced = service(json!({ "loadBalancerSourceRanges": ranges }));
        balanced["status"]["loadBalancer"]["ingress"] =
            json!([{ "ip": "192.0.2.1" }, { "ip": "192.0.2.2", "ipMode": "Proxy" }, { "hostname": "lb" }]);
        let mut view = view();
        put::<ServiceObject>(&mut view, balanced);
        format!("{:?}", frontends(&mut view)[0].external_ips)
    };
    assert_eq!(admitted(&[]), "[(192.0.2.1, None)]");
    assert_eq!(admitted(&[" 10.1.2.3/16", "fd00::/8"]), "[(192.0.2.1, Some(10.1.0.0/16))]");
    let with_node = "[(192.0.2.1, Some(10.0.0.0/8)), (192.0.2.1, Some(192.0.2.1/32))]";
    assert_eq!(admitted(&["10.0.0.0/8"]), with_node, "the node may connect from the balancer's address");
    assert_eq!(admitted(&["fd00::/8"]), "[]");
}

#[test]
fn serving_backends_without_new_flows_keep_their_udp_flows() {
    let mut view = view();
    let terminating = |serving| json!({ "ready": false, "serving": serving, "terminating": true });
    let all = json!([pod(1, 3, &terminating(true)), pod(1, 4, &terminating(false)), pod(2, 3, &json!({}))]);
    let (mut udp_service, mut udp_slice) = (service(json!({})), slice("a", 80, &all));
    udp_service["spec"]["ports"][0]["protocol"] = json!("UDP");
    udp_slice["ports"][1]["protocol"] = json!("UDP");
    put::<ServiceObject>(&mut view, udp_service);
    put::<SliceObject>(&mut view, udp_slice);
    let backends = frontends(&mut view).remove(0).internal;
    assert_eq!([list(backends.active), list(backends.draining)], ["10.244.2.3:80", "10.244.1.3:80"]);
}

#[test]
fn local_policies_restrict_only_their_own_clients() {
    let remote = json!([pod(2, 3, &json!({}))]);
    for (internal, external, endpoints, expected) in [
        ("Cluster", "Cluster", &remote, ["served", "served", "served"]),
        ("Local", "Cluster", &remote, ["dropped", "served", "served"]),
        ("Cluster", "Local", &remote, ["served", "dropped", "served"]),
        ("Local", "Local", &remote, ["dropped", "dropped", "served"]),
        ("Local", "Local", &json!([]), ["refused", "refused", "refused"]),
    ] {
        let mut view = view();
        let spec = json!({ "internalTrafficPolicy": internal, "externalTrafficPolicy": external });
        put::<ServiceObject>(&mut view, service(spec));
        put::<SliceObject>(&mut view, slice("a", 80, endpoints));
        let frontend = frontends(&mut view).remove(0);
        let outside = frontend.external.as_ref().unwrap_or(&frontend.internal);
        let sets = [&frontend.internal, outside, frontend.from_node.as_ref().unwrap_or(outside)];
        let outcomes = sets.map(|set| match (set.active.is_empty(), set.drops) {
            (false, _) => "served",
            (true, true) => "dropped",
            (true, false) => "refused",
        });
        assert_eq!(outcomes, expected, "internal {internal}, external {external}");
    }
}

#[test]
fn hints_apply_only_if_every_ready_backend_has_them_and_one_names_this_node() {
    let hinted = |number, zone: &str, node: &str| {
        let names = |name: &str| if name.is_empty() { json!([]) } else { json!([{ "name": name }]) };
        let mut pod = pod(2, number, &json!({}));
        pod["hints"] = json!({ "forZones": names(zone), "forNodes": names(node) });
        pod
    };
    let terminating = pod(2, 9, &json!({ "ready": false, "serving": true, "terminating": true }));
    for (zone, hints, expected) in [
        ("a", [("a", ""), ("b", "")], vec![3]),
        ("c", [("a", ""), ("b", "")], vec![3, 4]),
        ("", [("a", ""), ("b", "")], vec![3, 4]),
        ("a", [("a", ""), ("", "")], vec![3, 4]),
        ("a", [("a", "n2"), ("b", "n1")], vec![4]),
        ("a", [("a", "n2"), ("b", "n3")], vec![3]),
        ("a", [("a", ""), ("b", "n1")], vec![3]),
    ] {
        let mut view = view();
        let [first, second] = hints;
        let endpoints = json!([hinted(3, first.0, first.1), hinted(4, second.0, second.1), terminating]);
        put::<ServiceObject>(&mut view, service(json!({})));
        put::<SliceObject>(&mut view, slice("a", 80, &endpoints));
        let mut own = node(1, &["10.244.1.0/24"]);
        own["metadata"]["labels"] = json!({ "topology.kubernetes.io/zone": zone });
        put::<NodeObject>(&mut view, own);
        let service = expect_cluster(&mut view).services.into_values().next().expect("a service");
        let expected = list(expected.iter().map(|number| format!("10.244.2.{number}:80")));
        assert_eq!(list(&service.frontends[0].internal.active), expected, "zone {zone:?}, {hints:?}");
    }
}

#[test]
fn the_affinity_timeout_and_sctp_reach_the_frontend() {
    let config = json!({ "clientIP": { "timeoutSeconds": 7 } });
    let (mut view, mut web) =
        (view(), service(json!({ "sessionAffinity": "ClientIP", "sessionAffinityConfig": config })));
    web["spec"]["ports"][0]["protocol"] = "SCTP".into();
    put::<ServiceObject>(&mut view, web);
    let frontend = frontends(&mut view).remove(0);
    assert_eq!((frontend.affinity, frontend.protocol.to_string()), (7, "sctp".to_owned()));
}

#[test]
fn a_load_balancer_address_without_a_source_range_of_its_family_is_reported() {
    for (range, is_reported) in [("10.0.0.0/8", false), ("fd00::/8", true)] {
        let (mut view, mut web) = (view(), service(json!({ "loadBalancerSourceRanges": [range] })));
        web["status"]["loadBalancer"]["ingress"] = json!([{ "ip": "192.0.2.1" }]);
        put::<ServiceObject>(&mut view, web);
        assert_eq!(view.objects.services().any(|(_, facts)| facts.fault.is_some()), is_reported);
    }
}
