//! The distributed gateway: each host is the gateway of its own containers and forwards between routed networks.

use std::{fmt::Write as _, net::IpAddr, time::Duration};

use overlay_lab::{Container, Lab, run, wait_for};
use overlay_tests::{
    LabBuilder,
    support::{BLUE, GATEWAYS, RED, assert_connected, container, echo, links, reports_path_mtu, start},
};

pub(crate) const GREEN: &str = "green";
/// Timeout for hosts to apply an edit.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The inner MTU.
const MTU: usize = 1450;

/// The addresses of endpoint `number` in green.
pub(crate) fn green(number: u8) -> [IpAddr; 2] {
    [[10, 2, 0, number].into(), format!("fd00:2::{number:x}").parse().expect("an address")]
}

/// Two hosts with a blue and a green endpoint each. Both networks have a gateway.
pub(crate) fn two_networks(name: &str) -> Lab {
    with_gateways(name)
        .containers(&[("b1", 0), ("b2", 1)])
        .container(0, GREEN, "g1", &green(1))
        .container(1, GREEN, "g2", &green(2))
        .start()
}

/// Two hosts with the networks blue, red and green, which all have gateways.
pub(crate) fn with_gateways<'a>(name: &str) -> LabBuilder<'a> {
    LabBuilder::new(name, 2)
        .network(GREEN, 45, &["10.2.0.0/24", "fd00:2::/64"])
        .network_options(BLUE, GATEWAYS)
        .network_options(RED, GATEWAYS)
        .network_options(GREEN, "gateways = [\"10.2.0.254\", \"fd00:2::fe\"]\n")
}

/// Adds a route between the two networks.
pub(crate) fn add_route(lab: &mut Lab) {
    lab.cluster.networks.iter_mut().filter(|network| network.name == GREEN).for_each(|network| {
        network.options.push_str("routes = [\"blue\"]\n");
    });
    lab.write_cluster().expect("written");
    wait_for("the route", CONVERGE_TIMEOUT, || {
        reaches(container(lab, "b1"), container(lab, "g2")) == [true; 2]
    });
}

/// Whether a ping succeeds, for each family.
fn reaches(from: &Container, to: &Container) -> [bool; 2] {
    [0, 1].map(|family| from.netns.ping(to.ips[family]))
}

#[test]
fn gateway_replies_on_every_host_and_is_the_default_route() {
    let lab = two_networks("gateway");
    for (name, subnet) in [("b1", 1), ("b2", 1), ("g1", 2), ("g2", 2)] {
        let netns = &container(&lab, name).netns;
        for gateway in [format!("10.{subnet}.0.254"), format!("fd00:{subnet}::fe")] {
            let gateway: IpAddr = gateway.parse().expect("an address");
            assert!(netns.ping(gateway), "{name} does not reach {gateway}");
            // Fragmented pings work too.
            let output = echo(&container(&lab, name).netns, gateway, 4000, false);
            assert!(output.contains(" 1 received"), "{name}: {output}");
            let route = netns.ip("-o route show default").expect("routes")
                + &netns.ip("-6 -o route show default").expect("routes");
            assert!(route.contains(&format!("default via {gateway} dev eth0")), "{route}");
        }
        let mac = netns.ip("neigh show").expect("neighbours");
        assert!(mac.contains(&format!("02:42:0a:0{subnet}:00:fe")), "one MAC address everywhere: {mac}");
    }
    // The container's own default route takes precedence, and ours can be turned off.
    let netns = &container(&lab, "b1").netns;
    netns.ip("route add default via 10.1.0.2").expect("no conflict with our default route");
    let first = netns.ip("route get 192.0.2.1").expect("a route");
    assert!(first.contains("via 10.1.0.2"), "{first}");
    let (host, id) = (&lab.hosts[0], "blue.02420a010001");
    run(host.overlay().args(["endpoint", "delete", id])).expect("deleted");
    let add = ["endpoint", "add", "--network", BLUE, "--name", "b1", "--no-default-route", "--netns"];
    run(host.overlay().args(add).arg(netns.name())).expect("added");
    assert_eq!(netns.ip("route show default").expect("routes"), "");
}

