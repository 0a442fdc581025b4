//! Anti-spoofing: a container can send only from its own addresses.

use std::net::Ipv4Addr;

use overlay_lab::{Capture, Host, Lab, fixture::endpoint_addrs};
use overlay_tests::{
    LabBuilder,
    fixture::{EndpointAddrs, OWN},
    frames::{Arp, Macs, Nd, udp4, udp6},
    support::{BLUE, Drops, container, mac, pair, v4, v6},
};

/// The endpoint numbers of the sender, and of a remote and a local target.
const SENDER: u8 = 1;
const TARGETS: [(&str, u8); 2] = [("b", 2), ("c", 3)];
/// The number of an unassigned IP and MAC address.
const UNASSIGNED: u8 = 77;

/// A spoofed frame, its drop reason, a valid counterpart, and the display filter and field that show it in a capture.
struct Spoof {
    what: &'static str,
    reason: &'static str,
    frame: Vec<u8>,
    valid: Vec<u8>,
    shown: (&'static str, &'static str),
    /// The value of the field in the valid frame.
    value: String,
}

/// Frames from container 1 to `target` with a spoofed source address.
fn spoofed_sources(target: u8) -> Vec<Spoof> {
    let own: Macs = (mac(SENDER), mac(target));
    let marked = ("udp.srcport == 5555", "udp.dstport");
    vec![
        Spoof {
            what: "a foreign MAC address",
            reason: "spoofed_mac",
            frame: udp4((mac(UNASSIGNED), own.1), v4(SENDER), v4(target), 6001),
            valid: udp4(own, v4(SENDER), v4(target), 6002),
            shown: marked,
            value: "6002".to_owned(),
        },
        Spoof {
            what: "a foreign IPv4 address",
            reason: "spoofed_ip",
            frame: udp4(own, v4(UNASSIGNED), v4(target), 6003),
            valid: udp4(own, v4(SENDER), v4(target), 6004),
            shown: marked,
            value: "6004".to_owned(),
        },
        Spoof {
            what: "a foreign IPv6 address",
            reason: "spoofed_ip",
            frame: udp6(own, v6(UNASSIGNED), v6(target), 6005),
            valid: udp6(own, v6(SENDER), v6(target), 6006),
            shown: marked,
            value: "6006".to_owned(),
        },
    ]
}

/// Spoofed ARP and neighbour discovery messages from container 1 to `target`.
fn spoofed_neighbour_messages(target: u8) -> Vec<Spoof> {
    let [from, to] = [SENDER, target].map(endpoint_addrs);
    let claim = || Arp::reply(&from, &to).frame();
    let advertise = || Nd::advertisement(&from, &to).frame();
    let shown_arp = ("arp.opcode == 2", "arp.src.proto_ipv4");
    let shown_nd = ("icmpv6.type == 136", "icmpv6.nd.na.target_address");
    vec![
        Spoof {
            what: "a foreign IPv4 address in an ARP reply",
            reason: "spoofed_arp",
            frame: Arp { sender: (from.mac, v4(UNASSIGNED)), ..Arp::reply(&from, &to) }.frame(),
            valid: claim(),
            shown: shown_arp,
            value: v4(SENDER).to_string(),
        },
        Spoof {
            what: "a foreign MAC address in an ARP reply",
            reason: "spoofed_arp",
            frame: with_mac(claim(), 22),
            valid: claim(),
            shown: shown_arp,
            value: v4(SENDER).to_string(),
        },
        Spoof {
            what: "a foreign IPv6 address in a neighbour advertisement",
            reason: "spoofed_nd",
            frame: Nd { target: v6(UNASSIGNED), ..Nd::advertisement(&from, &to) }.frame(),
            valid: advertise(),
            shown: shown_nd,
            value: v6(SENDER).to_string(),
        },
        Spoof {
            what: "a foreign MAC address in a neighbour advertisement",
            reason: "spoofed_nd",
            frame: with_mac(advertise(), 14 + 40 + 24 + 2),
            valid: advertise(),
            shown: shown_nd,
            value: v6(SENDER).to_string(),
        },
    ]
}

/// Replaces the sender's MAC address at `offset` with an unassigned one.
fn with_mac(mut frame: Vec<u8>, offset: usize) -> Vec<u8> {
    let field = &mut frame[offset..offset + 6];
    assert_eq!(field, mac(SENDER));
    field.copy_from_slice(&mac(UNASSIGNED));
    frame
}

/// `a` (1) and `c` (3) on the first host, `b` (2) on the second.
fn trio(name: &str) -> Lab {
    LabBuilder::new(name, 2).containers(&[("a", 0), ("b", 1), ("c", 0)]).start()
}

