//! The packet format on the underlay, as decoded by tshark.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::UdpSocket,
};

use overlay_lab::{Capture, Lab};
use overlay_tests::support::{BLUE_VNI, CONTAINER_TRAFFIC, container, pair};

use crate::{anchor::offloads, traffic};

/// The minimum number of captured packets.
const PACKETS: usize = 10_000;

const FIELDS: [&str; 15] = [
    "ip.src",
    "ip.dst",
    "ip.ttl",
    "ip.flags.df",
    "ip.id",
    "udp.srcport",
    "udp.dstport",
    "udp.checksum",
    "vxlan.vni",
    "vxlan.flags",
    "_ws.malformed",
    "ip.checksum.status",
    "tcp.checksum.status",
    "tcp.srcport",
    "ipv6.src",
];

/// The first value of a field, which belongs to the outer header.
fn outer(row: &[String], field: &str) -> String {
    let index = FIELDS.iter().position(|name| *name == field).expect("a field");
    row[index].split(',').next().unwrap_or_default().to_owned()
}

/// The distinct values of an outer header field over all packets.
fn values(rows: &[Vec<String>], field: &str) -> BTreeSet<String> {
    rows.iter().map(|row| outer(row, field)).collect()
}

fn set(values: &[&str]) -> BTreeSet<String> {
    values.iter().map(|value| (*value).to_owned()).collect()
}

/// Captures mixed traffic between `a` and `b` on the wire of the first host.
fn captured(lab: &Lab) -> Capture {
    let (a, b) = (container(lab, "a"), container(lab, "b"));
    for container in [a, b] {
        // A veth leaves checksums and segmentation unfinished, unlike a real NIC. With the offloads off, the
        // container's kernel does both.
        container
            .netns
            .run(&["ethtool", "-K", "eth0", "tx", "off", "tso", "off", "gso", "off"])
            .expect("ethtool");
    }
    // Without offloads, libpcap sizes its ring slots by the MTU, so the ring holds all packets even if tcpdump lags.
    offloads(&lab.underlay.netns, "h1", "tso off gso off gro off");
    let capture = Capture::start(&lab.underlay.netns, "h1", CONTAINER_TRAFFIC).expect("a capture");
    traffic::mixed(a, b);
    a.netns.await_marker().expect("a marker");
    capture
}

#[test]
fn ten_thousand_packets_are_valid_vxlan() {
    let lab = pair("wire");
    let mut capture = captured(&lab);
    let rows = capture.fields("udp.port == 4789", &FIELDS).expect("tshark");
    assert!(rows.len() >= PACKETS, "{} packets", rows.len());
    let other: Vec<_> = rows.iter().filter(|row| outer(row, "vxlan.vni") != BLUE_VNI.to_string()).collect();
    assert!(other.is_empty(), "of {FIELDS:?}, without the VNI {BLUE_VNI}: {other:?}");
    assert_eq!(values(&rows, "vxlan.flags"), set(&["0x0800"]));
    assert_eq!(values(&rows, "udp.dstport"), set(&["4789"]));
    assert_eq!(values(&rows, "ip.ttl"), set(&["64"]));
    assert_eq!(values(&rows, "ip.id"), set(&["0x0000"]));
    assert_eq!(values(&rows, "udp.checksum"), set(&["0x0000"]));
    assert_eq!(values(&rows, "ip.src"), set(&["10.88.0.1", "10.88.0.2"]));
    assert_eq!(values(&rows, "ip.dst"), set(&["10.88.0.1", "10.88.0.2"]));
    assert_eq!(values(&rows, "_ws.malformed"), set(&[""]));
    let fragmentable = rows.iter().filter(|row| !matches!(outer(row, "ip.flags.df").as_str(), "1" | "True"));
    assert_eq!(fragmentable.count(), 0, "without DF");
    ports_are_spread(&rows);
    // Status 0 is bad and 1 is good. The filters match the inner headers too.
    for bad in [
        "ip.checksum.status == 0",
        // The kernel writes a checksum of 0 as the equivalent 0xffff (CSUM_MANGLED_0), which tshark reports as bad.
        "tcp.checksum.status == 0 && tcp.checksum != 0xffff",
        "udp.checksum.status == 0",
        "icmp.checksum.status == 0",
        "icmpv6.checksum.status == 0",
        "_ws.malformed",
    ] {
        let found = capture.fields(bad, &["frame.number", "frame.len", "_ws.col.Info"]).expect("tshark");
        assert_eq!(found, Vec::<Vec<String>>::new(), "{bad}");
    }
    assert_all_protocols_captured(&mut capture);
}

