//! NetworkPolicies: their translation, the owners of addresses, and when rules are withheld.

use std::net::IpAddr;

use overlay_model::{
    cluster::{
        Protocol,
        policy::{Peer, Policy, Ports, Selector},
    },
    problem::ProblemCode,
};

use super::*;
use crate::policy::{NamespaceObject, PodObject, Stage};

/// A view that enforces, with the cluster that its events add up to.
pub(super) struct Node {
    pub(super) view: View,
    cluster: Option<Cluster>,
}

impl Node {
    /// Only the kinds that policies do not need are listed.
    fn starting(pods: Pods) -> Self {
        let mut view = listed(pods, &["10.244.1.0/24"]);
        view.settings.enforce_policies = true;
        Self { view, cluster: None }
    }

    pub(super) fn with_policy() -> Self {
        let mut this = Self::starting(no_pods());
        this.list(&[Kind::Policy, Kind::Pod, Kind::Namespace]);
        put::<NamespaceObject>(&mut this.view, json!({ "metadata": { "name": "shop" } }));
        put::<PolicyObject>(&mut this.view, policy(json!({})));
        this.sync();
        this
    }

    pub(super) fn list(&mut self, kinds: &[Kind]) {
        for kind in kinds {
            self.view.objects.replace(*kind, [].into());
        }
    }

    pub(super) fn sync(&mut self) -> Option<&Cluster> {
        fn apply<K: Ord, V>(map: &mut BTreeMap<K, V>, changes: BTreeMap<K, Option<V>>) {
            for (key, value) in changes {
                map.remove(&key);
                map.extend(value.map(|value| (key, value)));
            }
        }
        for event in self.view.take_events() {
            match (event, &mut self.cluster) {
                (Event::Cluster(cluster), known) => *known = Some(cluster),
                (Event::Pods(changes), Some(cluster)) => apply(&mut cluster.pods, changes),
                (Event::Policies(changes), Some(cluster)) => apply(&mut cluster.policies, changes),
                _ => {}
            }
        }
        self.cluster.as_ref()
    }

    fn policies(&mut self) -> BTreeMap<String, Policy> {
        self.sync().expect("a cluster").policies.clone()
    }

    /// The label `app` of the pod that has an address.
    pub(super) fn owner(&mut self, ip: &str) -> Option<String> {
        let ip: IpAddr = ip.parse().expect("an address");
        self.sync()?.pods.get(&ip).map(|pod| pod.labels["app"].to_string())
    }

    pub(super) fn add(&mut self, name: &str) -> Result<EndpointId, PodError> {
        self.view.add_endpoint(&EndpointRequest { name: Some(name.to_owned()), ..EndpointRequest::default() })
    }

    fn saved(&self) -> SavedPods {
        serde_json::to_value(self.view.pods.saved()).and_then(serde_json::from_value).expect("a file")
    }
}

fn policy(spec: Value) -> Value {
    json!({ "metadata": { "namespace": "shop", "name": "p", "uid": "1" }, "spec": spec })
}

pub(super) fn pod(name: &str, node: &str, ip: Option<&str>) -> Value {
    json!({
        "metadata": { "namespace": "shop", "name": name, "labels": { "app": name }, "creationTimestamp": "2026-01-02T00:00:00Z" },
        "spec": { "nodeName": node },
        "status": { "podIP": ip },
    })
}

fn translated(spec: Value) -> Policy {
    let mut node = Node::with_policy();
    put::<PolicyObject>(&mut node.view, policy(spec));
    assert_eq!(node.view.problems(), []);
    node.policies().remove("shop/p").expect("the policy")
}

#[test]
fn policy_types_default_to_ingress_and_to_egress_with_rules() {
    for (spec, expected) in [
        (json!({}), [Some(0), None]),
        (json!({ "egress": [] }), [Some(0), None]),
        (json!({ "egress": [{}], "ingress": null }), [Some(0), Some(1)]),
        (json!({ "policyTypes": ["Egress"], "ingress": [{}] }), [None, Some(0)]),
        (json!({ "policyTypes": ["Ingress"], "ingress": [{ "from": [] }], "egress": [{}] }), [Some(1), None]),
    ] {
        let Policy { ingress, egress, .. } = translated(spec.clone());
        assert_eq!([ingress, egress].map(|rules| rules.allow.map(|allow| allow.len())), expected, "{spec}");
    }
}

