//! ARP from a container: requests are answered and sender addresses are checked.

use std::net::Ipv4Addr;

use overlay_common::{Counter, DropReason, MacAddr, map::Fdb};
use overlay_tests::{
    fixture::{EXTRA_MAC, EndpointAddrs, LOCAL, NOBODY, OWN, REMOTE, VNI, has},
    frames::{eth, min_test_length, read},
    harness::{Hook, Kernel},
};

use crate::nd::Message;

/// The fields of an ARP packet.
pub(crate) struct Arp {
    oper: u8,
    sender: (MacAddr, Ipv4Addr),
    target: (MacAddr, Ipv4Addr),
}

impl Arp {
    pub(crate) fn request(target: &EndpointAddrs) -> Self {
        Self { oper: 1, sender: (OWN.mac, OWN.v4), target: (MacAddr::ZERO, target.v4) }
    }

    /// A frame in which `OWN` tells an endpoint that it has an address.
    pub(crate) fn reply(ip: Ipv4Addr, to: &EndpointAddrs) -> Vec<u8> {
        let reply = Self { oper: 2, sender: (OWN.mac, ip), target: (to.mac, to.v4) };
        eth(to.mac, OWN.mac, 0x0806, &reply.packet())
    }

    fn packet(&self) -> Vec<u8> {
        let mut packet = vec![0, 1, 8, 0, 6, 4, 0, self.oper];
        for (mac, ip) in [self.sender, self.target] {
            packet.extend(mac.octets());
            packet.extend(ip.octets());
        }
        packet
    }

    /// The packet in a broadcast frame.
    pub(crate) fn broadcast(&self) -> Vec<u8> {
        eth(MacAddr::BROADCAST, OWN.mac, 0x0806, &self.packet())
    }
}

/// Asserts that a request is answered with the target's MAC address, byte by byte.
#[track_caller]
fn assert_reply(kernel: &Kernel, request: &Arp, target: &EndpointAddrs) {
    let reply = Arp { oper: 2, sender: (target.mac, target.v4), target: request.sender };
    let expected = eth(request.sender.0, target.mac, 0x0806, &reply.packet());
    let frame = eth(MacAddr::BROADCAST, request.sender.0, 0x0806, &request.packet());
    assert_eq!(kernel.redirects(Hook::FromContainer, &frame, Counter::ArpAnswered), expected);
}

#[test]
fn a_request_is_answered_from_the_table() {
    let kernel = Kernel::fixture();
    assert_reply(&kernel, &Arp::request(&REMOTE), &REMOTE);
    assert_reply(&kernel, &Arp::request(&LOCAL), &LOCAL);
}

#[test]
fn unicast_arp_request_is_answered() {
    let kernel = Kernel::fixture();
    let frame = eth(REMOTE.mac, OWN.mac, 0x0806, &Arp::request(&REMOTE).packet());
    let reply = kernel.redirects(Hook::FromContainer, &frame, Counter::ArpAnswered);
    assert_eq!(reply[..12], [OWN.mac.octets(), REMOTE.mac.octets()].concat());
}

#[test]
fn unicast_request_for_an_unknown_address_is_forwarded() {
    let kernel = Kernel::fixture();
    let solicitation = Message { to: (REMOTE.mac, NOBODY.v6), ..Message::solicitation(NOBODY.v6) };
    for frame in [eth(REMOTE.mac, OWN.mac, 0x0806, &Arp::request(&NOBODY).packet()), solicitation.frame()] {
        assert_eq!(read(&kernel.sends(&frame)).inner, frame);
    }
}

#[test]
fn arp_request_padding_is_preserved() {
    let kernel = Kernel::fixture();
    let mut frame = Arp::request(&REMOTE).broadcast();
    frame.extend([0; 18]);
    let reply = kernel.redirects(Hook::FromContainer, &frame, Counter::ArpAnswered);
    assert_eq!((reply.len(), &reply[42..]), (60, &[0; 18][..]));
}

#[test]
fn an_address_that_no_endpoint_has_is_unknown() {
    let kernel = Kernel::fixture();
    kernel.refuses(&Arp::request(&NOBODY).broadcast(), DropReason::UnknownNeigh);
    assert_reply(&kernel, &Arp::request(&REMOTE), &REMOTE);
}

