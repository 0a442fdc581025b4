//! Feeds API server objects to the view and checks the events that it produces.

mod assumptions;
mod claims;
mod migration;
mod nat;
mod policies;
mod services;
mod tables;

use std::collections::BTreeMap;

use ipnet::IpNet;
use overlay_model::{
    cluster::{Cluster, Vteps},
    config::KubernetesSection,
};
use serde_json::{Value, json};

use super::{
    node::NodeObject,
    objects::{Key, Kind},
    pods::SavedPods,
    policy::PolicyObject,
    watch::Watched,
    *,
};

/// The view of node n1 before any list.
fn unlisted(pods: Pods) -> View {
    with_settings(pods, &KubernetesSection::default())
}

fn with_settings(pods: Pods, settings: &KubernetesSection) -> View {
    let vteps = Vteps::of([[10, 88, 0, 1].into()]).expect("an address");
    View::new("n1", settings, Announcement { vteps, port: 4789, key: None, is_up: true }, pods)
}

fn no_pods() -> Pods {
    Pods::new("n1", SavedPods::default(), |_| false)
}

fn listed(pods: Pods, cidrs: &[&str]) -> View {
    let mut view = unlisted(pods);
    for kind in [Kind::Node, Kind::Service, Kind::Slice] {
        view.objects.replace(kind, [].into());
    }
    put::<NodeObject>(&mut view, node(1, cidrs));
    view
}

/// The view of node n1, with its initial events consumed.
fn view() -> View {
    let mut view = listed(no_pods(), &["10.244.1.0/29", "fd00:0:0:1::/64"]);
    expect_cluster(&mut view);
    view
}

fn node(number: u8, cidrs: &[&str]) -> Value {
    json!({
        "metadata": { "name": format!("n{number}") },
        "spec": { "podCIDRs": cidrs },
        "status": { "addresses": [{ "type": "InternalIP", "address": format!("10.88.0.{number}") }] },
    })
}

fn annotated(number: u8, name: &str, value: &str) -> Value {
    let mut node = node(number, &[&format!("10.244.{number}.0/24")]);
    node["metadata"]["annotations"] = json!({ name: value });
    node
}

fn put<W: Watched>(view: &mut View, object: Value) -> Key {
    let object: W = serde_json::from_value(object).expect("an object");
    let key = object.key();
    view.objects.set(W::KIND, &key, Some(object.facts()));
    key
}

#[track_caller]
fn expect_cluster(view: &mut View) -> Cluster {
    match &view.take_events()[..] {
        [Event::Cluster(cluster)] => cluster.clone(),
        other => panic!("not a cluster alone: {other:?}"),
    }
}

#[track_caller]
fn failure(view: &mut View) -> String {
    match view.take_events().pop() {
        Some(Event::SourceFailed(error)) => error.message,
        other => panic!("no failure: {other:?}"),
    }
}

fn routed(cluster: &Cluster) -> Vec<String> {
    cluster.pod_cidrs[NETWORK].others().map(|(subnet, ..)| IpNet::to_string(&subnet)).collect()
}

#[test]
fn encryption_stays_on_until_it_is_turned_off() {
    for (was_on, is_unset, is_on) in [(true, true, true), (true, false, false), (false, true, false)] {
        let settings = KubernetesSection { keeps_encryption: is_unset, ..KubernetesSection::default() };
        let mut view = with_settings(no_pods(), &settings);
        view.objects.replace(Kind::Node, [].into());
        put::<NodeObject>(
            &mut view,
            annotated(1, if was_on { "overlay/encrypted" } else { "other" }, "true"),
        );
        assert_eq!(view.protection().encrypts, is_on);
    }
}