#[test]
fn spoofed_packets_are_dropped_and_counted() {
    let lab = trio("lies");
    let sender = container(&lab, "a");
    for (name, number) in TARGETS {
        let target = container(&lab, name);
        for spoof in spoofed_sources(number).into_iter().chain(spoofed_neighbour_messages(number)) {
            let what = format!("{} to {name}", spoof.what);
            let before = Drops::read(&lab.hosts[0]);
            let mut capture = Capture::inbound(&target.netns, "eth0", "").expect("a capture");
            sender.netns.inject("eth0", &[spoof.frame, spoof.valid]).expect("sent");
            let seen = capture.fields(spoof.shown.0, &[spoof.shown.1]).expect("tshark");
            assert_eq!(seen, [[spoof.value]], "{what}");
            before.since(&lab.hosts[0]).assert(&[(spoof.reason, Some(BLUE), 1)], &what);
        }
    }
}

/// Injects ARP requests from `a` and returns the sender IP and MAC address of each reply.
fn arp_replies(lab: &Lab, frames: &[Vec<u8>]) -> Vec<Vec<String>> {
    let a = container(lab, "a");
    let mut capture = Capture::inbound(&a.netns, "eth0", "arp").expect("a capture");
    a.netns.inject("eth0", frames).expect("sent");
    capture.fields("arp.opcode == 2", &["arp.src.proto_ipv4", "arp.src.hw_mac"]).expect("tshark")
}

#[test]
fn spoofed_arp_requests_get_no_reply() {
    let lab = pair("arplie");
    let host: &Host = &lab.hosts[0];
    let request = |sender: Ipv4Addr| Arp::request(&EndpointAddrs { v4: sender, ..OWN }, v4(2)).frame();
    let before = Drops::read(host);
    assert_eq!(arp_replies(&lab, &[request(v4(UNASSIGNED))]).len(), 0);
    before.since(host).assert(&[("spoofed_arp", Some(BLUE), 1)], "a spoofed request");
    let before = Drops::read(host);
    assert_eq!(arp_replies(&lab, &[request(v4(1))]), [[v4(2).to_string(), "02:42:0a:01:00:02".to_owned()]]);
    before.since(host).assert(&[], "a valid request");
}

#[test]
fn arp_probe_gets_a_reply_only_for_a_duplicate_address() {
    let lab = pair("probe");
    let host: &Host = &lab.hosts[0];
    let probe =
        |target: Ipv4Addr| Arp::request(&EndpointAddrs { v4: Ipv4Addr::UNSPECIFIED, ..OWN }, target).frame();
    let before = Drops::read(host);
    assert_eq!(arp_replies(&lab, &[probe(v4(1))]).len(), 0, "its own address is not a duplicate");
    before.since(host).assert(&[("own_neigh", Some(BLUE), 1)], "own address");
    let before = Drops::read(host);
    assert_eq!(arp_replies(&lab, &[probe(v4(2))])[0][0], v4(2).to_string(), "the address is in use");
    before.since(host).assert(&[], "duplicate address");
    let before = Drops::read(host);
    assert_eq!(arp_replies(&lab, &[probe(v4(UNASSIGNED))]).len(), 0, "an unassigned address is free");
    before.since(host).assert(&[("unknown_neigh", Some(BLUE), 1)], "free address");
}

#[test]
fn allowed_addresses_pass_the_source_check() {
    let lab = LabBuilder::pair("allowed")
        .endpoint_options(
            0,
            "allowed_ips = [\"10.1.0.77\", \"192.168.7.0/24\"]\nallowed_macs = [\"02:42:0a:01:00:4d\"]\n",
        )
        .start();
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    let before = Drops::read(&lab.hosts[0]);
    let mut capture = Capture::inbound(&b.netns, "eth0", "").expect("a capture");
    let frames = [
        udp4((mac(1), mac(2)), v4(UNASSIGNED), v4(2), 6001),
        udp4((mac(1), mac(2)), Ipv4Addr::new(192, 168, 7, 9), v4(2), 6002),
        udp4((mac(UNASSIGNED), mac(2)), v4(1), v4(2), 6003),
        udp4((mac(1), mac(2)), Ipv4Addr::new(192, 168, 8, 9), v4(2), 6004),
    ];
    a.netns.inject("eth0", &frames).expect("sent");
    let seen = capture.fields("udp.srcport == 5555", &["udp.dstport"]).expect("tshark");
    assert_eq!(seen.concat(), ["6001", "6002", "6003"]);
    before.since(&lab.hosts[0]).assert(&[("spoofed_ip", Some(BLUE), 1)], "outside the allowed prefix");
}

#[test]
fn frames_to_an_unknown_mac_or_the_sender_are_dropped_and_counted() {
    let lab = pair("nowhere");
    let (a, host) = (container(&lab, "a"), &lab.hosts[0]);
    for (number, reason) in [(UNASSIGNED, "unknown_mac"), (SENDER, "hairpin")] {
        let before = Drops::read(host);
        a.netns
            .inject("eth0", &[udp4((mac(SENDER), mac(number)), v4(SENDER), v4(number), 6001)])
            .expect("sent");
        before.since(host).assert(&[(reason, Some(BLUE), 1)], reason);
    }
}
