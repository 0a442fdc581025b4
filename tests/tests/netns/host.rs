//! Hosts as members of a network: hosts and containers reach each other.

use std::{net::IpAddr, time::Duration};

use overlay_lab::{Endpoint, Host, Lab, Netns, run, wait_for};
use overlay_tests::{
    LabBuilder,
    support::{BLUE, RED, addresses, assert_connected, container, endpoint},
};

/// Two hosts with one blue container each, and a declared endpoint for each host.
fn lab(name: &str) -> Lab {
    let mut lab = LabBuilder::new(name, 2).containers(&[("c1", 0), ("c2", 1)]).start();
    for (host, number) in [("h1", 11), ("h2", 12)] {
        declare(&mut lab, BLUE, host, &format!("host-{host}"), &addresses(number));
    }
    apply_cluster(&lab);
    lab
}

fn declare(lab: &mut Lab, network: &str, node: &str, name: &str, ips: &[IpAddr]) {
    lab.cluster.endpoints.push(Endpoint { name: Some(name.to_owned()), ..Endpoint::new(network, node, ips) });
}

/// Writes the cluster file and waits until all hosts have applied it.
fn apply_cluster(lab: &Lab) {
    lab.write_cluster().expect("written");
    for host in &lab.hosts {
        wait_for("the endpoints", Duration::from_secs(5), || {
            let known = host.query(&["endpoint", "list"]).expect("a list");
            known.as_array().is_some_and(|known| known.len() == lab.cluster.endpoints.len())
        });
    }
}

fn add(host: &Host, network: &str, name: &str) -> anyhow::Result<String> {
    run(host.overlay().args(["endpoint", "add", "--host", "--network", network, "--name", name]))
}

/// Whether a host and a container reach each other, in both directions and over both families.
fn reach(lab: &Lab, host: usize, number: u8, name: &str) -> [bool; 4] {
    let (netns, container) = (&lab.hosts[host].netns, container(lab, name));
    let own: [IpAddr; 2] = addresses(number);
    [
        netns.ping(container.ips[0]),
        netns.ping(container.ips[1]),
        container.netns.ping(own[0]),
        container.netns.ping(own[1]),
    ]
}

#[test]
fn host_and_local_and_remote_containers_reach_each_other() {
    let mut lab = lab("hostside");
    assert_eq!(reach(&lab, 0, 11, "c2"), [false; 4], "control: the host has no interface yet");
    for host in &lab.hosts {
        let name = format!("host-{}", host.name);
        add(host, BLUE, &name).expect("added");
    }
    let all = |lab: &Lab| {
        for (host, number) in [(0, 11), (1, 12)] {
            for name in ["c1", "c2"] {
                assert_eq!(reach(lab, host, number, name), [true; 4], "h{} and {name}", host + 1);
            }
        }
        assert!(lab.hosts[0].netns.ping(addresses(12)[0]), "host to host");
    };
    all(&lab);
    let device = lab.hosts[0].netns.ip("link show ov-42").expect("named after the VNI");
    assert!(device.contains("mtu 1450"), "{device}");
    // The interface survives an agent restart.
    lab.hosts[0].kill_agent().expect("killed");
    all(&lab);
    lab.hosts[0].start_agent().expect("started");
    all(&lab);
    run(lab.hosts[0].overlay().args(["endpoint", "delete", "host-h1"])).expect("deleted");
    assert_eq!(reach(&lab, 0, 11, "c1"), [false; 4]);
    assert_connected(container(&lab, "c1"), container(&lab, "c2"));
}

#[test]
fn host_cannot_join_networks_with_overlapping_subnets() {
    let mut lab = lab("hosttwice");
    declare(&mut lab, RED, "h1", "in-red", &addresses(11));
    lab.declare_network("near", 46, &["10.88.0.0/16"]);
    declare(&mut lab, "near", "h1", "in-near", &[[10, 88, 9, 9].into()]);
    apply_cluster(&lab);
    add(&lab.hosts[0], BLUE, "host-h1").expect("the first");
    for (network, name, reason) in [
        (RED, "in-red", "it is attached to \"blue\", whose subnets overlap"),
        ("near", "in-near", "its address 10.88.0.1 on the underlay is inside the network's subnet"),
    ] {
        let refused = add(&lab.hosts[0], network, name).expect_err("refused").to_string();
        assert!(refused.contains(reason), "{refused}");
    }
}

