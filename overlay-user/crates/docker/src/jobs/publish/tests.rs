use std::collections::BTreeMap;

use overlay_api::types::{Problem, PublishedCreate, PublishedInfo};
use overlay_model::cluster::NodePort;

use super::plan::{Plan, Step, Swarm, create, read_ports};
use crate::engine::{MeshPort, Requested};

const NETWORKS: [(&str, bool); 3] = [("n1", false), ("n3", false), ("p", true)];
const SERVICES: [&str; 4] = ["n1.web", "n1.api", "n2.plain", "p.web"];

fn labels(labels: &[(&str, &str, &[&str])]) -> BTreeMap<String, Requested> {
    let labelled = |(name, label, ids): &(&str, &str, &[&str])| {
        let ids = ids.iter().map(|id| (*id).to_owned()).collect();
        ((*name).to_owned(), Requested { label: Some((*label).to_owned()), ids, ..Requested::default() })
    };
    labels.iter().map(labelled).collect()
}

fn published(id: &str, service: &str, target: u16, managed: bool) -> PublishedInfo {
    let at: NodePort = id.parse().expect("a port");
    PublishedInfo {
        id: id.to_owned(),
        port: at.port,
        protocol: at.protocol.to_string(),
        service: service.to_owned(),
        target,
        managed,
        mesh_vni: None,
        foreign_subnets: Vec::new(),
        restricted: false,
        why: None,
    }
}

fn planned(labels: &BTreeMap<String, Requested>, existing: &[PublishedInfo]) -> Plan {
    let foreign = [("m", "macvlan")].into();
    Swarm {
        requested: labels,
        egress: NETWORKS.into(),
        foreign,
        services: SERVICES.map(|id| (id, true)).into(),
        mesh_vni: Some(4096),
        foreign_subnets: BTreeMap::new(),
    }
    .plan(existing)
}

fn publishes(name: &str, port: &str, target: u16, service: &str) -> Step {
    Step::Publish(name.to_owned(), create(port.parse().expect("a port"), target, service))
}

#[test]
fn labels_are_parsed() {
    let read = |text: &str| {
        let ports = read_ports(text)?;
        Ok::<_, String>(ports.iter().map(|(at, to)| format!("{at} {to}")).collect::<Vec<_>>().join(", "))
    };
    assert_eq!(read("8080:80").as_deref(), Ok("8080/tcp 80"));
    assert_eq!(read("8080:80, 5353:53/udp,53").as_deref(), Ok("53/tcp 53, 5353/udp 53, 8080/tcp 80"));
    for (text, why) in [
        ("", "use numbers"),
        ("8080:80,", "use numbers"),
        ("http", "\"http\""),
        ("80/sctp", "not sctp"),
        ("80:1,80:2", "port 80/tcp is listed twice"),
    ] {
        assert!(read(text).expect_err("refused").contains(why), "{text}");
    }
}

#[test]
fn ports_track_labels_and_user_published_ports_stay() {
    let labels = labels(&[("web", "8080:80,53/udp", &["n1.web", "n2.web"])]);
    let first = planned(&labels, &[]);
    let desired = [publishes("web", "53/udp", 53, "n1.web"), publishes("web", "8080", 80, "n1.web")];
    assert_eq!(first.steps, desired);
    let own = published("9090/tcp", "n1.web", 80, false);
    let existing =
        [published("53/udp", "n1.web", 53, true), published("8080/tcp", "n1.web", 80, true), own.clone()];
    let again = planned(&labels, &existing);
    assert!(again.steps.is_empty() && again.problems.is_empty() && !again.is_pending, "{again:?}");
    let changed = self::labels(&[("web", "8080:8080", &["n1.web"])]);
    let steps = [Step::Unpublish("53/udp".to_owned()), publishes("web", "8080", 8080, "n1.web")];
    assert_eq!(planned(&changed, &existing).steps, steps);
    let none = planned(&BTreeMap::new(), &existing);
    assert_eq!(none.steps, [Step::Unpublish("53/udp".to_owned()), Step::Unpublish("8080/tcp".to_owned())]);
    assert!(planned(&BTreeMap::new(), &[own]).steps.is_empty());
}

