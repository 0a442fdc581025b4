//! Spoofed ARP and neighbour discovery from the peer is dropped and counted. The same packets with its own addresses
//! arrive.

use overlay_common::MacAddr;
use overlay_lab::{Capture, figure, fixture::endpoint_addrs};
use overlay_tests::{
    fixture::EndpointAddrs,
    frames::{Arp, Nd, solicited},
    support::{BLUE, Drops, mac, v4, v6},
};

use crate::peer::{DEVICE, NUMBER, Peer};

/// A neighbour solicitation for `a` from these addresses, with `option` as its source link-layer address.
fn solicitation(from_mac: [u8; 6], from: u8, option: [u8; 6]) -> Vec<u8> {
    let src = (MacAddr::new(from_mac), v6(from));
    Nd::new(135, src, solicited(v6(1)), v6(1), Some(MacAddr::new(option))).frame()
}

#[test]
fn spoofed_arp_and_nd_from_the_peer_are_dropped_and_counted() {
    let peer = Peer::new("pclaim");
    let own = peer.mac;
    let claiming = |mac, number| EndpointAddrs { mac: MacAddr::new(mac), ..endpoint_addrs(number) };
    let a = endpoint_addrs(1);
    let request = |mac, sender| Arp::request(&claiming(mac, sender), a.v4).frame();
    let reply = |sender| Arp::reply(&claiming(own, sender), &a).frame();
    let advertise =
        |target| Nd { target: v6(target), ..Nd::advertisement(&claiming(own, NUMBER), &a) }.frame();
    let cases = [
        ("an ARP request in the name of b", "spoofed_arp", request(own, 2), request(own, NUMBER)),
        ("an ARP reply in the name of b", "spoofed_arp", reply(2), reply(NUMBER)),
        ("an ARP request from the MAC address of b", "spoofed_mac", request(mac(2), 2), request(own, NUMBER)),
        (
            "a solicitation from the address of b",
            "spoofed_ip",
            solicitation(own, 2, own),
            solicitation(own, NUMBER, own),
        ),
        (
            "a solicitation that names the MAC address of b",
            "spoofed_nd",
            solicitation(own, NUMBER, mac(2)),
            solicitation(own, NUMBER, own),
        ),
        (
            "a solicitation from the MAC address of b",
            "spoofed_mac",
            solicitation(mac(2), 2, mac(2)),
            solicitation(own, NUMBER, own),
        ),
        ("an advertisement of the address of b", "spoofed_nd", advertise(2), advertise(NUMBER)),
    ];
    let mut dropped = 0;
    for (what, reason, spoofed, genuine) in cases {
        let before = Drops::read(&peer.lab.hosts[0]);
        let arrive = |frame: Vec<u8>| {
            let mut capture = Capture::inbound(peer.a(), "eth0", "arp or icmp6").expect("a capture");
            // Match the frame by its bytes, because both ends also send their own requests.
            let packet: Vec<String> = frame[14..].iter().map(|byte| format!("{byte:02x}")).collect();
            peer.netns.inject(DEVICE, &[frame]).expect("sent");
            let shown = format!("frame contains {}", packet.join(":"));
            capture.count(&shown).expect("tshark")
        };
        let arrived = arrive(spoofed);
        let deltas = before.since(&peer.lab.hosts[0]);
        assert_eq!((arrived, deltas.count(reason, BLUE)), (0, 1), "{what}: {deltas:?}");
        dropped += 1;
        assert!(arrive(genuine) >= 1, "control for {what}");
        assert_eq!(before.since(&peer.lab.hosts[0]).count(reason, BLUE), 1, "control for {what}");
    }
    figure("peer spoofing", "spoofed ARP and ND packets dropped", dropped);
    assert!(peer.netns.ping(v4(1).into()) && peer.a().ping(v4(NUMBER).into()));
}
