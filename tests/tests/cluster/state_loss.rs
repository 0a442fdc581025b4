//! An agent starts with damaged state files while its containers run, or after a reboot.

use std::{collections::BTreeMap, fs};

use overlay_lab::{Host, Load, figure, full, wait_for};
use overlay_model::paths::state::{self, BINDINGS, GOSSIP, PEERS};
use overlay_tests::{
    fleet::Fleet,
    support::{container, endpoint, veths},
};
use serde_json::Value;

use crate::site::{ROUTED, TIMEOUT, fleet, host_address, ok, wait_healthy, wait_reaches};

#[derive(Clone, Copy, Debug)]
enum Damage {
    Missing,
    Empty,
    Truncated,
    Stale,
}

const DAMAGES: [Damage; 4] = [Damage::Truncated, Damage::Missing, Damage::Stale, Damage::Empty];

/// The content of a host's state files, by name. Panics if the directory has a file that is not declared.
fn state_files(host: &Host) -> BTreeMap<&'static str, Vec<u8>> {
    for entry in fs::read_dir(host.state_dir()).expect("a directory") {
        let name = entry.expect("an entry").file_name().to_string_lossy().into_owned();
        assert!(state::ALL.iter().any(|file| name.starts_with(file.name)), "{name} is not declared");
    }
    let read = |name| Some((name, fs::read(host.state_dir().join(name)).ok()?));
    state::ALL.iter().filter_map(|file| read(file.name)).collect()
}

/// Damages all state files of a host. Each gets every kind of damage in four rounds.
fn damage(host: &Host, round: usize, earlier: &BTreeMap<&str, Vec<u8>>) {
    for ((name, text), damage) in state_files(host).into_iter().zip(DAMAGES.iter().cycle().skip(round)) {
        println!("{name}: {damage:?}");
        let path = host.state_dir().join(name);
        match damage {
            Damage::Missing => fs::remove_file(path),
            Damage::Empty => fs::write(path, ""),
            Damage::Truncated => fs::write(path, &text[..text.len() / 2]),
            Damage::Stale => fs::write(path, earlier.get(name).unwrap_or(&text)),
        }
        .expect(name);
    }
}

/// Removes a host's files and their backups, except the seeds and keys.
fn lose_state(fleet: &Fleet, host: usize) {
    for file in [GOSSIP, PEERS, BINDINGS] {
        fleet.lab.hosts[host].remove_state_file(file.name).expect("it is there");
    }
}

/// Checks that `status` names the lost bindings, and deletes the marker as the remedy says.
fn acknowledge_loss(fleet: &Fleet, host: usize) {
    let problems = fleet.status(host).problems;
    let lost = problems.iter().find(|problem| problem.code == "state_lost").expect("the loss is reported");
    let marker = BINDINGS.at(&fleet.lab.hosts[host].state_dir()).loss_marker();
    assert!(lost.fix.ends_with(&format!("delete {}", marker.display())), "{lost:?}");
    fs::remove_file(marker).expect("removed");
}

/// The indices of a host's ports, which change if a device is created again.
fn devices(fleet: &Fleet, host: usize) -> Vec<Value> {
    veths(&fleet.lab.hosts[host].netns).into_values().map(|link| link["ifindex"].clone()).collect()
}

