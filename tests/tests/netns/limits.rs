//! Packets that the network cannot deliver are counted, not lost silently.

use std::net::IpAddr;

use overlay_lab::{Capture, Container, wait_for};
use overlay_tests::{
    LabBuilder,
    frames::{fix_checksum, udp4},
    groups::{assert_received, listen, received, send},
    support::{BLUE, CONTAINER_TRAFFIC, Drops, addresses, assert_connected, container, mac, pair, v4, v6},
};

/// Whether a UDP datagram in an IP packet of `size` bytes arrives.
fn arrives(a: &Container, b: &Container, size: usize) -> bool {
    let mut capture = Capture::inbound(&b.netns, "eth0", "udp").expect("a capture");
    let mut frame = udp4((mac(1), mac(2)), v4(1), v4(2), 6001);
    // Update the IPv4 and UDP lengths, and the IPv4 header checksum.
    let grown = size - (frame.len() - 14);
    frame.resize(frame.len() + grown, 0);
    frame[16..18].copy_from_slice(&(size as u16).to_be_bytes());
    frame[38..40].copy_from_slice(&(size as u16 - 20).to_be_bytes());
    fix_checksum(&mut frame, 14);
    // No UDP checksum, which IPv4 allows.
    frame[40..42].fill(0);
    a.netns.inject("eth0", &[frame]).expect("sent");
    !capture.fields("udp.dstport == 6001", &["frame.number"]).expect("tshark").is_empty()
}

#[test]
fn a_frame_beyond_the_underlays_mtu_is_counted_as_too_big() {
    let lab = pair("toobig");
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    let before = Drops::read(&lab.hosts[0]);
    assert!(arrives(a, b, 1450), "the largest that fits");
    before.since(&lab.hosts[0]).assert(&[], "the largest that fits");
    // Root in a container can change its own end of the veth.
    a.netns.ip("link set eth0 mtu 9000").expect("set");
    assert!(!arrives(a, b, 1451), "one more");
    let moved = before.since(&lab.hosts[0]);
    moved.assert(&[("too_big", Some(BLUE), 1)], "one more");
}

#[test]
fn encrypted_network_never_sends_unencrypted() {
    let mut lab = LabBuilder::new("clear", 2).multicast().build();
    for (name, number, host) in [("a", 1, 0), ("b", 2, 1), ("c", 3, 0)] {
        lab.declare_container(host, "red", name, &addresses(number)).expect("declared");
    }
    lab.start().expect("started");
    let (a, b, c) = (container(&lab, "a"), container(&lab, "b"), container(&lab, "c"));
    // Control: the same network without encryption.
    assert_connected(a, b);
    let groups = [[239, 1, 2, 3], [255; 4]].map(IpAddr::from);
    let at_b = listen(b, groups[0]);
    assert_received(a, groups[0], &at_b);
    let before = Drops::read(&lab.hosts[0]);
    let encrypted = lab.cluster.to_toml().replacen("name = \"red\"", "name = \"red\"\nencrypted = true", 1);
    lab.write_cluster_text(&encrypted).expect("written");
    let problem = || {
        lab.hosts.iter().all(|host| host.status().expect("status")["problems"][0]["code"] == "not_encrypted")
    };
    wait_for("the problem", std::time::Duration::from_secs(2), problem);
    let mut capture =
        Capture::start(&lab.underlay.netns, "h1", &format!("udp port 4789 and {CONTAINER_TRAFFIC}"))
            .expect("a capture");
    for ip in &b.ips {
        assert!(!a.netns.ping(*ip), "{ip}");
    }
    for group in groups {
        send(a, group, b"hello");
    }
    assert_connected(a, c);
    lab.underlay.netns.await_marker().expect("a marker");
    assert_eq!(capture.count("").expect("tshark"), 0, "on the underlay");
    assert!(received(&at_b).is_empty());
    assert!(before.since(&lab.hosts[0]).count("not_encrypted", "red") >= 4);
}

#[test]
fn ipv6_only_endpoint_works() {
    let lab = LabBuilder::new("v6only", 2)
        .container(0, BLUE, "a", &[IpAddr::V6(v6(1))])
        .container(1, BLUE, "b", &addresses(2))
        .container(0, BLUE, "c", &[IpAddr::V6(v6(3))])
        .start();
    let (a, b, c) = (container(&lab, "a"), container(&lab, "b"), container(&lab, "c"));
    for (from, to) in [(a, v6(2)), (b, v6(1)), (a, v6(3)), (c, v6(1))] {
        assert!(from.netns.ping(to.into()), "{} to {to}", from.name);
    }
}