#[test]
fn derived_mac_resolves_only_if_the_endpoint_has_the_ip() {
    let mut kernel = Kernel::fixture();
    let frame = Arp::request(&NOBODY).broadcast();
    // An endpoint with a custom MAC address that looks as if it were derived from another endpoint's IP address.
    kernel.set_fdb(VNI, NOBODY.mac, has(Fdb::HAS_LINK_LOCAL, Fdb::remote(0, 0)));
    kernel.refuses(&frame, DropReason::UnknownNeigh);
    kernel.set_neigh(NOBODY.v4, LOCAL.mac);
    assert_reply(&kernel, &Arp::request(&NOBODY), &EndpointAddrs { mac: LOCAL.mac, ..NOBODY });
    kernel.set_fdb(VNI, NOBODY.mac, has(Fdb::HAS_IPV4, Fdb::remote(0, 0)));
    assert_reply(&kernel, &Arp::request(&NOBODY), &NOBODY);
}

#[test]
fn arp_probe_for_an_address_in_use_is_answered() {
    let kernel = Kernel::fixture();
    let probe = Arp { sender: (OWN.mac, Ipv4Addr::UNSPECIFIED), ..Arp::request(&REMOTE) };
    assert_reply(&kernel, &probe, &REMOTE);
}

#[test]
fn a_probe_or_announcement_of_its_own_address_needs_no_reply() {
    let kernel = Kernel::fixture();
    let probe = Arp { sender: (OWN.mac, Ipv4Addr::UNSPECIFIED), ..Arp::request(&OWN) };
    kernel.refuses(&probe.broadcast(), DropReason::OwnNeigh);
    kernel.refuses(&Arp::request(&OWN).broadcast(), DropReason::OwnNeigh);
    assert_reply(&kernel, &Arp::request(&REMOTE), &REMOTE);
}

#[test]
fn arp_with_a_foreign_sender_is_dropped_as_spoofed() {
    let kernel = Kernel::fixture();
    for sender in [(OWN.mac, REMOTE.v4), (OWN.mac, NOBODY.v4), (REMOTE.mac, OWN.v4), (EXTRA_MAC, OWN.v4)] {
        for oper in [1, 2] {
            let spoofed = Arp { oper, sender, ..Arp::request(&LOCAL) };
            kernel.refuses(&spoofed.broadcast(), DropReason::SpoofedArp);
            let unicast = eth(LOCAL.mac, OWN.mac, 0x0806, &spoofed.packet());
            kernel.refuses(&unicast, DropReason::SpoofedArp);
        }
    }
    assert_reply(&kernel, &Arp::request(&LOCAL), &LOCAL);
}

#[test]
fn arp_from_an_additional_address_is_answered() {
    let kernel = Kernel::fixture();
    let added = Ipv4Addr::new(192, 168, 7, 7);
    assert_reply(&kernel, &Arp { sender: (OWN.mac, added), ..Arp::request(&REMOTE) }, &REMOTE);
    assert_reply(&kernel, &Arp { sender: (EXTRA_MAC, added), ..Arp::request(&REMOTE) }, &REMOTE);
    let other = Arp { sender: (OWN.mac, Ipv4Addr::new(192, 168, 8, 7)), ..Arp::request(&REMOTE) };
    kernel.refuses(&other.broadcast(), DropReason::SpoofedArp);
}

#[test]
fn unicast_arp_reply_is_forwarded() {
    let kernel = Kernel::fixture();
    let reply = Arp { oper: 2, sender: (OWN.mac, OWN.v4), target: (REMOTE.mac, REMOTE.v4) };
    let frame = eth(REMOTE.mac, OWN.mac, 0x0806, &reply.packet());
    assert_eq!(read(&kernel.sends(&frame)).inner, frame);
    kernel.refuses(&reply.broadcast(), DropReason::Bum);
}

#[test]
fn what_is_not_ipv4_over_ethernet_is_malformed() {
    let kernel = Kernel::fixture();
    let good = Arp::request(&REMOTE).broadcast();
    assert_reply(&kernel, &Arp::request(&REMOTE), &REMOTE);
    // Hardware type, protocol type, both address lengths, operation.
    for (offset, value) in
        [(1, 6), (0, 1), (2, 0x86), (3, 0xdd), (4, 8), (5, 16), (7, 3), (7, 0), (7, 8), (6, 1)]
    {
        let mut bad = good.clone();
        bad[14 + offset] = value;
        kernel.refuses(&bad, DropReason::Malformed);
    }
}

#[test]
fn truncated_arp_packet_is_malformed() {
    let kernel = Kernel::fixture();
    let good = Arp::request(&REMOTE).broadcast();
    for len in min_test_length(&good)..good.len() {
        kernel.refuses(&good[..len], DropReason::Malformed);
    }
}
