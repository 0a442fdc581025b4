//! Nodes and devices of another network plugin.

use super::*;

const FLANNEL: &str = "flannel.alpha.coreos.com/backend-type";

#[test]
fn a_flannel_node_is_routed_by_the_host_only_in_a_migration() {
    let mut view = view();
    put::<NodeObject>(&mut view, annotated(2, FLANNEL, "vxlan"));
    assert!(!expect_cluster(&mut view).nodes.contains_key("n2"));
    assert!(view.problems()[0].message.contains("n2 is still on flannel"));

    view.settings.migrate_from_flannel = true;
    put::<NodeObject>(&mut view, annotated(3, "overlay/vtep", "10.88.0.3"));
    assert_eq!(expect_cluster(&mut view).pod_cidrs[NETWORK].unmigrated.len(), 2, "n3 does not know n1 yet");

    put::<NodeObject>(&mut view, annotated(1, "overlay/vtep", "10.88.0.1"));
    let cluster = expect_cluster(&mut view);
    assert_eq!(routed(&cluster), ["10.244.3.0/24"]);
    assert_eq!(cluster.pod_cidrs[NETWORK].unmigrated, ["10.244.2.0/24".parse().expect("a subnet")]);
    assert_eq!(view.problems(), []);
}

#[test]
fn a_node_joins_only_without_a_foreign_device_in_its_pod_cidr() {
    let route = |to: &str, device: &str| (to.parse().expect("a prefix"), device.into());
    let mut view = listed(no_pods(), &["10.244.1.0/24"]);
    view.foreign_routes = vec![
        route("10.244.2.0/24", "flannel.1"),
        route("10.244.1.0/32", "flannel.1"),
        route("10.244.1.0/24", "cni0"),
    ];
    assert!(failure(&mut view).contains("ip link delete cni0"));
    assert_eq!(announce::needed_patch(&view), None);

    let cni0 = view.foreign_routes.pop();
    expect_cluster(&mut view);
    assert!(
        announce::needed_patch(&view).is_some() && view.add_endpoint(&EndpointRequest::default()).is_ok()
    );

    // A node that has joined keeps following the cluster.
    put::<NodeObject>(&mut view, annotated(1, "overlay/vtep", "10.88.0.1"));
    view.foreign_routes.extend(cni0);
    assert!(!view.take_events().iter().any(|event| matches!(event, Event::SourceFailed(_))));
    assert!(matches!(view.add_endpoint(&EndpointRequest::default()), Err(PodError::ForeignDevice(_))));
    assert_eq!(view.problems().len(), 1);
}
