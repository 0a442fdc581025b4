//! The plugin while the agent is down, restarts or crashes.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use overlay_lab::{run, wait_for};

use crate::{
    call::ip,
    nodes::{Nodes, TIMEOUT, assert_reaches, devices},
    spec::conforms,
};

/// How long the plugin waits for an agent that restarts.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(8);

#[test]
fn del_is_queued_and_add_waits() {
    let mut nodes = Nodes::new("cniaway", 1);
    let [(stays, first), (leaves, second), (new, third)] = ["a", "b", "c"].map(|name| nodes.pod(0, name));
    let first = first.with("prevResult", first.add());
    let (before, empty) = (nodes.footprint(0), devices(&new));
    let added = second.with("runtimeConfig", serde_json::json!({ "aliases": ["api"] })).add();
    let broken = second.with("prevResult", added);
    nodes.host(0).cli("endpoint show api").expect("the alias names it");
    nodes.fleet.lab.hosts[0].kill_agent().expect("killed");
    nodes.call(0).fails("STATUS", 50, "agent is not running");
    first.passes("CHECK");
    leaves.ip("link set eth0 down").expect("down");
    broken.fails("CHECK", 101, "eth0 is down");
    third.fails("ADD", 11, "agent is not running");
    assert_eq!(devices(&new), empty);
    conforms("5 Error", "11 for a condition that should clear up");

    let run_dir = nodes.host(0).dir.join("run");
    fs::write(run_dir.join("detach"), "not a directory").expect("written");
    second.fails("DEL", 5, "cannot be written");
    conforms("5 Error", "5 for an I/O failure");
    fs::remove_file(run_dir.join("detach")).expect("removed");
    second.passes("DEL");
    third.passes("DEL");
    nodes.fleet.lab.hosts[0].start_agent().expect("started");
    wait_for("the queue is drained", TIMEOUT, || nodes.footprint(0) == before);
    first.passes("CHECK");
    conforms("2 DEL", "should complete without error, here without the agent");

    // A container restarts with the same ID while the agent restarts.
    second.add();
    nodes.fleet.lab.hosts[0].stop_agent().expect("stopped");
    second.passes("DEL");
    let again = second.env("CNI_NETNS", &new.path().to_string_lossy());
    nodes.fleet.lab.hosts[0].spawn_agent().expect("spawned");
    let start = Instant::now();
    let result = again.run("ADD").unwrap_or_else(|error| {
        // On a busy machine the agent may start too late. The plugin must then have waited for its whole timeout.
        assert!(error["code"] == 11 && start.elapsed() >= PLUGIN_TIMEOUT, "the plugin did not wait: {error}");
        nodes.fleet.lab.hosts[0].wait_agent().expect("started");
        again.add()
    });
    assert_eq!(fs::read_dir(run_dir.join("detach")).expect("the queue").count(), 0);
    assert_reaches(&stays, ip(&result, 0));

    nodes.fleet.lab.hosts[0].stop_agent().expect("stopped");
    first.passes("DEL");
    run(nodes.host(0).overlay().arg("uninstall")).expect("uninstalled");
    again.passes("DEL");
    assert!(!run_dir.exists());
}

#[test]
fn a_crash_during_add_leaks_nothing() {
    let mut nodes = Nodes::new("cnikill", 1);
    let before = nodes.footprint(0);
    let pods: Vec<_> = (0..8).map(|number| nodes.pod(0, &format!("p{number}"))).collect();
    let empty = devices(&pods[0].0);
    for delay in [10, 30, 80] {
        let adding =
            pods.iter().map(|(_, call)| call.clone()).map(|call| thread::spawn(move || call.run("ADD")));
        let adding: Vec<_> = adding.collect();
        thread::sleep(Duration::from_millis(delay));
        nodes.fleet.lab.hosts[0].kill_agent().expect("killed");
        nodes.fleet.lab.hosts[0].start_agent().expect("started");
        for ((pod, call), adding) in pods.iter().zip(adding) {
            // On a busy machine the agent may restart after the plugin has timed out. A runtime then repeats the ADD.
            let result = adding.join().expect("exited").unwrap_or_else(|error| {
                assert_eq!((error["code"].as_u64(), &devices(pod)), (Some(11), &empty), "{error}");
                call.add()
            });
            assert_reaches(&nodes.host(0).netns, ip(&result, 0));
            call.passes("DEL");
        }
        wait_for("nothing is left", TIMEOUT, || nodes.footprint(0) == before);
    }
}
