//! Hosts that join a cluster with a token exchange and rotate their keys automatically.

use std::{thread, time::Duration};

use overlay_lab::{Container, Lab, figure, run, wait_for};
use overlay_tests::{
    LabBuilder,
    support::{SUBNETS, addresses, container, wait_healthy},
    tap::Tap,
};
use serde_json::Value;

use crate::{
    lab::{PLAIN, SECRET},
    marked::{VIP, echo},
};

/// Timeout for a change to reach all hosts.
pub(crate) const CONVERGE_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between key rotations.
pub(crate) const ROTATION: Duration = Duration::from_secs(2);
/// The marker in the unencrypted network, which the tap must find.
const CONTROL: &str = "mark-plain";

/// Three hosts, with `a` and `b` in the unencrypted network and `c`, `d` and `e` in the encrypted one. `b` and `d` each
/// back a service.
pub(crate) fn hosts(name: &str) -> Lab {
    let mut lab = LabBuilder::bare(name, 3).gossip().network(PLAIN, 42, &SUBNETS).build();
    lab.start_agents().expect("agents");
    lab.declare_network(SECRET, 43, &SUBNETS);
    let subnets = ["--subnet", SUBNETS[0], "--subnet", SUBNETS[1]];
    // Three emulated hosts create their devices at once, which may exceed the command's timeout.
    let _slow = run(lab.hosts[0].overlay().args(["network", "create", SECRET, "--encrypted"]).args(subnets));
    for host in &lab.hosts {
        wait_for("the network", CONVERGE_TIMEOUT, || {
            let networks = host.query(&["network", "list"]).expect("a list");
            networks.as_array().is_some_and(|all| all.iter().any(|network| network["encrypted"] == true))
        });
    }
    for (network, names) in [(PLAIN, &["a", "b"][..]), (SECRET, &["c", "d", "e"])] {
        for (host, name) in names.iter().enumerate() {
            lab.declare_container(host, network, name, &addresses(host as u8 + 1)).expect("declared");
        }
    }
    lab.bind_all().expect("bound");
    for (network, name) in [(PLAIN, "b"), (SECRET, "d")] {
        let vip = addresses(2 + VIP)[0].to_string();
        let add = ["service", "add", name, "--network", network, "--ip", &vip, "--endpoint", name];
        run(lab.hosts[1].overlay().args(add)).expect("a service");
    }
    lab
}

/// The keys of all nodes as a host sees them.
pub(crate) fn keys(lab: &Lab, host: usize) -> Vec<Value> {
    let keys = lab.hosts[host].query(&["key", "status"]).expect("a list");
    keys.as_array().expect("a list").clone()
}

/// Waits until every container of the encrypted network reaches every other.
pub(crate) fn wait_together(lab: &Lab) {
    let all: Vec<&Container> = ["c", "d", "e"].map(|name| container(lab, name)).into();
    for (from, to) in all.iter().flat_map(|from| all.iter().map(move |to| (from, to))) {
        wait_for(&format!("{} reaches {}", from.name, to.name), CONVERGE_TIMEOUT, || {
            from.netns.ping(to.ips[0])
        });
    }
}

#[test]
fn joined_hosts_encrypt_and_rotate_their_keys() {
    let mut lab = hosts("joined");
    let tap = Tap::start(&lab.underlay.netns, &["mark-ping4", CONTROL]).expect("a tap");
    wait_together(&lab);
    echo(container(&lab, "c"), container(&lab, "d").ips[0], "mark-ping4");
    let plain = container(&lab, "b").ips[0];
    wait_for("a reaches b", CONVERGE_TIMEOUT, || container(&lab, "a").netns.ping(plain));
    echo(container(&lab, "a"), plain, CONTROL);
    wait_for("a session with each other host", CONVERGE_TIMEOUT, || {
        keys(&lab, 0).iter().filter(|key| key["key"].is_string() && key["agreed"].is_u64()).count() == 2
    });
    // The last host to join may have missed a probe, which `status` reports until the next one.
    wait_healthy(&lab, CONVERGE_TIMEOUT);
    key_rotation_loses_no_packets(&lab);
    a_revoked_host_is_cut_off(&lab);
    a_blocked_port_is_explained(&lab);
    changed_ports_are_followed(&mut lab);
    let found = tap.stop().expect("found");
    assert!(found["mark-ping4"] == 0 && found[CONTROL] > 0, "{found:?}");
}