#[test]
fn peers_and_ports_are_translated() {
    let expressions = json!([
        { "key": "a", "operator": "In", "values": ["1", "2"] },
        { "key": "b", "operator": "NotIn", "values": ["3"] },
        { "key": "c", "operator": "Exists" },
        { "key": "d", "operator": "DoesNotExist" },
    ]);
    let from = json!([
        { "podSelector": { "matchExpressions": expressions } },
        { "namespaceSelector": {} },
        { "namespaceSelector": { "matchLabels": { "team": "x" } }, "podSelector": { "matchLabels": { "app": "y" } } },
        { "ipBlock": { "cidr": "10.244.1.7/4", "except": ["10.1.2.3/16"] } },
    ]);
    let ports =
        json!([{ "port": 80, "endPort": 90 }, { "protocol": "SCTP" }, { "protocol": "UDP", "port": "dns" }]);
    let rules = translated(json!({ "ingress": [{ "from": from }, { "ports": ports }] })).ingress.allow;
    let rules = rules.expect("rules");
    assert_eq!(
        rules.iter().map(|rule| rule.text.as_str()).collect::<Vec<_>>(),
        [
            "pods(a=1|2,b!=3,c,!d)",
            "namespaces()/pods()",
            "namespaces(team=x)/pods(app=y)",
            "0.0.0.0/4 except 10.1.0.0/16",
            "any 80-90/tcp 0-65535/sctp dns/udp"
        ]
    );
    let Peer::Endpoints(Selector::Pods(first)) = &rules[0].peer else { panic!("{:?}", rules[0]) };
    assert_eq!(first.namespace.as_deref(), Some("shop"));
    assert_eq!(rules[4].ports[2], Ports::Named(Protocol::Udp, "dns".into()));
}

#[test]
fn invalid_policy_keeps_its_last_rules_or_allows_nothing() {
    let selector = |operator| json!({ "matchExpressions": [{ "key": "a", "operator": operator }] });
    for (rule, fault) in [
        (json!({ "form": [] }), "unknown field `form`"),
        (json!({ "from": [{}] }), "ingress[1]: a peer is empty"),
        (json!({ "from": [{ "podSelector": selector("NotIn") }] }), "NotIn needs values"),
        (json!({ "from": [{ "podSelector": selector("Gt") }] }), "\"Gt\" is not a selector operator"),
        (json!({ "from": [{ "ipBlock": { "cidr": "10.0.0.0" } }] }), "is not a CIDR"),
        (
            json!({ "from": [{ "ipBlock": { "cidr": "10.0.0.0/9", "except": ["10.0.0.0/8"] } }] }),
            "not within",
        ),
        (json!({ "ports": [{ "protocol": "ICMP" }] }), "is not TCP, UDP or SCTP"),
        (json!({ "ports": [{ "port": 65536 }] }), "65536 is not a port number"),
        (json!({ "ports": [{ "port": 9, "endPort": 8 }] }), "endPort 8 is less than port 9"),
        (json!({ "ports": [{ "endPort": 8 }] }), "endPort needs a numeric port"),
    ] {
        let mut node = Node::with_policy();
        put::<PolicyObject>(&mut node.view, policy(json!({ "ingress": [{ "ports": [{ "port": 1 }] }] })));
        let (valid, mut invalid) = (node.policies(), policy(json!({ "ingress": [{}, rule] })));
        put::<PolicyObject>(&mut node.view, invalid.clone());
        assert_eq!(node.policies(), valid);
        let message = &node.view.problems()[0].message;
        assert!(message.contains("shop/p") && message.contains(fault), "{message}");
        invalid["metadata"]["uid"] = "2".into();
        put::<PolicyObject>(&mut node.view, invalid);
        let created = &node.policies()["shop/p"];
        assert_eq!([&created.ingress.allow, &created.egress.allow], [&Some(Vec::new()); 2]);
    }
}

