//! The addresses that nodes claim for their new pods.

use super::{
    policies::{Node, pod},
    *,
};
use crate::{
    claims::{self, ANNOTATION, Held},
    policy::PodObject,
};

#[test]
fn a_peer_accepts_a_claim_only_from_the_pods_node_and_within_its_pod_cidr() {
    let mut node = Node::with_policy();
    put::<NodeObject>(&mut node.view, annotated(2, "other", ""));
    put::<PodObject>(&mut node.view, pod("far", "n3", None));
    node.sync();
    let claims =
        "10.244.2.3=shop/web,10.244.2.4=shop/far,10.244.3.3=shop/web,10.244.1.3=shop/web,=,10.244.2.5=web";
    put::<NodeObject>(&mut node.view, annotated(2, ANNOTATION, claims));
    assert_eq!(node.view.take_events(), [], "a claim rebuilds no cluster");
    assert_eq!(node.owner("10.244.2.3"), None, "the Pod has not arrived yet");
    let web = put::<PodObject>(&mut node.view, pod("web", "n2", None));
    let owners = ["10.244.2.3", "10.244.2.4", "10.244.3.3", "10.244.1.3"].map(|ip| node.owner(ip));
    assert_eq!(owners, [Some("web".to_owned()), None, None, None]);

    node.view.objects.set(Kind::Pod, &web, None);
    assert_eq!(node.owner("10.244.2.3"), None);
    put::<PodObject>(&mut node.view, pod("web", "n2", None));
    assert!(node.owner("10.244.2.3").is_some());
    put::<NodeObject>(&mut node.view, annotated(2, "other", ""));
    assert_eq!(node.owner("10.244.2.3"), None);
}

#[test]
fn a_node_has_a_limited_number_of_claims() {
    let cidr =
        overlay_model::cluster::PodCidr::new(&["10.244.0.0/16".parse().expect("a subnet")]).expect("valid");
    let count = |count: u16| {
        let entry = |number: u16| format!("10.244.{}.{}=shop/web", number / 200, number % 200 + 1);
        claims::parse(&(0..count).map(entry).collect::<Vec<_>>().join(","), &cidr).len()
    };
    assert_eq!([512, 513].map(count), [512, 512]);
}

#[test]
fn a_claim_lasts_until_some_time_after_the_status_has_the_address() {
    let (mut node, mut held, start) = (Node::with_policy(), Held::default(), Instant::now());
    let mut text = |view: &View, seconds| {
        claims::format(&held.update(view, start + Duration::from_secs(seconds)).expect("listed"))
    };
    put::<PodObject>(&mut node.view, pod("web", "n1", None));
    let id = node.add("shop.web").expect("an address");
    let (claim, endpoint) = ("10.244.1.3=shop/web", node.view.pods.get(&id).expect("the endpoint"));
    assert_eq!([0, 60].map(|seconds| text(&node.view, seconds)), [claim; 2].map(|it| Some(it.to_owned())));
    assert!(node.view.awaits_claim(&endpoint));
    put::<NodeObject>(&mut node.view, annotated(1, ANNOTATION, claim));
    assert!(!node.view.awaits_claim(&endpoint));
    put::<PodObject>(&mut node.view, pod("web", "n1", Some("10.244.1.3")));
    assert_eq!([69, 70].map(|seconds| text(&node.view, seconds).is_some()), [true, false]);

    put::<PodObject>(&mut node.view, pod("web", "n1", None));
    assert!(text(&node.view, 71).is_some());
    node.list(&[Kind::Policy]);
    assert_eq!(text(&node.view, 72), None, "no policy needs it");
}
