//! Router advertisements and DHCP server messages, which a container may send only if its endpoint allows them.

use std::net::Ipv4Addr;

use etherparse::PacketBuilder;
use overlay_common::MacAddr;
use overlay_lab::{Capture, Lab};
use overlay_tests::{
    LabBuilder,
    frames::{Macs, icmpv6_frame, udp4},
    support::{BLUE, Drops, container, mac, v4, v6},
};

const MACS: Macs = ([0x02, 0x42, 10, 1, 0, 1], [0x02, 0x42, 10, 1, 0, 2]);

/// A router advertisement from container 1 to container 2.
fn advertisement() -> Vec<u8> {
    // Hop limit 64, no flags, router lifetime 30 minutes, and two unset timers.
    icmpv6_frame(MACS, MacAddr::new(mac(1)).link_local(), v6(2), (134, [64, 0, 7, 8]), &[0; 8])
}

/// Datagrams from the DHCP server port of container 1, for IPv4 and IPv6.
fn dhcp() -> [Vec<u8>; 2] {
    let mut frames = [Vec::new(), Vec::new()];
    let builder = PacketBuilder::ethernet2(MACS.0, MACS.1).ipv4(v4(1).octets(), v4(2).octets(), 64);
    builder.udp(67, 68).write(&mut frames[0], b"offer").expect("a Vec takes everything");
    let builder = PacketBuilder::ethernet2(MACS.0, MACS.1).ipv6(v6(1).octets(), v6(2).octets(), 64);
    builder.udp(547, 546).write(&mut frames[1], b"offer").expect("a Vec takes everything");
    frames
}

/// `a` with extra endpoint options, and `b` on the other host.
fn lab(name: &str, options: &str) -> Lab {
    LabBuilder::pair(name).endpoint_options(0, options).start()
}

/// How many router advertisements and DHCP messages from `a` reach `b`. A control frame must always arrive.
fn delivered(lab: &Lab) -> [usize; 2] {
    let (a, b) = (container(lab, "a"), container(lab, "b"));
    let mut capture = Capture::inbound(&b.netns, "eth0", "").expect("a capture");
    let control = udp4(MACS, v4(1), Ipv4Addr::new(10, 1, 0, 2), 6999);
    let frames = [&[advertisement()], &dhcp()[..], &[control]].concat();
    a.netns.inject("eth0", &frames).expect("sent");
    let mut count = |filter: &str| capture.count(filter).expect("tshark");
    assert_eq!(count("udp.dstport == 6999"), 1, "control");
    [count("icmpv6.type == 134"), count("udp.srcport == 67 || udp.srcport == 547")]
}

#[test]
fn router_advertisements_and_dhcp_replies_are_dropped_by_default() {
    let lab = lab("norouter", "");
    let before = Drops::read(&lab.hosts[0]);
    assert_eq!(delivered(&lab), [0, 0]);
    let expected = [("rogue_ra", Some(BLUE), 1), ("rogue_dhcp", Some(BLUE), 2)];
    before.since(&lab.hosts[0]).assert(&expected, "each under its reason");
}

#[test]
fn an_endpoint_may_be_a_router_and_a_dhcp_server() {
    let lab = lab("mayroute", "allow_ra = true\nallow_dhcp_server = true\n");
    let before = Drops::read(&lab.hosts[0]);
    assert_eq!(delivered(&lab), [1, 2]);
    before.since(&lab.hosts[0]).assert(&[], "nothing is dropped");
}