#[test]
fn audited_policies_alone_deny_nothing_and_delay_no_pod() {
    let mut node = Node::with_policy();
    assert!(node.policies().values().all(|policy| !policy.audit) && node.add("shop.a").is_err());
    let mut audited = policy(json!({}));
    audited["metadata"]["annotations"] = json!({ "overlay/policy": "audit" });
    put::<PolicyObject>(&mut node.view, audited.clone());
    assert!(node.policies().values().all(|policy| policy.audit) && node.add("shop.a").is_ok());
    audited["metadata"] =
        json!({ "namespace": "shop", "name": "q", "annotations": { "overlay/policy": "adit" } });
    put::<PolicyObject>(&mut node.view, audited);
    assert!(!node.policies()["shop/q"].audit);
    assert_eq!(node.view.problems()[0].code, ProblemCode::NetworkPolicyInvalid);
}

#[test]
fn reused_address_belongs_to_the_newer_running_pod() {
    const IP: &str = "10.244.2.3";
    let mut node = Node::with_policy();
    let (mut old, new) = (pod("old", "n2", Some(IP)), pod("new", "n2", Some(IP)));
    old["metadata"]["creationTimestamp"] = "2026-01-01T00:00:00Z".into();
    put::<PodObject>(&mut node.view, new.clone());
    let key = put::<PodObject>(&mut node.view, old.clone());
    assert_eq!(node.owner(IP).as_deref(), Some("new"));
    node.view.objects.set(Kind::Pod, &key, None);
    assert_eq!(node.owner(IP).as_deref(), Some("new"));
    put::<PodObject>(&mut node.view, old);
    for (part, field, value) in [
        ("status", "phase", json!("Succeeded")),
        ("spec", "hostNetwork", json!(true)),
        ("metadata", "deletionTimestamp", json!("2026-01-03T00:00:00Z")),
    ] {
        let mut ended = new.clone();
        ended[part][field] = value;
        put::<PodObject>(&mut node.view, ended);
        assert_eq!(node.owner(IP).as_deref(), Some("old"), "{field}");
    }
}

#[test]
fn local_address_goes_by_the_endpoint() {
    const IP: &str = "10.244.1.3";
    let (mut node, long) = (Node::with_policy(), "w".repeat(60));
    let name = overlay_model::cluster::endpoint_name(&format!("shop.{long}"));
    put::<PodObject>(&mut node.view, pod("stale", "n1", Some(IP)));
    put::<PodObject>(&mut node.view, pod(&long, "n2", None));
    assert_eq!((node.owner(IP), node.add(&name)), (None, Err(PodError::UnknownPod(name.clone()))));
    let key = put::<PodObject>(&mut node.view, pod(&long, "n1", None));
    let id = node.add(&name).expect("an address");
    assert_eq!((node.owner(IP), node.view.note()), (Some(long.clone()), None));
    node.view.objects.set(Kind::Pod, &key, None);
    assert_eq!(
        (node.owner(IP), node.view.note().map(|note| note.code)),
        (None, Some(ProblemCode::UnknownPod))
    );
    put::<PodObject>(&mut node.view, pod(&long, "n1", None));
    assert_eq!(node.owner(IP), Some(long));
    node.view.pods.delete(&id);
    assert_eq!(node.owner(IP), None);
}

#[test]
fn endpoint_without_a_name_goes_by_the_status() {
    let mut node = Node::with_policy();
    node.view.pods = Pods::new("n1", SavedPods::default(), |id| id.mac().octets()[5] == 3);
    put::<PodObject>(&mut node.view, pod("web", "n1", Some("10.244.1.3")));
    assert_eq!(node.owner("10.244.1.3").as_deref(), Some("web"));
}