#[test]
fn only_routed_networks_reach_each_other() {
    let mut lab = two_networks("joined");
    let pairs = [("b1", "g1"), ("b1", "g2"), ("g1", "b2")];
    for (one, other) in pairs {
        assert_eq!(reaches(container(&lab, one), container(&lab, other)), [false; 2], "{one} {other}");
    }
    let far_gateway = |lab: &Lab| green(254).map(|ip| container(lab, "b1").netns.ping(ip));
    assert_eq!(far_gateway(&lab), [false; 2]);
    add_route(&mut lab);
    assert_eq!(far_gateway(&lab), [true; 2], "the gateway replies at its addresses in the routed network");
    for (one, other) in pairs {
        assert_connected(container(&lab, one), container(&lab, other));
    }
    let (b1, g1, g2) = (container(&lab, "b1"), container(&lab, "g1"), container(&lab, "g2"));
    for ip in g2.ips.iter().chain(&g1.ips) {
        let hops = b1.netns.run(&["ping", "-n", "-c", "1", "-W", "1", "-t", "1", &ip.to_string()]);
        let output = format!("{hops:?}");
        assert!(output.contains("Time to live exceeded") || output.contains("Hop limit"), "{output}");
    }
    // The path MTU is the inner MTU, and a larger packet gets an ICMP error.
    for ip in &g2.ips {
        assert!(echo(&b1.netns, *ip, MTU, true).contains(" 1 received"), "{ip}");
        run(b1.netns.command("ip").args(["link", "set", "eth0", "mtu", "1500"])).expect("set");
        assert!(reports_path_mtu(&echo(&b1.netns, *ip, MTU + 1, true), MTU), "{ip}");
        run(b1.netns.command("ip").args(["link", "set", "eth0", "mtu", "1450"])).expect("set");
    }
    lab.cluster.networks.iter_mut().for_each(|network| {
        network.options = network.options.replace("routes = [\"blue\"]\n", "");
    });
    lab.write_cluster().expect("written");
    wait_for("no route", CONVERGE_TIMEOUT, || {
        reaches(container(&lab, "b1"), container(&lab, "g2")) == [false; 2]
    });
    assert!(lab.hosts[0].query(&["drops"]).expect("drops").to_string().contains("not_routed"));
}

#[test]
fn routed_networks_need_no_host_in_both() {
    let lab = with_gateways("apart")
        .network_options(BLUE, "routes = [\"green\"]\n")
        .containers(&[("b1", 0)])
        .container(1, GREEN, "g2", &green(2))
        .start();
    assert_connected(container(&lab, "b1"), container(&lab, "g2"));
    assert_connected(container(&lab, "g2"), container(&lab, "b1"));
}

#[test]
fn routed_network_keeps_its_smaller_mtu() {
    const SMALL: usize = 1300;
    let mut lab = two_networks("smaller");
    let green = lab.cluster.networks.iter_mut().find(|network| network.name == GREEN).expect("declared");
    writeln!(green.options, "mtu = {SMALL}").expect("written");
    add_route(&mut lab);
    let from = &container(&lab, "b1").netns;
    for to in ["g1", "g2"].map(|name| container(&lab, name)) {
        wait_for("the MTU", CONVERGE_TIMEOUT, || links(&to.netns)["eth0"]["mtu"] == SMALL);
        let output = echo(from, to.ips[0], MTU, false);
        assert!(output.contains(" 1 received"), "IPv4 without DF: {output}");
        for ip in &to.ips {
            assert!(echo(from, *ip, SMALL, true).contains(" 1 received"), "control: {ip}");
            assert!(reports_path_mtu(&echo(from, *ip, SMALL + 1, true), SMALL), "{ip}");
        }
    }
}

#[test]
fn containers_of_every_subnet_have_a_gateway_and_reach_their_hosts() {
    let mut lab = LabBuilder::new("subnets", 2).build();
    let subnets = ["10.2.0.0/24", "10.3.0.0/24", "10.4.0.0/24", "fd00:2::/64", "fd00:3::/64", "fd00:4::/64"];
    lab.declare_network(GREEN, 45, &subnets);
    // The third subnet of each family has no gateway of its own.
    lab.cluster.networks.last_mut().expect("declared").options =
        "host = true\ngateways = [\"10.2.0.254\", \"10.3.0.254\", \"fd00:2::fe\", \"fd00:3::fe\"]\n"
            .to_owned();
    for (host, subnet) in [(0, 2), (1, 3), (0, 4)] {
        let ips = [[10, subnet, 0, 1].into(), format!("fd00:{subnet}::1").parse().expect("an address")];
        lab.declare_container(host, GREEN, &format!("c{subnet}"), &ips).expect("declared");
    }
    start(&mut lab);
    for (name, gateway, other) in
        [("c2", "10.2.0.254", "c3"), ("c3", "10.3.0.254", "c4"), ("c4", "10.2.0.254", "c2")]
    {
        let route = container(&lab, name).netns.ip("route show default").expect("a route");
        assert!(route.starts_with(&format!("default via {gateway} ")), "{name}: {route}");
        assert_connected(container(&lab, name), container(&lab, other));
    }
    crate::host::wait_all_hosts_joined(&lab, 45);
}