#[test]
fn containers_keep_their_traffic_when_state_files_are_lost() {
    let mut fleet = fleet("lost", &format!("{ROUTED} --host"), &[(0, "a"), (1, "b")]);
    let own = host_address(&fleet, 1);
    host_address(&fleet, 0);
    fleet.wait_agreed(&[0, 1], 4, TIMEOUT);
    let (listed, ports, b) = (fleet.list(0), devices(&fleet, 1), endpoint(&fleet.lab.hosts[1], "b"));
    let load = Load::with_rate(&fleet.lab, "a", "b", 500).expect("a load");

    let earlier = state_files(&fleet.lab.hosts[1]);
    ok(&fleet.lab.hosts[1], "network create late --subnet 10.9.0.0/24");
    wait_for("the peer knows the network", TIMEOUT, || fleet.get::<Value>(0, "/v1/networks/late").is_ok());
    for round in 0..if full() { DAMAGES.len() } else { 1 } {
        let host = &mut fleet.lab.hosts[1];
        host.stop_agent().expect("stopped");
        damage(host, round, &earlier);
        host.start_agent().expect("started");
        assert_eq!(endpoint(host, "b"), b, "restored from the backups");
        ok(host, "network show late");
    }

    fleet.lab.hosts[1].stop_agent().expect("stopped");
    lose_state(&fleet, 1);
    fleet.lab.hosts[1].start_agent().expect("started");
    assert_eq!(endpoint(&fleet.lab.hosts[1], "b")["state"], "ready", "restored from the peer");
    assert_eq!(host_address(&fleet, 1), own);
    acknowledge_loss(&fleet, 1);
    wait_healthy(&fleet);
    let report = load.stop().expect("counted");
    report.assert_clean();
    assert_eq!((fleet.list(0), fleet.list(1), devices(&fleet, 1)), (listed.clone(), listed, ports));
    assert!(container(&fleet.lab, "a").netns.ping(own), "the host's interface works");
}

#[test]
fn endpoints_are_recovered_from_the_kernel_when_no_node_has_them() {
    let mut fleet = fleet("kernel", &format!("{ROUTED} --egress"), &[(0, "a"), (0, "b"), (1, "c")]);
    wait_for("the host has its interface", TIMEOUT, || {
        endpoint(&fleet.lab.hosts[0], "host-h1")["state"] == "ready"
    });
    let (listed, ports) = (fleet.list(0), devices(&fleet, 0));
    for host in fleet.all() {
        fleet.lab.hosts[host].stop_agent().expect("stopped");
    }
    lose_state(&fleet, 0);
    let load = Load::with_rate(&fleet.lab, "a", "c", 500).expect("a load");
    fleet.lab.hosts[0].start_agent().expect("started");
    let codes = || fleet.status(0).problems.into_iter().map(|problem| problem.code).collect::<Vec<_>>();
    wait_for("the loss is reported", TIMEOUT, || codes().iter().any(|code| code == "endpoint_lost"));
    assert!(container(&fleet.lab, "a").netns.ping(container(&fleet.lab, "b").ips[0]));
    load.stop().expect("counted").assert_clean();

    // The second host remembers the network, but cannot relay the records of a generation that it never heard from.
    fleet.lab.hosts[1].start_agent().expect("started");
    wait_for("the endpoints are back", TIMEOUT, || fleet.list(0) == listed);
    acknowledge_loss(&fleet, 0);
    wait_healthy(&fleet);
    for to in ["b", "c"] {
        wait_reaches(&fleet, "a", to);
    }
    assert_eq!(devices(&fleet, 0), ports);
    ok(&fleet.lab.hosts[0], "endpoint delete blue.02420a01c801");
    assert_eq!(devices(&fleet, 0).len(), ports.len() - 1, "control: a deletion removes the device");
}

#[test]
fn an_endpoint_that_is_recovered_without_its_name_does_not_escape_its_policy() {
    let mut fleet = fleet("nameless", ROUTED, &[(0, "db"), (0, "web"), (1, "app"), (1, "proxy")]);
    ok(&fleet.lab.hosts[1], "policy add db --network blue --for endpoint:db --allow-from endpoint:app");
    let reaches_db =
        |fleet: &Fleet| container(&fleet.lab, "proxy").netns.ping(container(&fleet.lab, "db").ips[0]);
    wait_for("the proxy is denied", TIMEOUT, || !reaches_db(&fleet));
    wait_reaches(&fleet, "app", "db");
    let id = endpoint(&fleet.lab.hosts[0], "db")["id"].as_str().expect("an ID").to_owned();
    for host in fleet.all() {
        fleet.lab.hosts[host].stop_agent().expect("stopped");
    }
    lose_state(&fleet, 0);
    for host in fleet.all() {
        fleet.lab.hosts[host].start_agent().expect("started");
    }
    wait_for("status names the endpoint", TIMEOUT, || {
        let mut problems = fleet.status(0).problems.into_iter();
        problems.any(|problem| problem.code == "endpoint_isolated" && problem.message.contains(&id))
    });
    wait_reaches(&fleet, "proxy", "web");
    assert!(!reaches_db(&fleet));

    ok(&fleet.lab.hosts[0], &format!("endpoint delete {id}"));
    fleet.lab.bind(container(&fleet.lab, "db")).expect("attached again");
    wait_reaches(&fleet, "app", "db");
    acknowledge_loss(&fleet, 0);
    wait_healthy(&fleet);
}