#[test]
fn problems_name_the_service_the_label_and_the_remedy() {
    for (label, ids, why, fix) in [
        ("http", &["n1.web"][..], "\"http\" is not a valid service port; use numbers", "change the label"),
        ("8080:80", &["n2.web"], "-o egress", "--network-add NETWORK web"),
        ("8080:80", &[], "no VIP", "--endpoint-mode vip web"),
    ] {
        let plan = planned(&labels(&[("web", label, ids)]), &[published("80/tcp", "n1.web", 80, true)]);
        let [Problem { message, fix: remedy, .. }] = plan.problems.as_slice() else { panic!("{plan:?}") };
        let begin =
            format!("Docker service \"web\" is not published by its label \"overlay.publish={label}\": ");
        assert!(
            message.starts_with(&begin) && message.contains(why) && remedy.contains(fix),
            "{message}; {remedy}"
        );
        // An invalid label leaves the existing ports published.
        assert_eq!(plan.steps.is_empty(), label == "http", "{plan:?}");
    }
}

#[test]
fn the_current_owner_keeps_a_contested_port() {
    let both = labels(&[("api", "80", &["n1.api"]), ("web", "80", &["n1.web"])]);
    let first = planned(&both, &[]);
    assert_eq!(first.steps, [publishes("api", "80", 80, "n1.api")]);
    let later = planned(&both, &[published("80/tcp", "n1.web", 80, true)]);
    assert!(later.steps.is_empty(), "{later:?}");
    for (plan, other, has_it) in
        [(first, "\"web\"", "service \"api\""), (later, "\"api\"", "service \"web\"")]
    {
        let [problem] = plan.problems.as_slice() else { panic!("{plan:?}") };
        assert!(problem.message.starts_with(&format!("Docker service {other}")), "{}", problem.message);
        assert!(problem.message.ends_with(has_it), "{}", problem.message);
    }
}

#[test]
fn a_service_that_the_cluster_does_not_know_yet_is_waited_for() {
    let plan = planned(&labels(&[("new", "80", &["n1.new"])]), &[published("80/tcp", "n1.new", 80, true)]);
    assert!(plan.is_pending && plan.steps.is_empty() && plan.problems.is_empty(), "{plan:?}");
}

/// The service `web`, with a port in the routing mesh.
fn meshed(protocol: &str, label: Option<&str>, ids: &[&str]) -> BTreeMap<String, Requested> {
    let port = MeshPort {
        protocol: protocol.to_owned(),
        published_port: 8080,
        target_port: 80,
        ..MeshPort::default()
    };
    let ids = ids.iter().map(|id| (*id).to_owned()).collect();
    [(
        "web".to_owned(),
        Requested { label: label.map(str::to_owned), mesh: vec![port], ids, is_removed: false },
    )]
    .into()
}

#[test]
fn mesh_ports_are_published_only_in_a_network_with_the_option() {
    let mesh =
        PublishedCreate { mesh_vni: Some(4096), ..create("8080".parse().expect("a port"), 80, "p.web") };
    let step = [Step::Publish("web".to_owned(), mesh)];
    let by_label = [published("8080/tcp", "p.web", 80, true)];
    for (label, existing) in [(None, &[][..]), (Some("8080:80"), &by_label)] {
        let plan = planned(&meshed("tcp", label, &["n2.web", "p.web"]), existing);
        assert!(plan.steps == step && plan.problems.is_empty(), "{plan:?}");
    }
    let current = [PublishedInfo { mesh_vni: Some(4096), ..by_label[0].clone() }];
    assert!(planned(&meshed("tcp", Some("http"), &["p.web"]), &current).steps.is_empty());
    let removed = planned(&labels(&[("web", "http", &["p.web"])]), &current);
    assert_eq!(removed.steps, [Step::Unpublish("8080/tcp".to_owned())]);
    for ids in [["n1.web"], ["n2.web"]] {
        let plan = planned(&meshed("tcp", None, &ids), &[]);
        assert!(plan.steps.is_empty() && plan.problems.is_empty(), "{plan:?}");
    }
}

#[test]
fn a_port_that_stays_with_the_mesh_is_reported() {
    for (protocol, ids, why) in [
        ("sctp", &["p.web"][..], "neither TCP nor UDP"),
        ("tcp", &["n1.web", "p.web"], "has only -o egress"),
        ("tcp", &["m.web", "p.web"], "\"macvlan\" of another driver"),
    ] {
        let plan = planned(&meshed(protocol, None, ids), &[]);
        let [problem] = plan.problems.as_slice() else { panic!("{plan:?}") };
        assert!(plan.steps.is_empty() && problem.message.contains(why), "{plan:?}");
    }
}

#[test]
fn a_port_that_the_mesh_shadows_is_reported() {
    for (label, network, managed) in [(Some("8080:80"), "n1.web", true), (None, "p.web", false)] {
        let plan = planned(&meshed("tcp", label, &[network]), &[published("8080/tcp", network, 80, managed)]);
        let [problem] = plan.problems.as_slice() else { panic!("{plan:?}") };
        assert!(plan.steps.is_empty() && problem.message.contains("gets no traffic"), "{plan:?}");
    }
}
