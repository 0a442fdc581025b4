//! The data path keeps forwarding across agent restarts.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use aya::programs::links::{FdLink, PinnedLink};
use overlay_lab::{Flow, Host, Lab, output_within};
use overlay_tests::support::{
    assert_connected, assert_no_repairs, container, endpoint, links, pair, programs,
};
use serde_json::Value;

/// The rate of each flow per second, and the fewest datagrams that it sends.
const RATE: u32 = 1000;
const DATAGRAMS: u64 = 4000;

/// Starts a flow in each direction between `a` and `b`. At this rate ping(8) would spin on a CPU.
pub(crate) fn start_flows(lab: &Lab) -> [Flow; 2] {
    let [a, b] = ["a", "b"].map(|name| container(lab, name)).map(|end| (&end.netns, end.ips[0]));
    [(a, b), (b, a)].map(|(from, to)| Flow::start(from, to, RATE).expect("a flow"))
}

/// Panics unless every datagram arrived exactly once.
pub(crate) fn assert_none_lost(flows: [Flow; 2], what: &str) {
    for flow in flows {
        let report = flow.wait_sent(DATAGRAMS).and_then(|()| flow.stop()).expect("counted");
        assert!(report.lost() + report.duplicated == 0 && report.send_error.is_none(), "{what}: {report:?}");
    }
}

/// The IDs of the BPF links that attach the programs. Empty where tc filters are used (before Linux 6.6).
fn link_ids(host: &Host) -> BTreeSet<u32> {
    let pins = fs::read_dir(host.pin_dir.join("links")).expect("pins");
    let id = |pin: PathBuf| {
        FdLink::from(PinnedLink::from_pin(pin).expect("a link")).info().expect("its information").id()
    };
    let pins = pins.map(|pin| pin.expect("an entry").path());
    pins.filter(|pin| !pin.is_symlink()).map(id).collect()
}

#[test]
fn no_packet_is_lost_across_agent_restarts_and_crashes() {
    let mut lab = pair("restart");
    let before = link_ids(&lab.hosts[0]);
    let programs = programs(&lab.hosts[0]);
    // A netkit pair has one more program.
    let netkit = programs.iter().filter(|(.., hook)| hook.starts_with("netkit")).count();
    assert_eq!(programs.len(), 5 + netkit);
    let links = netkit + programs.iter().filter(|(.., hook)| hook.starts_with("tcx")).count();
    assert_eq!(before.len(), links);
    for crash in [false, true] {
        let what = if crash { "kill -9" } else { "SIGTERM" };
        let flows = start_flows(&lab);
        let host = &mut lab.hosts[0];
        let ended = if crash { host.kill_agent() } else { host.stop_agent() };
        ended.expect("exited");
        host.start_agent().expect("started");
        assert_eq!(endpoint(host, "a")["state"], "ready", "{what}");
        assert_eq!(link_ids(host), before, "{what}: the links are adopted");
        assert_eq!(self::programs(host), programs, "{what}: the programs are adopted");
        assert_none_lost(flows, what);
        assert_no_repairs(host);
    }
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

#[test]
fn sigterm_stops_the_agent_cleanly_and_removes_the_socket() {
    let mut lab = pair("sigterm");
    let socket = lab.hosts[0].socket();
    assert!(socket.exists());
    let pid = lab.hosts[0].agent_pid().expect("it runs");
    let limits = fs::read_to_string(format!("/proc/{pid}/limits")).expect("limits");
    let cores =
        limits.lines().find(|line| line.starts_with("Max core file size")).expect("the core size limit");
    assert_eq!(cores.split_whitespace().nth(4), Some("0"), "a core dump would have keys in it: {cores}");
    lab.hosts[0].stop_agent().expect("stopped");
    assert!(!socket.exists());
    assert!(lab.hosts[0].log().contains("stopped"), "the agent exited gracefully");
    let output = output_within(lab.hosts[0].overlay().arg("status"), Duration::from_secs(5)).expect("ran");
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn uninstall_leaves_nothing_and_may_be_repeated() {
    let mut lab = pair("uninst");
    let uninstall =
        |host: &Host| output_within(host.overlay().arg("uninstall"), Duration::from_secs(10)).expect("ran");
    let refused = uninstall(&lab.hosts[0]);
    assert_eq!(refused.status.code(), Some(1), "an agent is running");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("stop it first"));
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    lab.hosts[0].stop_agent().expect("stopped");
    for time in ["first", "second"] {
        let output = uninstall(&lab.hosts[0]);
        assert!(output.status.success(), "{time}: {}", String::from_utf8_lossy(&output.stderr));
        let host = &lab.hosts[0];
        assert!(!host.pin_dir.exists(), "{time}: pins");
        assert!(!host.state_dir().exists() && !host.dir.join("run").exists(), "{time}: files");
        let devices: Vec<String> = links(&host.netns).into_keys().collect();
        assert_eq!(devices, ["eth0", "lo"], "{time}");
        assert!(!links(&container(&lab, "a").netns).contains_key("eth0"), "{time}: the container's end");
        let neighbours: Value =
            serde_json::from_str(&host.netns.ip("-j neigh show").expect("listed")).expect("JSON");
        // The JSON key has no value, so test for its presence.
        let managed =
            neighbours.as_array().expect("a list").iter().filter(|entry| entry.get("managed").is_some());
        assert_eq!(managed.count(), 0, "{time}: {neighbours}");
    }
    lab.hosts[0].start_agent().expect("started again");
    lab.bind(container(&lab, "a")).expect("bound again");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}
