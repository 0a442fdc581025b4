//! Turning direct routing on and off through the API.

use std::time::Duration;

use overlay_lab::{Capture, Release, direct, run};
use overlay_tests::{
    LabBuilder,
    support::{BLUE, RED, addresses, assert_connected, container, start, wait_healthy},
};

use super::wait_direct;

#[test]
fn a_network_is_routed_directly_unless_that_is_unsafe() {
    let lab = LabBuilder::pair("dirset").gossip().start();
    let overlay = |line: &str| lab.hosts[0].cli(line);
    overlay("network update blue --routing auto").expect("updated");
    wait_direct(&lab);
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    assert_eq!(lab.hosts[1].query(&["network", "show", BLUE]).expect("shown")["routing"], "auto");
    assert!(overlay("node list").expect("listed").lines().any(|line| line.trim_end().ends_with("direct")));

    for (line, reason) in [
        ("create x --routing auto --subnet 10.2.0.0/24 --encrypted", "would bypass the network's encryption"),
        ("create x --routing auto --subnet 10.88.0.128/25", "overlaps 10.88.0.0/24 of the underlay"),
        ("create x --routing auto --subnet 10.0.0.0/15", "overlaps 10.1.0.0/24 of network \"blue\""),
        ("create x --routing direct --subnet 10.2.0.0/24", "auto"),
        ("update red --routing auto", "of network \"blue\", which is routed directly too"),
        ("update blue --encrypted", "would bypass the network's encryption"),
    ] {
        let error = format!("{:#}", overlay(&format!("network {line}")).expect_err(line));
        assert!(error.contains(reason), "{line}: {error}");
    }
    assert_eq!(lab.hosts[0].query(&["network", "show", RED]).expect("shown")["routing"], "vxlan");
    overlay("network create x --routing auto --subnet 10.2.0.0/24").expect("control");

    overlay("network update blue --routing vxlan").expect("updated");
    direct::wait_mode(&lab.hosts[1], "h1", "vxlan", "no endpoints").expect("turned off");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

#[test]
fn a_node_of_an_earlier_release_gets_vxlan() {
    let Some(previous) = Release::E297773.binary("direct::settings::a_node_of_an_earlier_release_gets_vxlan")
    else {
        return;
    };
    let mut lab = LabBuilder::new("dirold", 3).gossip().build();
    lab.hosts[2].overlay = previous;
    for (host, name) in ["a", "b", "c"].into_iter().enumerate() {
        lab.declare_container(host, BLUE, name, &addresses(host as u8 + 1)).expect("declared");
    }
    start(&mut lab);
    let mut capture = Capture::inbound(&lab.hosts[2].netns, "eth0", "net 10.1.0.0/24").expect("a capture");
    run(lab.hosts[0].overlay().args(["network", "update", BLUE, "--routing", "auto"])).expect("updated");
    wait_direct(&lab);
    direct::wait_mode(&lab.hosts[0], "h3", "vxlan", "does not accept").expect("refused");
    for (one, other) in [("a", "b"), ("a", "c"), ("b", "c")] {
        assert_connected(container(&lab, one), container(&lab, other));
    }
    assert_eq!(capture.fields("", &["ip.src"]).expect("tshark").len(), 0, "neither probes nor packets");
    wait_healthy(&lab, Duration::from_secs(5));
}