#[test]
fn pod_follows_its_namespace() {
    let mut node = Node::with_policy();
    let mut other = pod("web", "n2", Some("10.244.2.3"));
    other["metadata"]["namespace"] = "new".into();
    put::<PodObject>(&mut node.view, other);
    assert_eq!(node.owner("10.244.2.3"), None);
    for team in ["a", "b"] {
        put::<NamespaceObject>(
            &mut node.view,
            json!({ "metadata": { "name": "new", "labels": { "team": team } } }),
        );
        let pod = node.sync().and_then(|cluster| cluster.pods.values().next()).expect("a pod");
        assert_eq!(pod.namespace_labels["team"], team);
        assert_eq!(pod.namespace_labels["kubernetes.io/metadata.name"], "new");
    }
}

#[test]
fn restarted_agent_sends_no_cluster_before_all_lists() {
    let mut node = Node::starting(Pods::new("n1", Node::with_policy().saved(), |_| false));
    assert!(node.sync().is_none());
    node.list(&[Kind::Policy]);
    put::<PolicyObject>(&mut node.view, policy(json!({})));
    node.view.forbidden.insert(Kind::Pod);
    for kind in [Kind::Namespace, Kind::Pod] {
        assert!(node.sync().is_none() && node.add("shop.web").is_err());
        node.list(&[kind]);
    }
    assert!(node.policies().contains_key("shop/p"));
}

#[test]
fn without_permission_pods_start_and_the_note_names_it() {
    let mut node = Node::starting(no_pods());
    node.list(&[Kind::Policy, Kind::Namespace]);
    put::<PolicyObject>(&mut node.view, policy(json!({})));
    node.view.forbidden.insert(Kind::Pod);
    node.view.failures.insert(Kind::Pod, "forbidden".to_owned());
    assert!(expect_cluster(&mut node.view).policies.is_empty() && node.add("shop.web").is_ok());
    assert!(node.view.note().expect("a note").message.ends_with("may not list pods"));
    let patch = announce::needed_patch(&node.view).expect("a patch");
    assert_eq!(patch["metadata"]["annotations"]["overlay/policy"], Value::Null);
}

#[test]
fn pods_need_the_api_server_only_while_a_policy_exists() {
    let mut node = Node::with_policy();
    put::<PodObject>(&mut node.view, pod("web", "n1", None));
    put::<PodObject>(&mut node.view, pod("db", "n2", Some("10.244.2.3")));
    node.view.failures.insert(Kind::Policy, "away".to_owned());
    assert_eq!(node.add("shop.web"), Err(PodError::PoliciesUnreadable("away".to_owned())));
    assert!(node.view.needs_pods() && node.owner("10.244.2.3").is_some());
    node.list(&[Kind::Policy]);
    assert!(node.add("shop.any").is_ok() && !node.view.needs_pods());
    assert!(node.policies().is_empty() && node.owner("10.244.2.3").is_none() && !node.saved().has_policies);
}

#[test]
fn rules_stay_while_pods_are_listed_again() {
    let mut node = Node::with_policy();
    put::<PodObject>(&mut node.view, pod("db", "n2", Some("10.244.2.3")));
    let before = node.sync().cloned();
    node.view.objects.forget(Kind::Pod);
    put::<NodeObject>(&mut node.view, super::node(1, &["10.244.1.0/24"]));
    assert_eq!((node.view.stage(), node.sync().cloned()), (Stage::Listing, before));
    assert_eq!(node.add("shop.web"), Err(PodError::PoliciesPending));
    node.list(&[Kind::Pod]);
    assert_eq!(node.owner("10.244.2.3"), None);
}

#[test]
fn node_that_does_not_enforce_is_named() {
    let mut node = Node::with_policy();
    let patch = announce::needed_patch(&node.view).expect("a patch");
    let mut other = annotated(2, "overlay/vtep", "10.88.0.2");
    put::<NodeObject>(&mut node.view, other.clone());
    assert!(node.view.note().expect("a note").message.ends_with("for their pods: n2"));
    other["metadata"]["annotations"]["overlay/policy"] =
        patch["metadata"]["annotations"]["overlay/policy"].clone();
    put::<NodeObject>(&mut node.view, other);
    assert_eq!(node.view.note(), None);
}
