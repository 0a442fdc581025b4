//! A growth that is killed, fails or reaches a limit leaves working maps.

use std::{fs::File, os::unix::process::ExitStatusExt as _};

use overlay_common::map::MAX_VIPS;
use overlay_lab::{Host, Lab, Load, output_within, run, wait_for};
use overlay_tests::support::{assert_connected, assert_no_repairs, container};
use serde_json::Value;

use super::{TIMEOUT, assert_no_leftovers, capacity, crowd, growths, lab, wait_installed};
use crate::{
    agents::{assert_healthy, host_programs},
    child::Agent,
    figures::Row,
};

/// The steps of a growth at which the agent may kill itself, and whether the larger maps are in place by then.
const STEPS: [(&str, bool); 5] = [
    ("growth-filled", false),
    ("growth-swapped-one", false),
    ("growth-swapped", false),
    ("growth-renamed-one", true),
    ("growth-renamed", true),
];

/// Writes a cluster with more networks than the first host's `NETS` holds. Returns that capacity.
fn overfill(lab: &Lab) -> u32 {
    let before = capacity(&lab.hosts[0], "NETS");
    lab.write_cluster_text(&crowd::with_networks(lab, before)).expect("written");
    before
}

/// Waits until `status` reports a problem of the datapath with all these words, and returns that status.
fn wait_for_problem(host: &Host, words: &[&str]) -> Value {
    let mut status = Value::Null;
    wait_for(&format!("a problem with {words:?}"), TIMEOUT, || {
        status = host.status().unwrap_or_default();
        status["problems"].as_array().into_iter().flatten().any(|problem| {
            let message = problem["message"].as_str().expect("text");
            problem["code"] == "datapath" && words.iter().all(|word| message.contains(word))
        })
    });
    status
}

fn finish(lab: &Lab, load: Load, fault: &str, times: usize) {
    let report = load.stop().expect("counted");
    Row::new(fault, times).load(&report).add();
    report.assert_clean();
    assert_connected(container(lab, "a"), container(lab, "b"));
}

/// A lab under load, in which no agent runs.
fn stopped_lab(name: &str) -> (Lab, Load) {
    let mut lab = lab(name, |_| ());
    let load = Load::start(&lab, "a", "b").expect("a load");
    lab.hosts.iter_mut().for_each(|host| host.stop_agent().expect("stopped"));
    (lab, load)
}

#[test]
fn a_growth_killed_at_any_step_loses_no_packet() {
    let (mut lab, load) = stopped_lab("growkill");
    lab.hosts[0].start_agent().expect("started");
    for (step, is_in_place) in STEPS {
        let programs = host_programs(&lab.hosts[0]);
        lab.hosts[0].stop_agent().expect("stopped");
        let before = overfill(&lab);
        let mut command = lab.hosts[0].overlay();
        let output =
            output_within(command.arg("agent").env("OVERLAY_KILL_AT", step), TIMEOUT).expect("it exits");
        assert_eq!(output.status.signal(), Some(9), "{step}: {}", String::from_utf8_lossy(&output.stderr));
        load.wait_sent_more(500).expect("sent");
        lab.write_cluster().expect("written");
        let host = &mut lab.hosts[0];
        host.start_agent().expect("started");
        assert_no_repairs(host);
        assert_eq!(capacity(host, "NETS") > before, is_in_place, "{step}");
        assert_eq!(host_programs(host) == programs, !is_in_place, "{step}: whether the old programs run");
        assert_no_leftovers(host);
    }
    finish(&lab, load, "growth killed at each step", STEPS.len());
}

#[test]
fn a_growth_that_fails_at_the_last_link_is_undone() {
    let (mut lab, load) = stopped_lab("growundo");
    let host = &lab.hosts[0];
    let mut agent = Agent::spawn(host, "export OVERLAY_FAIL_AT=growth-last-swap");
    agent.wait(host, TIMEOUT).expect("it runs");
    let (programs, before) = (host.status().expect("status")["programs"].take(), overfill(&lab));
    let status = wait_for_problem(host, &["NETS is full and could not grow", "injected failure"]);
    assert_eq!((&status["programs"], capacity(host, "NETS")), (&programs, before));
    drop(agent);
    // Another ABI gets new maps, which grow while they are staged.
    let current = lab.hosts[1].overlay.clone();
    let host = &mut lab.hosts[0];
    host.overlay = current;
    run(host.overlay().args(["upgrade", "--downgrade"])).expect("downgraded");
    assert!(capacity(host, "NETS") > before);
    assert_no_leftovers(host);
    finish(&lab, load, "a growth that fails half-way", 1);
}

#[test]
fn a_failed_growth_is_retried_and_a_limit_is_reported() {
    let lab = lab("growagain", |_| ());
    let load = Load::start(&lab, "a", "b").expect("a load");
    let host = &lab.hosts[0];
    // `overlay upgrade` holds this lock while it swaps the programs of a running agent.
    let lock = File::open(host.pin_dir.join("links")).expect("opened");
    lock.lock().expect("locked");
    let before = overfill(&lab);
    wait_for_problem(host, &["NETS is full and could not grow", "overlay upgrade"]);
    assert_eq!(capacity(host, "NETS"), before);
    drop(lock);
    wait_installed(&lab, "networks", before + 2);
    assert_eq!((capacity(host, "NETS") > before, growths(host)), (true, 1));

    // Each service has an entry for its VIP and one for each port.
    let services = (0..=MAX_VIPS / 65).map(|number| crowd::service(number / 128, number % 128, 64, &[]));
    lab.write_cluster_text(&(crowd::with_networks(&lab, 8) + &services.collect::<String>()))
        .expect("written");
    wait_for_problem(host, &["the map VIPS is full; remove entries"]);
    assert_eq!((capacity(host, "VIPS"), growths(host)), (MAX_VIPS, 2));
    lab.write_cluster().expect("written");
    assert_healthy(&lab);
    finish(&lab, load, "a growth that is retried, and a map at its limit", 2);
}