/// The number of ICMP echo requests that a container has sent, and of replies it has received.
fn echoes(of: &Container) -> [u64; 2] {
    let counters = of.netns.run(&["cat", "/proc/net/snmp"]).expect("counters");
    let mut lines = counters.lines().filter_map(|line| line.strip_prefix("Icmp: "));
    let (names, values) = (lines.next().expect("names"), lines.next().expect("values"));
    ["OutEchos", "InEchoReps"].map(|name| {
        let index = names.split(' ').position(|other| other == name).expect("a counter");
        values.split(' ').nth(index).expect("a value").parse().expect("a number")
    })
}

fn key_rotation_loses_no_packets(lab: &Lab) {
    const TIMES: usize = 2;
    let (c, d) = (container(lab, "c"), container(lab, "d"));
    let before = echoes(c);
    let mut ping = c.netns.command("ping");
    let mut ping = ping
        .args(["-n", "-q", "-i", "0.02", &d.ips[0].to_string()])
        .stdout(std::process::Stdio::null())
        .spawn()
        .expect("pings");
    for _ in 0..TIMES {
        let old: Vec<Value> = keys(lab, 0).iter().map(|key| key["key"].clone()).collect();
        run(lab.hosts[0].overlay().args(["key", "rotate"])).expect("new keys");
        let new = keys(lab, 0);
        assert!(new.iter().all(|key| key["other"].is_null() && !old.contains(&key["key"])), "{new:?}");
        thread::sleep(ROTATION);
    }
    wait_for("more than 100 pings", CONVERGE_TIMEOUT, || echoes(c)[0] - before[0] > 100);
    ping.kill().expect("killed");
    ping.wait().expect("exited");
    wait_for("the last reply", CONVERGE_TIMEOUT, || {
        let [sent, replied] = echoes(c);
        sent - before[0] == replied - before[1]
    });
    let sent = echoes(c)[0] - before[0];
    figure("encryption", &format!("packets lost in {TIMES} rotations of all keys"), format!("0 of {sent}"));
}

fn a_revoked_host_is_cut_off(lab: &Lab) {
    let [c, d, e] = ["c", "d", "e"].map(|name| container(lab, name));
    run(lab.hosts[0].overlay().args(["key", "revoke", "h3"])).expect("revoked");
    for (from, to) in [(c, e), (d, e), (e, d)] {
        wait_for("it is cut off", CONVERGE_TIMEOUT, || !from.netns.ping(to.ips[0]));
    }
    let explained = run(lab.hosts[0].overlay().args(["explain", "c", "e"])).expect_err("no reply");
    assert!(format!("{explained:#}").contains("are revoked"), "{explained:#}");
    // The other hosts are not affected.
    echo(c, d.ips[0], "mark-ping4");
    for host in &lab.hosts {
        wait_for(&format!("{} reports the revoked key", host.name), CONVERGE_TIMEOUT, || {
            let status = host.status().expect("status");
            let problems = status["problems"].as_array().expect("a list");
            problems.iter().any(|problem| problem["code"] == "key_revoked")
        });
    }
    let own =
        run(lab.hosts[2].overlay().args(["key", "restore", "h3"])).expect_err("a node cannot restore itself");
    assert!(format!("{own:#}").contains("on another node"), "{own:#}");
    run(lab.hosts[1].overlay().args(["key", "restore", "h3"])).expect("restored");
    wait_together(lab);
}

/// The session is still valid, so `status` has no problem yet.
fn a_blocked_port_is_explained(lab: &Lab) {
    let nft = |rules| lab.hosts[1].netns.run(&["nft", rules]).expect("applied");
    nft("add table ip t { chain c { type filter hook input priority 0; udp dport 51789-51790 drop; }; }");
    let explained = run(lab.hosts[0].overlay().args(["explain", "c", "d"])).expect_err("no reply");
    assert!(format!("{explained:#}").contains("51789"), "{explained:#}");
    nft("delete table ip t");
    wait_together(lab);
}

/// Two hosts change their ports at once, so neither's packets could tell the other.
fn changed_ports_are_followed(lab: &mut Lab) {
    lab.hosts[..2].iter_mut().for_each(|host| host.stop_agent().expect("stopped"));
    for (host, port) in lab.hosts.iter_mut().zip([52_000, 53_000]) {
        host.append_config(&format!("\n[encryption]\nport = {port}")).expect("written");
        host.spawn_agent().expect("spawned");
    }
    lab.hosts[..2].iter_mut().for_each(|host| host.wait_agent().expect("started"));
    wait_together(lab);
}
