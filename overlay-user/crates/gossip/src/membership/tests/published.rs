use std::time::Duration;

use overlay_model::cluster::{
    NodePort, Published, PublishedRange, Service, ServiceId, error::MembershipError,
};

use super::{blue, deliver, machine, restart_h1_empty, sync};
use crate::membership::{limits::Limits, machine::Machine, record::Definition, resolve::ConflictReason};

fn port(text: &str) -> NodePort {
    text.parse().expect("a port")
}

fn to(service: &str) -> Published {
    Published {
        service: service.parse().expect("an ID"),
        port: 80,
        managed: false,
        mesh_vni: None,
        foreign_subnets: Vec::new(),
    }
}

fn serve(machine: &mut Machine, name: &str, ports: &[&str]) {
    let id: ServiceId = name.parse().expect("an ID");
    let vips = vec![[10, 1, 0, 100 + name.len() as u8].into()];
    let ports = ports.iter().map(|port| port.parse().expect("a port")).collect();
    machine.create_service(&id, Service { vips, ports, ..Service::default() }).expect("created");
}

/// Two nodes that have a network with two services.
fn two() -> (Machine, Machine) {
    let (mut one, mut two) = (machine("h1", 1), machine("h2", 2));
    one.create_network("blue", None, blue()).expect("created");
    serve(&mut one, "blue.web", &["80", "443:8443"]);
    serve(&mut one, "blue.other", &[]);
    sync(&mut one, &mut two);
    (one, two)
}

#[test]
fn port_is_published_on_all_nodes_until_any_unpublishes_it() {
    let (mut one, mut two) = two();
    one.publish_port(port("8080"), &to("blue.web")).expect("free");
    let before = one.latest_published(&port("8080")).cloned();
    one.publish_port(port("8080"), &to("blue.web")).expect("it is so already");
    let (before, after) = before.zip(one.latest_published(&port("8080"))).expect("published");
    assert!(after.to == before.to && after.stamp > before.stamp, "it wins over earlier edits elsewhere");
    sync(&mut one, &mut two);
    assert_eq!(two.view().cluster.published, [(port("8080"), to("blue.web"))].into());
    let taken = two.publish_port(port("8080"), &to("blue.other"));
    assert_eq!(taken, Err(MembershipError::PortPublished(port("8080"), to("blue.web").service)));
    two.publish_port(port("8080/udp"), &to("blue.other")).expect("another protocol");
    two.unpublish_port(port("8080")).expect("it is there");
    assert_eq!(two.unpublish_port(port("8080")), Err(MembershipError::NotPublished(port("8080"))));
    sync(&mut one, &mut two);
    assert_eq!(one.view().cluster.published, [(port("8080/udp"), to("blue.other"))].into());
}

#[test]
fn unreachable_service_is_not_published() {
    let (mut one, _) = two();
    let silent = Definition {
        gateways: Vec::new(),
        subnets: vec!["10.3.0.0/24".parse().expect("a subnet")],
        ..blue()
    };
    one.create_network("silent", None, silent).expect("created");
    let id: ServiceId = "silent.web".parse().expect("an ID");
    let service = Service { vips: vec![[10, 3, 0, 9].into()], ..Service::default() };
    one.create_service(&id, service).expect("created");
    let mut refused =
        |at: &str, to: &Published| one.publish_port(port(at), to).expect_err("refused").to_string();
    assert_eq!(
        refused("80", &to("blue.none")),
        "there is no service blue.none; `overlay service list` shows them"
    );
    assert!(
        refused("80", &to("silent.web"))
            .contains("has no gateway for replies to external clients; set `gateways`")
    );
    assert!(
        refused("80/udp", &to("blue.web")).contains("has no port 80/udp; use one of its ports: 80, 443:8443")
    );
}