#[test]
fn encryption_overrides_translation_and_excludes_direct_routing() {
    let is_vxlan = |routing: &str, encrypted: bool| {
        let head = "[node]\nunderlay = \"eth0\"\n[cluster]\nengine = \"kubernetes\"\n[cluster.kubernetes]";
        let config =
            Config::parse(&format!("{head}\nrouting = \"{routing}\"\nencrypted = {encrypted}"), "n1");
        config.ok().map(|config| config.cluster.kubernetes.routing.is_vxlan())
    };
    assert_eq!([false, true].map(|encrypted| is_vxlan("translated", encrypted)), [Some(false), Some(true)]);
    assert_eq!([false, true].map(|encrypted| is_vxlan("fastest", encrypted)), [Some(false), None]);
}

#[test]
fn another_setting_does_not_turn_encryption_off() {
    for (line, was_on) in
        [("routing = \"auto\"", true), ("migrate_from_flannel = true", true), ("routing = \"auto\"", false)]
    {
        let text = format!(
            "[node]\nunderlay = \"eth0\"\n[cluster]\nengine = \"kubernetes\"\n[cluster.kubernetes]\n{line}"
        );
        let config = Config::parse(&text, "n1").expect("valid");
        let mut view = with_settings(no_pods(), &config.cluster.kubernetes);
        for kind in [Kind::Node, Kind::Service, Kind::Slice] {
            view.objects.replace(kind, [].into());
        }
        put::<NodeObject>(
            &mut view,
            annotated(1, if was_on { "overlay/encrypted" } else { "other" }, "true"),
        );
        let network = &expect_cluster(&mut view).networks[NETWORK];
        assert_eq!((network.encrypted, network.routing.is_vxlan()), (was_on, was_on), "{line}");
        let is_noted = view.problems().iter().any(|problem| problem.code.as_str() == "encryption_kept");
        assert_eq!(is_noted, was_on, "{line}");
    }
}

#[test]
fn there_is_no_cluster_before_all_lists_and_a_pod_cidr() {
    let mut view = unlisted(no_pods());
    put::<NodeObject>(&mut view, node(1, &["10.244.1.0/24"]));
    assert!(matches!(&view.take_events()[..], [Event::SourceFailed(_)]), "services would be deleted");
    let mut view = listed(no_pods(), &[]);
    let message = failure(&mut view);
    assert!(message.starts_with("node n1 has no podCIDR; run kube-controller-manager"), "{message}");
    assert_eq!(view.add_endpoint(&EndpointRequest::default()), Err(PodError::NoPodCidr(message)));
    put::<NodeObject>(
        &mut view,
        json!({ "metadata": { "name": "n1" }, "spec": { "podCIDR": "10.244.1.0/24" } }),
    );
    assert_eq!(expect_cluster(&mut view).networks[NETWORK].gateways[0].to_string(), "10.244.1.1");
}

#[test]
fn remote_node_adds_a_route_per_family_and_a_host_endpoint() {
    let mut view = view();
    put::<NodeObject>(&mut view, node(2, &["10.244.2.0/24", "fd00:0:0:2::/64"]));
    let third = put::<NodeObject>(&mut view, annotated(3, "overlay/vtep", "fd88::3, 10.99.0.3"));
    let cluster = expect_cluster(&mut view);
    assert_eq!(routed(&cluster), ["10.244.2.0/24", "10.244.3.0/24", "fd00:0:0:2::/64"]);
    assert_eq!(
        ["n2", "n3"].map(|name| cluster.nodes[name].vteps.to_string()),
        ["10.88.0.2", "fd88::3, 10.99.0.3"]
    );
    assert_eq!(cluster.endpoints.len(), 3);
    view.objects.set(Kind::Node, &third, None);
    assert_eq!(routed(&expect_cluster(&mut view)).len(), 2);
}

#[test]
fn irrelevant_changes_produce_no_events() {
    let mut view = view();
    put::<NodeObject>(&mut view, annotated(2, "other", "1"));
    expect_cluster(&mut view);
    put::<NodeObject>(&mut view, annotated(2, "other", "2"));
    assert_eq!(view.take_events(), []);
}

