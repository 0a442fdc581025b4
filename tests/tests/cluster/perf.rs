//! `overlay perf`, and the routing modes that gossip sets.

use std::time::Instant;

use overlay_lab::{figure, traffic, translation::wait_switched, wait_for};
use overlay_tests::{fleet::Fleet, support::forwarded};
use serde_json::Value;

use crate::site::{ROUTED, TIMEOUT, assert_refused, fleet, ok, wait_healthy};

/// The test between the hosts, and that through blue.
fn perf(fleet: &Fleet) -> [Value; 2] {
    let report = ok(&fleet.lab.hosts[0], "perf h2 --duration 500ms");
    assert!(report["tests"][1]["bits_per_second"].as_u64() > Some(0), "{report}");
    [0, 1].map(|index| report["tests"][index].clone())
}

fn has(test: &Value, key: &str, text: &str) -> bool {
    test[key].as_str().is_some_and(|value| value.contains(text))
}

#[test]
fn perf_names_the_path_and_what_prevents_a_faster_one() {
    // veth reorders the packets of a sender that changes its CPU, and a translated flow takes the retransmissions for losses.
    traffic::pin(0).expect("pinned");
    let fleet = fleet("perf", ROUTED, &[]);
    let [h1, h2] = [0, 1].map(|host| &fleet.lab.hosts[host]);
    assert_refused(h1, "perf h1", "would send to itself");
    assert_refused(h1, "perf h3", "no node is named \"h3\"");
    assert_refused(h1, "perf h2 --network red", "there is no network \"red\"");
    assert_refused(h1, "perf h2 --duration 1h", "from 100ms to 5s");

    let start = Instant::now();
    let [hosts, blue] = perf(&fleet);
    figure("perf", "both tests of 500 ms", format!("{:.1?}", start.elapsed()));
    assert!(hosts["path"] == "underlay" && hosts["rtt_us"].as_u64() > Some(0), "{hosts}");
    assert!(blue["path"] == "vxlan" && has(&blue, "advice", "update blue --routing fastest"), "{blue}");

    ok(h1, "network update blue --routing translated");
    wait_switched(&fleet.lab.hosts, 1).expect("loaded");
    let [_, blue] = perf(&fleet);
    assert!(blue["path"] == "translated", "{blue}");
    assert_ne!(forwarded(h2, "from_translated"), 0);

    let closed =
        "table bridge cloud { chain forward { type filter hook forward priority 0; tcp dport 4789 drop; }; }";
    fleet.lab.underlay.netns.run(&["nft", closed]).expect("a firewall");
    let [hosts, blue] = perf(&fleet);
    assert!(has(&hosts, "error", "open TCP port 4789"), "{hosts}");
    assert!(blue["path"] == "vxlan" && has(&blue, "advice", "the path drops TCP port 4789"), "{blue}");

    ok(h1, "network update blue --routing fastest");
    let [_, blue] = perf(&fleet);
    assert!(blue["path"] == "direct" && blue["advice"].is_null(), "{blue}");
    assert_ne!(forwarded(h2, "from_direct"), 0);

    wait_for("no endpoint remains", TIMEOUT, || fleet.all().all(|host| fleet.endpoints(host).is_empty()));
    wait_healthy(&fleet);
}

#[test]
fn perf_obeys_policies_and_leaves_nothing_behind_a_killed_agent() {
    let mut fleet = fleet("perfkill", ROUTED, &[]);
    assert_eq!(perf(&fleet)[1]["path"], "vxlan", "the control");

    ok(&fleet.lab.hosts[1], "policy add closed --network blue --for any --allow-from none");
    let mut command = fleet.lab.hosts[0].overlay();
    let denied = command.args(["perf", "h2", "--duration", "100ms"]).output().expect("it runs");
    let printed = String::from_utf8_lossy(&denied.stdout);
    assert!(denied.status.code() == Some(1) && printed.contains("look for a policy"), "{printed}");

    let mut child = command.spawn().expect("started");
    wait_for("both nodes have an endpoint", TIMEOUT, || fleet.endpoints(1).len() == 2);
    fleet.lab.hosts[1].kill_agent().expect("killed");
    assert!(!child.wait().expect("ended").success());
    fleet.lab.hosts[1].start_agent().expect("started");
    wait_for("no endpoint remains", TIMEOUT, || fleet.all().all(|host| fleet.endpoints(host).is_empty()));
    wait_healthy(&fleet);
}
