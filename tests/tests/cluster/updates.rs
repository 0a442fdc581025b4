//! Services and networks change in place, and a backend is an endpoint rather than an address.

use std::net::SocketAddr;

use overlay_lab::{Load, run, wait_for};
use overlay_tests::{
    connections::{Client, Listeners, assert_alive},
    fleet::{Fleet, v4},
    support::{container, links},
};
use overlay_user::api::types::NetworkInfo;

use crate::site::{
    ROUTED, TIMEOUT, assert_refused, fleet, host_address, ok, wait_backends, wait_healthy, wait_reaches,
};

const CONTAINERS: [(usize, &str); 4] = [(0, "a"), (1, "b"), (1, "c"), (1, "d")];

fn vip(port: u16) -> SocketAddr {
    ([10, 1, 0, 100], port).into()
}

/// Replaces an endpoint of the second host with one that has its address and these arguments.
fn replace(fleet: &Fleet, name: &str, arguments: &str) {
    let (host, old) = (&fleet.lab.hosts[1], container(&fleet.lab, name));
    let ip = old.ips[0].to_string();
    let id = fleet.endpoints(1).into_iter().find(|endpoint| endpoint.ips.contains(&ip)).expect("listed").id;
    ok(host, &format!("endpoint delete {id}"));
    wait_for("it is gone", TIMEOUT, || !fleet.lists(0, &id));
    let netns = old.netns.path();
    ok(host, &format!("endpoint add --network blue --netns {} --ip {ip}{arguments}", netns.display()));
    wait_reaches(fleet, "a", name);
}

#[test]
fn another_container_with_a_backends_address_gets_no_traffic() {
    let fleet = fleet("identity", ROUTED, &CONTAINERS);
    let (host, client) = (&fleet.lab.hosts[0], Client::new(&container(&fleet.lab, "a").netns));
    let mut listeners = Listeners::new(&fleet.lab, 80);
    ok(host, &format!("service add web --network blue --ip 10.1.0.100 --endpoint b --endpoint {}", v4(3)));
    let mut backends = || {
        let opened = (0..40).filter_map(|_| listeners.open(&client, vip(80)).ok());
        Vec::from_iter(opened.map(|connection| connection.backend).collect::<std::collections::BTreeSet<_>>())
    };
    assert_eq!(backends(), ["b", "c"], "control");
    replace(&fleet, "b", " --name stranger");
    assert_eq!(backends(), ["c"]);
    replace(&fleet, "c", "");
    assert_eq!(backends(), [""; 0]);
    replace(&fleet, "b", " --name b");
    assert_eq!(backends(), ["b"], "the same name and address");
    ok(host, &format!("service update web --endpoint-add {}", v4(3)));
    assert_eq!(backends(), ["b", "c"], "listed again");

    // A backend that is listed before it exists is the first endpoint with the address.
    ok(&fleet.lab.hosts[1], "endpoint delete d");
    fleet.wait_agreed(&[0, 1], 3, TIMEOUT);
    ok(host, &format!("service add early --network blue --ip 10.1.0.101 --endpoint {}", v4(4)));
    fleet.lab.bind(container(&fleet.lab, "d")).expect("bound");
    wait_backends(&fleet, 0, "early", &[4]);
    replace(&fleet, "d", " --name other");
    wait_backends(&fleet, 0, "early", &[]);
}

fn update_service(fleet: &Fleet) {
    let (host, client) = (&fleet.lab.hosts[1], Client::new(&container(&fleet.lab, "a").netns));
    let (mut old, mut new) = (Listeners::new(&fleet.lab, 80), Listeners::new(&fleet.lab, 81));
    ok(host, "service add web --network blue --ip 10.1.0.100 --port 80 --port 53/UDP --endpoint b");
    wait_backends(fleet, 0, "web", &[2]);
    let mut open: Vec<_> = (0..8).map(|_| old.open(&client, vip(80)).expect("a connection")).collect();
    ok(host, "service update web --endpoint-add c --endpoint-rm b --port-add 80:81 --port-add 443:81");
    wait_backends(fleet, 0, "web", &[3]);
    assert_alive(&mut open, "after new backends and targets");
    for port in [80, 443] {
        assert_eq!(new.open(&client, vip(port)).expect("a connection").backend, "c");
    }
    ok(host, "publish add 8080:443 web");
    for (flags, reason) in [
        ("--port-rm 443", "overlay publish delete 8080/tcp"),
        ("--ip 10.1.0.101", "cannot give up its VIP 10.1.0.100"),
        ("--network red", "cannot leave the network"),
        ("--endpoint nobody", "has no endpoint"),
        ("-o json", "no change"),
    ] {
        assert_refused(host, &format!("service update web {flags}"), reason);
    }
    assert_refused(host, "network update blue --no-gateway", "gateway of network \"blue\" cannot change");
    let updated = ok(host, "service update web --all-ports --endpoint d --ip 10.1.0.100 --ip fd00:1::100");
    assert_eq!((updated["vips"][1].as_str(), updated["ports"].get(0)), (Some("fd00:1::100"), None));
    wait_backends(fleet, 0, "web", &[4]);
    assert_alive(&mut open, "after a change to all ports");
    assert_eq!(old.open(&client, vip(80)).expect("a connection").backend, "d");
    let printed = run(host.overlay().args(["service", "delete", "web"])).expect("deleted");
    assert_eq!(printed.trim(), "unpublished port 8080/tcp");
}

