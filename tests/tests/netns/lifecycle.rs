//! Adding and removing containers.

use std::time::Duration;

use aya::maps::{HashMap, Map, MapData};
use overlay_common::map::{Net, Slice};
use overlay_lab::{Container, Lab, Netns, wait_for};
use overlay_tests::support::{
    BLUE, BLUE_VNI, Drops, RED_VNI, SUBNETS, addresses, assert_connected, container, dump, endpoint, links,
    pair, v4, veths,
};

/// Timeout for the agents to apply the cluster file.
const LIMIT: Duration = Duration::from_secs(5);

/// The number of ports, local FDB entries and veths on the first host.
fn installed(lab: &Lab) -> [usize; 3] {
    let host = &lab.hosts[0];
    let own = dump(host, "fdb").iter().filter(|row| row["to"] == "local").count();
    let veths = veths(&host.netns).len();
    [dump(host, "ports").len(), own, veths]
}

#[test]
fn removed_container_leaves_no_state_and_can_be_added_again() {
    let mut lab = pair("gone");
    assert_eq!(installed(&lab), [1; 3]);
    let gone = lab.containers.remove(0);
    let (name, ips) = (gone.name.clone(), gone.ips.clone());
    drop(gone);
    wait_for("unbound", Duration::from_secs(2), || endpoint(&lab.hosts[0], "a")["state"] == "unbound");
    assert_eq!(installed(&lab), [0; 3]);
    assert!(!container(&lab, "b").netns.ping(ips[0]), "it is gone");
    let netns = Netns::new("ovt-gone-a").expect("a namespace");
    lab.containers.push(Container { name, host: 0, network: BLUE.to_owned(), ips, netns });
    lab.bind(container(&lab, "a")).expect("bound again");
    assert_eq!(endpoint(&lab.hosts[0], "a")["state"], "ready");
    assert_eq!(installed(&lab), [1; 3]);
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

#[test]
fn an_endpoint_is_ready_when_add_returns_and_gone_when_delete_does() {
    let lab = pair("ready");
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    for _ in 0..5 {
        let id = endpoint(&lab.hosts[0], "a")["id"].as_str().expect("an id").to_owned();
        lab.hosts[0].query(&["endpoint", "delete", &id]).expect("deleted");
        assert_eq!(installed(&lab), [0; 3]);
        assert!(!links(&a.netns).contains_key("eth0"), "the interface was removed");
        lab.bind(a).expect("bound");
        // The very first packet must get through, without waiting for DAD or the carrier.
        assert_connected(a, b);
    }
}

#[test]
fn network_that_reuses_an_fdb_range_sees_no_stale_endpoints() {
    let (green, green_vni) = ("green", RED_VNI + 1);
    let mut lab = pair("reuse");
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    assert_connected(a, b);
    let before = slice(&lab, BLUE_VNI);
    // The new network has the same subnets, but declares only the first endpoint's addresses again.
    lab.containers.clear();
    lab.cluster.networks.retain(|network| network.name != BLUE);
    lab.cluster.endpoints.clear();
    lab.write_cluster().expect("written");
    wait_for("the network gone", LIMIT, || lab.hosts.iter().all(|host| dump(host, "fdb").is_empty()));
    lab.declare_network(green, green_vni, &SUBNETS);
    lab.declare_container(0, green, "c", &addresses(1)).expect("declared");
    lab.declare_container(1, green, "d", &addresses(3)).expect("declared");
    lab.write_cluster().expect("written");
    for name in ["c", "d"] {
        wait_for("declared", LIMIT, || lab.bind(container(&lab, name)).is_ok());
    }
    let (c, d) = (container(&lab, "c"), container(&lab, "d"));
    assert_eq!(slice(&lab, green_vni), before, "the range is used again");
    assert_connected(c, d);
    let drops = Drops::read(&lab.hosts[0]);
    c.netns.ip(&format!("neigh replace {} lladdr 02:42:0a:01:00:02 dev eth0", v4(2))).expect("set");
    assert!(!c.netns.ping(v4(2).into()), "reached through a stale entry of the deleted network");
    assert!(drops.since(&lab.hosts[0]).count("unknown_mac", green) > 0);
}

/// A network's range of `FDB_V4` on the first host.
fn slice(lab: &Lab, vni: u32) -> Slice {
    let pin = lab.hosts[0].pin_dir.join("maps/NETS");
    let map = Map::HashMap(MapData::from_pin(pin).expect("pinned"));
    HashMap::<_, u32, Net>::try_from(map).expect("a hash").get(&vni, 0).expect("a network").slice
}