#[test]
fn a_container_gets_its_old_address_right_after_a_reboot() {
    let mut fleet = fleet("reboot", &format!("{ROUTED} --host"), &[(0, "a"), (1, "b")]);
    let own = host_address(&fleet, 1);
    ok(&fleet.lab.hosts[1], "service add db --network blue --endpoint b");
    fleet.lab.hosts[1].kill_agent().expect("killed");
    for device in veths(&fleet.lab.hosts[1].netns).keys().filter(|name| !name.starts_with("ov-")) {
        fleet.lab.hosts[1].netns.ip(&format!("link delete {device}")).expect("deleted");
    }
    fs::remove_dir_all(&fleet.lab.hosts[1].pin_dir).expect("removed");
    fleet.lab.hosts[1].start_agent().expect("started");
    fleet.lab.bind(container(&fleet.lab, "b")).expect("attached at the first try");
    let took = wait_for("the host has its interface", TIMEOUT, || {
        let problems = fleet.status(1).problems;
        assert!(problems.iter().all(|problem| !problem.message.contains("claimed")), "{problems:?}");
        fleet.lab.hosts[1].netns.ip("link show ov-42").is_ok()
    });
    figure("reboot", "wait for the host's interface", overlay_tests::fleet::millis(took));
    assert_eq!(host_address(&fleet, 1), own);
    wait_reaches(&fleet, "a", "b");
    let service = ok(&fleet.lab.hosts[1], "service show db");
    assert_eq!(service["backends"][0]["state"], "ready", "it is the same backend");
}

#[test]
fn a_restored_backup_gives_no_container_the_name_of_its_predecessor() {
    let mut fleet = fleet("backup", ROUTED, &[(0, "old"), (0, "web")]);
    fleet.lab.hosts[1].stop_agent().expect("stopped");
    let host = &fleet.lab.hosts[0];
    ok(host, "policy add db --network blue --for endpoint:db --allow-from none");
    let (backup, old) = (state_files(host), container(&fleet.lab, "old"));
    let (netns, ip) = (old.netns.path(), old.ips[0]);
    let is_open = |fleet: &Fleet| container(&fleet.lab, "web").netns.ping(ip);
    assert!(is_open(&fleet), "control");
    ok(host, "endpoint delete old");
    ok(host, &format!("endpoint add --network blue --name db --netns {} --ip {ip}", netns.display()));
    assert!(!is_open(&fleet));

    let host = &mut fleet.lab.hosts[0];
    host.stop_agent().expect("stopped");
    for file in [GOSSIP, BINDINGS] {
        host.remove_state_file(file.name).expect("it is there");
        fs::write(host.state_dir().join(file.name), &backup[file.name]).expect("restored");
    }
    host.start_agent().expect("started");
    assert_eq!(endpoint(host, "web")["state"], "ready", "control: an unchanged container keeps its name");
    assert!(!is_open(&fleet), "it has escaped its policy");
    assert!(fleet.endpoints(0).iter().all(|endpoint| endpoint.name.as_deref() != Some("old")));
    assert!(fleet.status(0).problems.iter().any(|problem| problem.code == "endpoint_isolated"));
    acknowledge_loss(&fleet, 0);
}