/// A host's addresses in the network with this VNI. Empty while it has no interface there.
pub(crate) fn own_addresses(host: &Host, vni: u32) -> Vec<IpAddr> {
    let shown = host.netns.ip(&format!("-o address show dev ov-{vni} scope global")).unwrap_or_default();
    let ips = shown.split_whitespace().filter_map(|word| word.split_once('/')?.0.parse().ok());
    ips.collect()
}

/// Waits until every host has an address of each family in a network, and hosts and containers reach each other.
pub(crate) fn wait_all_hosts_joined(lab: &Lab, vni: u32) {
    for host in &lab.hosts {
        wait_for("an interface", Duration::from_secs(20), || own_addresses(host, vni).len() == 2);
    }
    for host in &lab.hosts {
        let own = own_addresses(host, vni);
        for container in &lab.containers {
            for (container_ip, host_ip) in container.ips.iter().zip(&own) {
                wait_for("a ping from the host", Duration::from_secs(5), || host.netns.ping(*container_ip));
                assert!(container.netns.ping(*host_ip), "{} does not reach {host_ip}", container.name);
            }
        }
    }
}

#[test]
fn every_host_joins_a_network_with_the_host_option() {
    let mut lab = LabBuilder::new("hostall", 2)
        .containers(&[("c1", 0), ("c2", 1)])
        .network_options(BLUE, "host = true\n")
        .start();
    wait_all_hosts_joined(&lab, 42);
    assert_eq!(own_addresses(&lab.hosts[0], 43), Vec::<IpAddr>::new(), "red has no host option");
    lab.cluster.networks[0].options.clear();
    lab.write_cluster().expect("written");
    wait_for("no interface", Duration::from_secs(5), || own_addresses(&lab.hosts[0], 42).is_empty());
}

#[test]
fn modified_host_interface_is_repaired() {
    let lab = lab("hostmend");
    let host = &lab.hosts[0];
    add(host, BLUE, "host-h1").expect("added");
    let audit = || host.status().expect("status")["audit"].clone();
    let (limit, before) = (Duration::from_secs(20), audit());
    wait_for("an audit", limit, || audit()["runs"] != before["runs"]);
    assert!(!host.log().contains("ov-42: "), "control: an unmodified interface is not repaired");
    for commands in [
        &["route del 10.1.0.0/24", "route del fd00:1::/64"][..],
        &["address flush dev ov-42"],
        &["link set ov-42 down", "link set ov-42 name other address 02:00:00:00:00:01"],
    ] {
        host.pause_agent(true).expect("paused");
        for command in commands {
            host.netns.ip(command).expect("altered");
        }
        assert!(!host.netns.ping(addresses(2)[0]), "{commands:?}");
        host.pause_agent(false).expect("resumed");
        wait_for(commands[0], limit, || reach(&lab, 0, 11, "c2") == [true; 4]);
    }
    assert_eq!(own_addresses(host, 42), addresses(11));
    assert!(host.log().contains("ov-42: route to 10.1.0.0/24 deleted"), "{}", host.log());
}

#[test]
fn hosts_join_a_network_with_the_gossip_engine() {
    let mut lab = LabBuilder::bare("hosttoken", 2).gossip().build();
    lab.start_agents().expect("agents");
    let create = "network create green --vni 45 --host --subnet 10.2.0.0/24 --subnet fd00:2::/64".split(' ');
    run(lab.hosts[0].overlay().args(create)).expect("created");
    wait_all_hosts_joined(&lab, 45);
    let (one, other) = (&lab.hosts[0], own_addresses(&lab.hosts[1], 45));
    for ip in other {
        wait_for("a ping between the hosts", Duration::from_secs(5), || one.netns.ping(ip));
    }
}

/// Deletes a network through a host's agent.
fn delete(host: &Host, network: &str) -> anyhow::Result<String> {
    run(host.overlay().args(["network", "delete", network]))
}