#[test]
fn registered_source_port_does_not_confuse_the_decoder() {
    /// The TZSP port. The payload starts like a TZSP packet: version 1, type 0.
    const OWNED: u16 = 37_008;
    let lab = pair("owned");
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    let mut capture = Capture::start(&lab.underlay.netns, "h1", CONTAINER_TRAFFIC).expect("a capture");
    let (from, to) = (a.ip(false).expect("IPv4"), b.ip(false).expect("IPv4"));
    let send = || UdpSocket::bind((from, OWNED))?.send_to(&[1, 0, 0, 1, 0xff, 0xff, 3, 9], (to, 6100));
    a.netns.enter(send).expect("the namespace").expect("sent");
    a.netns.await_marker().expect("a marker");
    let rows = capture.fields(&format!("udp.srcport == {OWNED} && !icmp"), &["udp.dstport", "_ws.malformed"]);
    assert_eq!(rows.expect("tshark"), [["4789,6100", ""]]);
}

fn ports_are_spread(rows: &[Vec<String>]) {
    let mut packets: BTreeMap<u16, usize> = BTreeMap::new();
    let mut flows = BTreeSet::new();
    for row in rows.iter().filter(|row| outer(row, "ip.src") == "10.88.0.1") {
        *packets.entry(outer(row, "udp.srcport").parse().expect("a port")).or_default() += 1;
        flows.insert(inner_flow(row));
    }
    let outside: Vec<_> = packets.keys().filter(|port| **port < 49_152).collect();
    assert!(outside.is_empty(), "source ports outside 49152-65535: {outside:?}");
    // The pings add one flow per IP version. A capture on a busy machine may miss some flows.
    assert!(flows.len() >= traffic::FLOWS * 4 / 5, "{} flows of {} captured", flows.len(), traffic::FLOWS);
    // With about 500 flows over 16384 ports, about 7 collide by chance.
    let spread = packets.len() * 20 >= flows.len() * 19;
    assert!(spread, "{} source ports for {} flows", packets.len(), flows.len());
    let quarters: BTreeSet<u16> = packets.keys().map(|port| (port - 49_152) / 4096).collect();
    assert_eq!(quarters.len(), 4, "the ports lie in {quarters:?} of four quarters");
}

/// Identifies the inner flow of a packet from the first container by its IP version and source port.
fn inner_flow(row: &[String]) -> (bool, String, String) {
    let field = |name: &str| {
        let index = FIELDS.iter().position(|known| *known == name).expect("a field");
        row[index].clone()
    };
    let inner_udp = field("udp.srcport").split(',').nth(1).unwrap_or_default().to_owned();
    (field("ipv6.src").is_empty(), field("tcp.srcport"), inner_udp)
}

fn assert_all_protocols_captured(capture: &mut Capture) {
    for inner in ["tcp && ipv6", "tcp && !ipv6", "udp && ipv6", "icmp", "icmpv6.type == 128"] {
        let count = capture.count(inner).expect("tshark");
        assert!(count > 500, "{count} packets of {inner}");
    }
    // Control for the bad checksum filters: tshark did verify checksums.
    for checked in ["ip.checksum.status == 1", "tcp.checksum.status == 1", "udp.checksum.status == 1"] {
        let count = capture.count(checked).expect("tshark");
        assert!(count > 500, "{count} packets with {checked}");
    }
}