#[test]
fn invalid_node_is_reported_without_affecting_others() {
    for (faulty, message) in [
        (
            annotated(2, "overlay/vtep", "127.0.0.1"),
            "n2 has the invalid annotation overlay/vtep=\"127.0.0.1\"",
        ),
        (annotated(2, "overlay/key", "?"), "n2 has the invalid annotation overlay/key"),
        (annotated(2, "overlay/port", "8472"), "n2 has the VXLAN port \"8472\", not 4789"),
        (node(2, &["10.244.0.0/16"]), "n2 has a podCIDR that overlaps 10.244.1.0/29"),
        (node(2, &["10.88.0.0/24"]), "n2 has the podCIDR 10.88.0.0/24, which covers the underlay"),
    ] {
        let mut view = view();
        assert_eq!(view.problems(), []);
        put::<NodeObject>(&mut view, faulty);
        put::<NodeObject>(&mut view, annotated(3, "overlay/port", "4789"));
        assert_eq!(expect_cluster(&mut view).nodes.keys().collect::<Vec<_>>(), ["n1", "n3"]);
        assert!(view.problems()[0].message.contains(message), "{:?}", view.problems());
    }
}

#[test]
fn pods_get_addresses_while_the_api_server_is_down() {
    let mut view = view();
    view.failures.insert(Kind::Slice, "away".to_owned());
    assert!(matches!(&view.take_events()[..], [Event::SourceFailed(_)]));
    let id = view.add_endpoint(&EndpointRequest::default()).expect("an address");
    assert!(matches!(&view.take_events()[..], [Event::Endpoints(_)]));
    view.failures.clear();
    assert!(expect_cluster(&mut view).endpoints.contains_key(&id));
}

#[test]
fn a_list_without_this_node_deletes_nothing() {
    let mut view = view();
    view.objects.replace(Kind::Node, [].into());
    assert!(
        matches!(&view.take_events()[..], [Event::SourceFailed(error)] if error.message.contains("no Node \"n1\""))
    );
    put::<NodeObject>(&mut view, node(1, &["10.244.7.0/24"]));
    assert_eq!(expect_cluster(&mut view).networks[NETWORK].subnets[0].to_string(), "10.244.7.0/24");
}

#[test]
fn released_address_is_reused_last_and_exhaustion_is_reported() {
    let mut view = view();
    let first = view.add_endpoint(&EndpointRequest::default()).expect("an address");
    view.pods.delete(&first);
    let mut add = || view.add_endpoint(&EndpointRequest::default()).map(|id| id.mac().octets()[5]);
    assert_eq!([add(), add(), add(), add()], [4, 5, 6, 3].map(Ok));
    assert!(matches!(add(), Err(PodError::Full(_))));
    let request = EndpointRequest {
        ips: vec!["fd00:0:0:1::3".parse().expect("an address")],
        ..EndpointRequest::default()
    };
    assert!(matches!(view.add_endpoint(&request), Err(PodError::NotFree(_))));
    view.pods.delete(&first);
    assert_eq!(view.add_endpoint(&request), Ok(first));
}

#[test]
fn pods_are_recovered_from_existing_devices() {
    let saved =
        serde_json::from_value(json!({ "last": 4, "pods": { "3": "gone", "4": "web" } })).expect("a file");
    let mut view =
        listed(Pods::new("n1", saved, |id| [4, 5].contains(&id.mac().octets()[5])), &["10.244.1.0/24"]);
    let names: Vec<_> =
        expect_cluster(&mut view).endpoints.into_values().map(|one| one.name.unwrap_or_default()).collect();
    assert_eq!(names, ["host-n1", "web", ""]);
    assert_eq!(view.add_endpoint(&EndpointRequest::default()).map(|id| id.mac().octets()[5]), Ok(6));
}