#[test]
fn port_survives_disk_loss_and_is_deleted_with_its_service_or_network() {
    let (mut one, mut two) = two();
    one.publish_port(port("8080"), &to("blue.web")).expect("free");
    one.publish_port(port("8081"), &to("blue.other")).expect("free");
    deliver(&mut one, &mut two);
    two.tick(Duration::from_millis(100));
    restart_h1_empty(&mut two);
    assert_eq!(two.view().cluster.published.len(), 2);
    two.delete_service(&to("blue.web").service).expect("it is there");
    assert_eq!(two.view().cluster.published, [(port("8081"), to("blue.other"))].into());
    two.delete_network("blue").expect("it has no endpoints");
    assert!(two.view().cluster.published.is_empty() && two.view().conflicts.is_empty());
}

#[test]
fn port_of_a_deleted_network_is_a_conflict() {
    let (mut one, mut two) = two();
    one.delete_network("blue").expect("it has no endpoints");
    two.publish_port(port("8080"), &to("blue.web")).expect("it is not known to be gone");
    sync(&mut one, &mut two);
    assert!(one.view().cluster.published.is_empty());
    assert!(one.view().conflicts.iter().any(|refused| refused.reason == ConflictReason::NoNetwork));
}

#[test]
fn labels_retarget_only_label_managed_ports() {
    let (mut one, _) = two();
    let managed = |service: &str| Published { managed: true, ..to(service) };
    one.publish_port(port("8080"), &managed("blue.web")).expect("free");
    let before = one.latest_published(&port("8080")).cloned();
    one.publish_port(port("8080"), &managed("blue.web")).expect("the same");
    assert_eq!(one.latest_published(&port("8080")).cloned(), before, "it stays as it is");
    one.publish_port(port("8080"), &managed("blue.other")).expect("retargeted");
    let refused = one.publish_port(port("8080"), &to("blue.web")).expect_err("it has another target");
    assert_eq!(refused, MembershipError::PortPublished(port("8080"), to("blue.other").service));
    // Once a user publishes the same mapping, labels cannot change it.
    one.publish_port(port("8080"), &to("blue.other")).expect("the same");
    one.publish_port(port("8080"), &managed("blue.other")).expect("the same");
    assert_eq!(one.view().cluster.published, [(port("8080"), to("blue.other"))].into());
    one.publish_port(port("8080"), &managed("blue.web")).expect_err("a user owns it");
}

#[test]
fn published_port_limit_is_enforced() {
    let (mut one, _) = two();
    one.set_limits(Limits { published: 1, ..Limits::GOSSIP });
    one.publish_port(port("8080"), &to("blue.web")).expect("there is room");
    let full = one.publish_port(port("8081"), &to("blue.web"));
    assert_eq!(full, Err(MembershipError::PublishedLimit(1)));
}

#[test]
fn a_range_is_published_whole_or_not_at_all() {
    let (mut one, _) = two();
    one.set_limits(Limits { published: 4, ..Limits::GOSSIP });
    one.publish_port(port("8080"), &to("blue.web")).expect("free");
    let range = |text: &str| text.parse::<PublishedRange>().expect("a range");
    for (text, refusal, total) in [
        ("8078-8080", Some("port 8080/tcp forwards to service blue.web"), 1),
        ("1-4", Some("leaves room for 3"), 1),
        ("1-2", None, 3),
        ("1-3", None, 4),
        ("1-3", None, 4),
    ] {
        let ports: Vec<_> = range(text).node_ports().map(|at| (at, to("blue.other"))).collect();
        let error = one.publish_ports(&ports).err().map(|error| error.to_string());
        assert_eq!(error.is_some(), refusal.is_some(), "{text}: {error:?}");
        assert!(error.unwrap_or_default().contains(refusal.unwrap_or_default()), "{text}");
        assert_eq!(one.view().cluster.published.len(), total, "{text}");
    }
    assert_eq!(one.unpublish_range(range("2-9/udp")), Err(MembershipError::NotPublished(port("2/udp"))));
    one.unpublish_range(range("2-9")).expect("two of them are published");
    assert!(one.view().cluster.published.keys().eq(&[port("1"), port("8080")]));
}