#[test]
fn network_with_only_host_endpoints_is_deleted_on_every_node() {
    let mut lab = LabBuilder::bare("hostgone", 2).gossip().build();
    lab.start_agents().expect("agents");
    let create = |lab: &Lab, name: &str, vni: &str, net: &str, how: &[&str]| {
        let subnet = format!("{net}.0/24");
        let network = ["network", "create", name, "--vni", vni, "--subnet", &subnet];
        run(lab.hosts[0].overlay().args(network).args(how)).expect("created");
    };
    let devices = |host: &Host| host.netns.ip("-o link show").expect("a list").matches(" ov-").count();
    let all_have = |lab: &Lab, count: usize| {
        for host in &lab.hosts {
            wait_for("interfaces", Duration::from_secs(20), || devices(host) == count);
        }
    };
    create(&lab, "green", "45", "10.2.0", &["--host"]);
    lab.hosts[0].netns.sysctl("net/ipv4/ip_forward", "1").expect("set");
    create(&lab, "out", "46", "10.3.0", &["--gateway", "10.3.0.254", "--egress"]);
    all_have(&lab, 2);
    let container = Netns::new("ovt-hostgone-c1").expect("a namespace");
    let add = ["endpoint", "add", "--network", "green", "--netns"];
    let attached = run(lab.hosts[1].overlay().args(add).arg(container.path())).expect("attached");
    // Use the container's host, because the other may not know the endpoint yet.
    let refused = delete(&lab.hosts[1], "green").expect_err("a container is in it").to_string();
    assert!(refused.contains("delete its endpoints first"), "{refused}");
    run(lab.hosts[1].overlay().args(["endpoint", "delete", attached.trim()])).expect("deleted");
    wait_for("an empty network", Duration::from_secs(5), || delete(&lab.hosts[0], "green").is_ok());
    delete(&lab.hosts[1], "out").expect("deleted by the other");
    all_have(&lab, 0);
    // A node that is down learns of the deletion later.
    create(&lab, "green", "45", "10.2.0", &["--host"]);
    all_have(&lab, 1);
    wait_for("the agent to create the interface", Duration::from_secs(5), || {
        endpoint(&lab.hosts[1], "host-h2")["host_ifname"].is_string()
    });
    lab.hosts[1].kill_agent().expect("killed");
    delete(&lab.hosts[0], "green").expect("deleted");
    wait_for("no interface", Duration::from_secs(5), || devices(&lab.hosts[0]) == 0);
    assert_eq!(devices(&lab.hosts[1]), 1, "the stopped agent has not seen the deletion");
    lab.hosts[1].start_agent().expect("started");
    all_have(&lab, 0);
    for host in &lab.hosts {
        let known = host.query(&["network", "list"]).expect("a list");
        assert_eq!(known.as_array().map(Vec::len), Some(0), "{known}");
    }
}

#[test]
fn a_network_that_hosts_cannot_serve_is_refused() {
    let mut lab = LabBuilder::bare("hostnot", 2).gossip().build();
    lab.start_agents().expect("agents");
    let host = &lab.hosts[0];
    let cli = |words: &str| run(host.overlay().args(words.split_whitespace()));
    let counts = || {
        ["network", "publish"]
            .map(|what| host.query(&[what, "list"]).expect("a list").as_array().map(Vec::len))
    };
    let refused = |words: &str, reason: &str| {
        let before = counts();
        let error = cli(words).expect_err(words).to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(counts(), before, "{words}");
    };
    let forward = |v4: &str, v6: &str| {
        host.netns.sysctl("net/ipv4/ip_forward", v4).expect("set");
        host.netns.sysctl("net/ipv6/conf/all/forwarding", v6).expect("set");
    };
    let out = "network create out --egress --subnet 10.2.0.0/24 --gateway 10.2.0.1 --subnet fd00:2::/64 --gateway fd00:2::1";
    forward("0", "0");
    refused(out, "host \"h1\" does not forward IPv4 and IPv6");
    forward("1", "0");
    refused(out, "run `sysctl net.ipv6.conf.all.forwarding=1 ");
    cli("network create four --egress --subnet 10.4.0.0/24 --gateway 10.4.0.1").expect("it needs no IPv6");
    forward("1", "1");
    cli(out).expect("control");
    cli(out).expect("a network does not overlap itself");

    let twin = "network create twin --subnet 10.2.0.0/16 --gateway 10.2.0.1";
    let overlap = "they are attached to \"out\", which overlaps 10.2.0.0/16";
    refused(&format!("{twin} --egress"), overlap);
    refused(&format!("{twin} --host"), overlap);
    cli(twin).expect("control: hosts do not join this network");
    cli("service add web --network twin --label web").expect("added");
    refused("publish add 8080 web", overlap);
    refused("network create near --host --subnet 10.88.0.96/28", "it overlaps 10.88.0.0/24");
    refused("network create near --host --subnet 10.88.0.0/16", "10.88.0.1, the address of node \"h1\"");
}
