//! Marked traffic during churn of hosts, containers, networks and keys.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Container, Lab, Netns, figure, run};
use overlay_tests::{
    support::{container, links},
    tap::{Found, Tap},
};

use crate::{
    joined::{ROTATION, hosts, wait_together},
    marked::{CLASSES, NOT_FLOODED, flood},
};

/// A short-lived network.
const BRIEF: &str = "brief";

/// A named change of the lab.
type Step = (&'static str, fn(&mut Lab));

#[test]
fn no_plaintext_on_the_underlay() {
    let steps: [Step; 3] = [
        ("containers", |lab| reattach_a_container(lab)),
        ("networks", |lab| create_and_delete_a_network(lab)),
        ("devices and agents", delete_devices_and_kill_agents),
    ];
    assert_no_plaintext("churn", &steps);
}

#[test]
fn a_new_host_causes_no_plaintext() {
    assert_no_plaintext("newhost", &[("a new host", a_host_joins_with_a_new_key)]);
}

/// Asserts that no plaintext of the encrypted network appears on the underlay during the steps, and that the network works afterwards.
fn assert_no_plaintext(name: &str, steps: &[Step]) {
    let lab = &mut hosts(name);
    wait_together(lab);
    let found = capture_during(lab, ["a", "b"], |_| thread::sleep(Duration::from_secs(1)));
    let mut sent = CLASSES.iter().filter(|class| !NOT_FLOODED.contains(class));
    assert!(sent.all(|class| found[class] > 0), "control: {found:?}");
    let start = Instant::now();
    // Under emulation the steps take minutes, and a silent VM counts as hung.
    let report = |step| figure("churn", step, format!("done after {:.0?}", start.elapsed()));
    let found = capture_during(lab, ["c", "d"], |lab| {
        for (step, change) in steps {
            change(lab);
            report(*step);
        }
    });
    report("the last key rotation");
    assert!(found.values().all(|count| *count == 0), "{found:?}");
    wait_together(lab);
    report("the recovery");
}

/// Searches the underlay for markers while one container floods another, the keys rotate and `churn` runs.
fn capture_during(lab: &mut Lab, names: [&str; 2], churn: impl FnOnce(&mut Lab)) -> Found {
    let tap = Tap::start(&lab.underlay.netns, CLASSES).expect("a tap");
    let stopped = AtomicBool::new(false);
    let mut rotate = lab.hosts[0].overlay();
    rotate.args(["key", "rotate"]);
    let (ends, others) = std::mem::take(&mut lab.containers)
        .into_iter()
        .partition::<Vec<Container>, _>(|container| names.contains(&container.name.as_str()));
    lab.containers = others;
    thread::scope(|scope| {
        scope.spawn(|| flood(&ends[0], &ends[1], &stopped));
        scope.spawn(|| {
            while !stopped.load(Ordering::Relaxed) {
                // Rotation fails while an agent is down.
                let _refused = rotate.output();
                thread::sleep(ROTATION);
            }
        });
        // The scope waits for its threads, also after a panic.
        let result = catch_unwind(AssertUnwindSafe(|| churn(lab)));
        stopped.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| resume_unwind(panic));
    });
    lab.containers.extend(ends);
    tap.stop().expect("found")
}

fn reattach_a_container(lab: &Lab) {
    for _ in 0..2 {
        run(lab.hosts[2].overlay().args(["endpoint", "delete", "e"])).expect("deleted");
        lab.bind(container(lab, "e")).expect("bound");
    }
}

fn create_and_delete_a_network(lab: &Lab) {
    let netns = Netns::new("ovt-churn-brief").expect("a namespace");
    let command = |words: &[&str]| {
        let mut command = lab.hosts[1].overlay();
        command.args(words);
        command
    };
    run(&mut command(&["network", "create", BRIEF, "--encrypted", "--subnet", "10.2.0.0/24"]))
        .expect("created");
    let add = ["endpoint", "add", "--network", BRIEF, "--name", BRIEF, "--netns"];
    run(command(&add).arg(netns.path())).expect("attached");
    run(&mut command(&["endpoint", "delete", BRIEF])).expect("detached");
    run(&mut command(&["network", "delete", BRIEF])).expect("deleted");
}

/// Deletes the WireGuard devices of a host.
fn delete_devices(lab: &Lab, host: usize) {
    let netns = &lab.hosts[host].netns;
    for device in links(netns).keys().filter(|name| name.starts_with("overlay-wg")) {
        // The agent may have removed it already.
        let _gone = netns.ip(&format!("link delete {device}"));
    }
}

fn delete_devices_and_kill_agents(lab: &mut Lab) {
    delete_devices(lab, 0);
    for host in 0..2 {
        lab.hosts[host].kill_agent().expect("killed");
        delete_devices(lab, host);
        lab.hosts[host].start_agent().expect("started");
    }
}

/// A host loses all its state, and attaches a container before the others know its new key.
fn a_host_joins_with_a_new_key(lab: &mut Lab) {
    lab.hosts[2].kill_agent().expect("killed");
    run(lab.hosts[2].overlay().arg("uninstall")).expect("removed");
    lab.hosts[2].start_agent().expect("started");
    lab.bind(container(lab, "e")).expect("bound");
}
