//! Nodes and devices of another network plugin.

use super::*;

const FLANNEL: &str = "flannel.alpha.coreos.com/backend-type";

fn set_routes(view: &mut View, routes: &[(&str, &str)]) {
    let routes = routes.iter().map(|(to, device)| (to.parse().expect("a prefix"), (*device).into()));
    view.foreign_routes = foreign_device::classify(&routes.collect::<Vec<_>>(), view.own.vteps);
}

#[test]
fn the_remedy_deletes_only_a_plugins_device_that_is_not_the_uplink() {
    for (device, is_plugins) in [
        ("cni0", true),
        ("veth1a2b", true),
        ("cali12", true),
        ("eth0", false),
        ("bond0", false),
        ("br0", false),
        ("docker0", false),
        ("wg0", false),
    ] {
        for uplink in ["eth9", device] {
            let mut view = listed(no_pods(), &["10.244.1.0/24"]);
            set_routes(&mut view, &[("10.244.1.0/25", device), ("10.88.0.0/24", uplink)]);
            let text = failure(&mut view);
            let deletes = is_plugins && uplink != device;
            assert_eq!([text.contains("ip link"), text.contains("overlaps")], [deletes, !deletes], "{text}");
        }
    }
}

#[test]
fn a_node_leaves_an_encrypting_backend_only_if_a_setting_accepts_plaintext() {
    for (backend, is_unset, moves) in [
        ("wireguard", true, false),
        ("ipsec", true, false),
        ("wireguard", false, true),
        ("host-gw", true, true),
    ] {
        let mut view = listed(no_pods(), &["10.244.1.0/24"]);
        (view.settings.migrate_from_flannel, view.settings.keeps_encryption) = (true, is_unset);
        let mut own = annotated(1, FLANNEL, backend);
        put::<NodeObject>(&mut view, own.clone());
        assert_eq!(announce::needed_patch(&view).is_some(), moves, "{backend}");
        // An earlier version may have moved the node.
        own["metadata"]["annotations"]["overlay/vtep"] = "10.88.0.1".into();
        put::<NodeObject>(&mut view, own);
        expect_cluster(&mut view);
        assert_eq!(crate::assumptions::compare(&view, Instant::now()).is_empty(), moves, "{backend}");
    }
}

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
    let mut view = listed(no_pods(), &["10.244.1.0/24"]);
    set_routes(
        &mut view,
        &[("10.244.2.0/24", "flannel.1"), ("10.244.1.0/32", "flannel.1"), ("10.244.1.0/24", "cni0")],
    );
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
