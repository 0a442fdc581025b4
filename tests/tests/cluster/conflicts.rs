//! Edits on both sides of a partition.

use anyhow::Result;
use overlay_lab::{Host, wait_for};
use overlay_tests::{
    fleet::{Fleet, v4},
    support::container,
};

use crate::site::{ROUTED, TIMEOUT, assert_refused, fleet, ok, set_link, sh, wait_reaches};

const POLICY: &str = "policy add db --network blue --for endpoint:db --replace --allow-from";

/// The standard error of a command that must succeed.
fn warnings(host: &Host, line: &str) -> Result<String> {
    let output = host.overlay().args(line.split(' ')).output()?;
    assert!(output.status.success(), "{line}: {output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

/// The commands with which `status` offers to restore lost edits.
fn remedies(fleet: &Fleet, host: usize) -> Vec<String> {
    let lost = fleet.status(host).notes.into_iter().filter(|note| note.code == "edit_lost");
    lost.filter_map(|note| Some(note.fix.strip_prefix("to restore it: ")?.to_owned())).collect()
}

#[test]
fn the_later_edit_wins_and_the_printed_command_restores_the_other() -> Result<()> {
    let fleet = fleet("conflict", &format!("{ROUTED} --host"), &[(0, "web"), (1, "db")]);
    let [earlier, later] = [0, 1].map(|host| &fleet.lab.hosts[host]);
    ok(earlier, "service add api --network blue --ip 10.1.0.200 --label one");
    assert!(!warnings(earlier, &format!("{POLICY} any"))?.contains("confirmed"), "control");
    wait_for("both have the policy", TIMEOUT, || later.cli("policy show db").is_ok());

    set_link(&fleet, 1, "down");
    let unconfirmed = ["none", "any", "endpoint:web,10.9.0.0/16"]
        .map(|rules| warnings(earlier, &format!("{POLICY} {rules}")));
    for (host, number) in [(earlier, 1), (later, 2)] {
        ok(host, &format!("publish add 8080:8{number} api"));
        ok(host, &format!("service update api --label v{number}"));
        ok(host, &format!("network update blue --mtu 140{number}"));
    }
    ok(later, &format!("{POLICY} none"));
    let settings = |host| {
        let policy = ok(host, "policy list")[0]["allow_from"].take();
        let label = ok(host, "service show api")["label"].take();
        [
            policy,
            label,
            ok(host, "publish list")[0]["target"].take(),
            ok(host, "network show blue")["mtu"].take(),
        ]
    };
    let [lost, won] = [earlier, later].map(settings);
    assert!(lost.iter().zip(&won).all(|(lost, won)| lost != won), "{lost:?} {won:?}");

    set_link(&fleet, 1, "up");
    wait_for("the later edits win", TIMEOUT, || settings(earlier) == won && settings(later) == won);
    for warning in unconfirmed {
        assert!(warning?.contains("not confirmed by node \"h2\""));
    }
    wait_for("both report the others", TIMEOUT, || fleet.all().all(|host| remedies(&fleet, host).len() == 4));
    assert!(!container(&fleet.lab, "web").netns.ping(v4(2).into()));
    for command in remedies(&fleet, 1) {
        assert!(later.cli("events")?.contains(&command), "{command}");
        sh(later, &command)?;
    }
    wait_for("they are restored", TIMEOUT, || settings(earlier) == lost && remedies(&fleet, 0).is_empty());
    wait_reaches(&fleet, "web", "db");
    Ok(())
}

#[test]
fn the_remedy_for_a_service_keeps_its_published_port() -> Result<()> {
    let fleet = fleet("remedy", &format!("{ROUTED} --host"), &[(0, "web"), (1, "db")]);
    let [earlier, later] = [0, 1].map(|host| &fleet.lab.hosts[host]);
    set_link(&fleet, 1, "down");
    ok(earlier, "service add api --network blue --ip 10.1.0.201 --port 80:81 --port 53/udp --endpoint web");
    ok(later, "service add api --network blue --ip 10.1.0.202 --port 80 --endpoint db --select label:db");
    ok(earlier, "service add twin --network blue --ip 10.1.0.203 --label one");
    ok(later, "service add twin --network blue --ip 10.1.0.204 --label one");
    let lost = ok(earlier, "service show api");
    for line in ["publish add 8080:80 api", "publish add 8081:80 twin"] {
        ok(later, line);
    }
    set_link(&fleet, 1, "up");
    wait_for("both edits are reported", TIMEOUT, || remedies(&fleet, 1).len() == 2);
    wait_reaches(&fleet, "db", "web");
    for command in remedies(&fleet, 1) {
        sh(later, &command)?;
    }
    assert_eq!(ok(later, "publish list").as_array().map(Vec::len), Some(2));
    let restored = ok(later, "service show api");
    for key in ["/ports", "/selectors", "/tasks/0/ip", "/tasks/1"] {
        assert_eq!(restored.pointer(key), lost.pointer(key), "{key}");
    }
    assert_eq!(restored["vips"][0], "10.1.0.202");
    assert_eq!(ok(later, "service show 10.1.0.203")["label"], "one");
    wait_for("the reports end", TIMEOUT, || remedies(&fleet, 0).is_empty());
    Ok(())
}

#[test]
fn a_node_that_has_never_reached_its_cluster_refuses_edits() -> Result<()> {
    let mut fleet = Fleet::unstarted("unsynced", 2);
    let hosts = &mut fleet.lab.hosts;
    hosts[1].join = Some(hosts[0].cli("cluster init")?.trim().to_owned());
    hosts[1].start_agent()?;
    assert_refused(&hosts[1], "network create blue --subnet 10.1.0.0/24", "never reached its cluster");
    hosts[0].start_agent()?;
    hosts[1].cli("network create blue --subnet 10.1.0.0/24").map(drop)
}