#[test]
fn pods_of_a_previous_pod_cidr_are_reported_until_they_are_deleted() {
    let mut view = view();
    let request = EndpointRequest { name: Some("web".to_owned()), ..EndpointRequest::default() };
    let id = view.add_endpoint(&request).expect("an address");
    let saved = serde_json::to_value(view.pods.saved()).expect("JSON");
    assert_eq!(view.problems(), []);
    put::<NodeObject>(&mut view, node(1, &["10.244.7.0/24"]));
    let saved = serde_json::from_value(saved).expect("a file");
    let restarted = listed(Pods::new("n1", saved, |_| false), &["10.244.7.0/24"]);
    for mut view in [view, restarted] {
        assert!(!expect_cluster(&mut view).endpoints.contains_key(&id));
        assert!(view.problems()[0].message.ends_with("have no network: web"), "{:?}", view.problems());
        let events = warnings::warnings(&view);
        assert!(events[0].reason == "PodCIDRChanged" && events[0].message.contains("web"));
        view.pods.delete(&id);
        assert_eq!((view.problems(), warnings::warnings(&view).len()), (vec![], 0));
    }
}

#[test]
fn node_that_is_being_deleted_fails_only_the_health_check() {
    let mut view = view();
    let statuses = |view: &View| {
        [proxy::Check::Health, proxy::Check::Liveness].map(|check| proxy::respond(view, check).0.as_u16())
    };
    assert_eq!(statuses(&view), [200, 200]);
    let mut tainted = node(1, &["10.244.1.0/29"]);
    tainted["spec"]["taints"] = json!([{ "key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule" }]);
    put::<NodeObject>(&mut view, tainted);
    assert_eq!(statuses(&view), [503, 200]);
    view.own.is_up = false;
    assert_eq!(statuses(&view), [503, 503]);
}

#[test]
fn node_is_patched_until_it_matches() {
    let mut view = view();
    let mut patched = announce::needed_patch(&view).expect("a patch");
    assert_eq!(patched["status"]["conditions"][0]["reason"], "OverlayIsUp");
    patched["metadata"] = json!({ "name": "n1", "annotations": view.own.annotations(view.protection()) });
    patched["spec"] = json!({});
    put::<NodeObject>(&mut view, patched);
    assert_eq!(announce::needed_patch(&view), None);
    view.own.port = 4790;
    assert_eq!(
        announce::needed_patch(&view).expect("a patch")["metadata"]["annotations"]["overlay/port"],
        "4790"
    );
}

#[test]
fn network_policy_produces_a_note() {
    let mut view = view();
    assert_eq!(view.note(), None);
    let policy =
        json!({ "metadata": { "namespace": "shop", "name": "deny" }, "spec": { "podSelector": {} } });
    put::<PolicyObject>(&mut view, policy);
    assert!(view.note().expect("a note").message.ends_with("shop/deny"));
}

#[test]
fn pods_have_allowed_ips_only_while_the_administrator_enables_them() {
    let allowed_ips: Vec<IpNet> = vec!["192.168.0.0/16".parse().expect("a prefix")];
    let request = EndpointRequest { allowed_ips: allowed_ips.clone(), ..EndpointRequest::default() };
    let mut disabled = view();
    assert_eq!(disabled.add_endpoint(&request), Err(PodError::AllowedIpsDisabled));
    let start = |allow_ips_annotation, pods| {
        let settings = KubernetesSection { allow_ips_annotation, ..KubernetesSection::default() };
        let mut view = View::new("n1", &settings, disabled.own.clone(), pods);
        view.objects = listed(no_pods(), &["10.244.1.0/29"]).objects;
        view
    };
    let mut enabled = start(true, no_pods());
    let too_many = EndpointRequest { allowed_ips: allowed_ips.repeat(8), ..EndpointRequest::default() };
    assert_eq!(enabled.add_endpoint(&too_many), Err(PodError::TooManyAllowedIps));
    let id = enabled.add_endpoint(&request).expect("an address");
    for (is_enabled, expected) in [(true, allowed_ips), (false, Vec::new())] {
        let saved =
            serde_json::to_value(enabled.pods.saved()).and_then(serde_json::from_value).expect("a file");
        let mut restarted = start(is_enabled, Pods::new("n1", saved, |_| true));
        assert_eq!(expect_cluster(&mut restarted).endpoints[&id].allowed_ips, expected);
    }
}
