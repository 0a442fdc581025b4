//! The bridge that gives veths headroom for the outer header must forward nothing.

use std::fs;

use overlay_lab::{Capture, Container, Lab};
use overlay_tests::{
    LabBuilder,
    frames::{BROADCAST, udp4},
    support::{BLUE, addresses, container, detach, host_ifname, links, mac, v4},
};
use serde_json::Value;

const PORT: u16 = 6200;

/// Two containers on one host.
fn neighbours(name: &str) -> Lab {
    LabBuilder::new(name, 2).containers(&[("a", 0)]).container(0, BLUE, "c", &addresses(3)).start()
}

/// How many of `a`'s broadcasts arrive at `c`.
fn broadcasts_received(a: &Container, c: &Container) -> usize {
    let mut capture = Capture::inbound(&c.netns, "eth0", "").expect("a capture");
    let frame = udp4((mac(1), BROADCAST), v4(1), v4(3), PORT);
    a.netns.inject("eth0", &[frame.clone(), frame]).expect("sent");
    capture.count(&format!("udp.port == {PORT}")).expect("tshark")
}

#[test]
fn a_veth_is_an_isolated_port_of_a_bridge_that_is_down() {
    let lab = neighbours("room");
    let links = links(&lab.hosts[0].netns);
    let up = |name: &str| links[name]["flags"].as_array().expect("flags").contains(&Value::from("UP"));
    assert!(!up("overlay-room") && !up("overlay-room-vx"));
    assert_eq!(links["overlay-room-vx"]["master"], "overlay-room");
    for name in ["a", "c"] {
        let veth = host_ifname(&lab.hosts[0], name);
        assert!(up(&veth), "control");
        assert_eq!(links[&veth]["master"], "overlay-room");
        assert_eq!(links[&veth]["linkinfo"]["info_slave_data"]["isolated"], true);
    }
}

#[test]
fn bridge_forwards_nothing_even_when_up_with_programs_detached() {
    let mut lab = neighbours("roomup");
    // Query the agent before it is killed.
    let veths = [host_ifname(&lab.hosts[0], "a"), host_ifname(&lab.hosts[0], "c")];
    lab.hosts[0].kill_agent().expect("killed");
    for pin in fs::read_dir(lab.hosts[0].pin_dir.join("links")).expect("pins") {
        detach(&pin.expect("a pin").path());
    }
    let host = &lab.hosts[0].netns;
    let (a, c) = (container(&lab, "a"), container(&lab, "c"));
    assert_eq!(broadcasts_received(a, c), 0, "the bridge is down");
    // Without STP, ports forward immediately.
    host.ip("link set overlay-room up type bridge stp_state 0").expect("set");
    assert_eq!(broadcasts_received(a, c), 0);
    let set = |what: &str| {
        for veth in &veths {
            let words = ["bridge", "link", "set", "dev", veth].into_iter().chain(what.split(' '));
            host.run(&words.collect::<Vec<_>>()).expect("set");
        }
    };
    set("flood on bcast_flood on mcast_flood on");
    assert_eq!(broadcasts_received(a, c), 0, "the ports are isolated");
    set("isolated off");
    assert_eq!(broadcasts_received(a, c), 2, "control: an ordinary bridge forwards");
}