fn update_network(fleet: &Fleet) {
    let (host, a) = (&fleet.lab.hosts[1], container(&fleet.lab, "a"));
    ok(host, "network update blue --host");
    host_address(fleet, 1);
    assert_eq!(ok(host, "network update blue --no-multicast")["multicast"], false);
    wait_for("the host replies", TIMEOUT, || a.netns.ping(host_address(fleet, 0)));
    ok(host, &format!("network update blue --host=false --multicast {ROUTED} --subnet 10.2.0.0/24"));
    wait_for("the hosts have left", TIMEOUT, || {
        fleet.lab.hosts.iter().all(|host| !links(&host.netns).contains_key("ov-42"))
    });
    let network: NetworkInfo = fleet.get(0, "/v1/networks/blue").expect("it exists");
    assert_eq!((network.subnets.len(), network.multicast, network.host), (3, true, false));
    for egress in [true, false] {
        ok(host, &format!("network update blue --egress={egress}"));
        wait_for("the host follows", TIMEOUT, || links(&host.netns).contains_key("ov-42") == egress);
    }
    for (flags, reason) in [
        ("--vni 43", "cannot change its VNI"),
        ("--subnet 10.1.0.0/16", "existing subnets of network"),
        ("--gateway 10.1.0.253", "gateway of network"),
        ("--encrypted", "encryption of network"),
        ("--mtu 1000", "IPv6 needs"),
    ] {
        assert_refused(host, &format!("network update blue {flags}"), reason);
    }
    ok(host, "network create red --subnet 10.3.0.0/24");
    assert_refused(host, "network update red --egress --no-gateway", "needs a gateway");
    let red = ok(host, "network update red --subnet 10.4.0.0/24 --gateway 10.4.0.1");
    assert_eq!(red["gateways"][0], "10.4.0.1", "control: a network without containers can change");
}

#[test]
fn updates_drop_no_connection() {
    let fleet = fleet("update", ROUTED, &CONTAINERS);
    let load = Load::with_rate(&fleet.lab, "a", "b", 500).expect("a load");
    update_service(&fleet);
    update_network(&fleet);
    for (flag, mtu) in [(1300, 1300), (0, 1450)] {
        ok(&fleet.lab.hosts[1], &format!("network update blue --mtu {flag}"));
        for name in ["a", "d"] {
            let netns = &container(&fleet.lab, name).netns;
            wait_for("the MTU follows", TIMEOUT, || links(netns)["eth0"]["mtu"] == mtu);
        }
    }
    load.stop().expect("counted").assert_clean();
    wait_healthy(&fleet);
}

#[test]
fn concurrent_updates_of_a_service_both_apply() {
    let fleet = fleet("concurrent", ROUTED, &[(0, "a"), (1, "b")]);
    let hosts = &fleet.lab.hosts;
    ok(&hosts[0], "service add web --network blue --label web");
    wait_for("both have the service", TIMEOUT, || hosts[1].query(&["service", "show", "web"]).is_ok());
    let nft = |rules| hosts[1].netns.run(&["nft", rules]).expect("applied");
    nft("add table ip t { chain c { type filter hook input priority 0; udp dport 7950 drop; }; }");
    ok(&hosts[0], "service update web --endpoint-add a");
    ok(&hosts[1], "service update web --endpoint-add b");
    nft("delete table ip t");
    wait_for("both have both backends", TIMEOUT, || {
        hosts.iter().all(|host| ok(host, "service show web")["tasks"].as_array().map(Vec::len) == Some(2))
    });
}
