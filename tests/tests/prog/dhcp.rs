//! Only an endpoint that is allowed to run a DHCP server can send server messages.

use std::net::Ipv4Addr;

use etherparse::IpNumber;
use overlay_common::{DropReason, MacAddr, map::Port};
use overlay_tests::{
    fixture::{OWN, REMOTE, port},
    frames::{eth, extension, fragment_offset, udp, v4, v4_with, v6},
    harness::Kernel,
};

fn udp4_frame(src: u16, dst: u16) -> Vec<u8> {
    let packet = v4(OWN.v4, REMOTE.v4, IpNumber::UDP, &udp(src, dst, &[2; 240]));
    eth(REMOTE.mac, OWN.mac, 0x0800, &packet)
}

fn udp6_frame(src: u16, dst: u16) -> Vec<u8> {
    let packet = v6(OWN.v6, REMOTE.v6, IpNumber::UDP, &udp(src, dst, &[2; 60]));
    eth(REMOTE.mac, OWN.mac, 0x86dd, &packet)
}

#[test]
fn a_servers_message_is_dropped_and_a_clients_is_not() {
    let kernel = Kernel::fixture();
    kernel.refuses(&udp4_frame(67, 68), DropReason::RogueDhcp);
    kernel.sends(&udp4_frame(68, 67));
    kernel.refuses(&udp6_frame(547, 546), DropReason::RogueDhcp);
    kernel.sends(&udp6_frame(546, 547));
}

#[test]
fn each_family_has_its_own_ports() {
    let kernel = Kernel::fixture();
    kernel.sends(&udp4_frame(547, 1000));
    kernel.sends(&udp4_frame(1000, 546));
    kernel.sends(&udp6_frame(67, 1000));
    kernel.sends(&udp6_frame(1000, 68));
}

#[test]
fn a_server_cannot_hide_behind_another_source_port() {
    let kernel = Kernel::fixture();
    // Clients accept whatever arrives on their port; few check the source port.
    kernel.refuses(&udp4_frame(1067, 68), DropReason::RogueDhcp);
    kernel.sends(&udp4_frame(1067, 69));
    kernel.refuses(&udp6_frame(1547, 546), DropReason::RogueDhcp);
    kernel.sends(&udp6_frame(1547, 545));
}

#[test]
fn a_server_cannot_hide_behind_an_extension_header() {
    let kernel = Kernel::fixture();
    let frame = |src| {
        let payload = [extension(IpNumber::UDP, 1), udp(src, 1000, b"x")].concat();
        eth(REMOTE.mac, OWN.mac, 0x86dd, &v6(OWN.v6, REMOTE.v6, IpNumber::IPV6_DESTINATION_OPTIONS, &payload))
    };
    kernel.refuses(&frame(547), DropReason::RogueDhcp);
    kernel.sends(&frame(546));
}

#[test]
fn a_server_cannot_hide_in_a_first_fragment() {
    let kernel = Kernel::fixture();
    let frame = |src| {
        let packet = v4_with(OWN.v4, REMOTE.v4, IpNumber::UDP, &udp(src, 68, &[2; 24]), |ip| {
            (ip.more_fragments, ip.dont_fragment) = (true, false);
            ip.fragment_offset = fragment_offset(0);
        });
        eth(REMOTE.mac, OWN.mac, 0x0800, &packet)
    };
    kernel.refuses(&frame(67), DropReason::RogueDhcp);
    let frame = |src, dst| {
        let header = [IpNumber::UDP.0, 0, 0, 1, 0, 0, 0, 1];
        let payload = [&header[..], &udp(src, dst, &[2; 24])].concat();
        eth(
            REMOTE.mac,
            OWN.mac,
            0x86dd,
            &v6(OWN.v6, REMOTE.v6, IpNumber::IPV6_FRAGMENTATION_HEADER, &payload),
        )
    };
    kernel.refuses(&frame(547, 546), DropReason::RogueDhcp);
    kernel.sends(&frame(546, 547));
}

#[test]
fn allowed_dhcp_server_is_forwarded() {
    let mut kernel = Kernel::fixture();
    kernel.set_port(&port(&[], Port::ALLOW_RA));
    kernel.refuses(&udp4_frame(67, 68), DropReason::RogueDhcp);
    kernel.set_port(&port(&[], Port::ALLOW_DHCP_SERVER));
    kernel.sends(&udp4_frame(67, 68));
    kernel.sends(&udp6_frame(547, 546));
}

#[test]
fn only_a_clients_broadcast_may_have_the_unspecified_source() {
    let kernel = Kernel::fixture();
    let frame = |to, protocol, src, dst| {
        let packet = v4(Ipv4Addr::UNSPECIFIED, to, protocol, &udp(src, dst, &[1; 240]));
        eth(MacAddr::BROADCAST, OWN.mac, 0x0800, &packet)
    };
    // It passes the source check, and the fixture's network has no broadcast.
    kernel.refuses(&frame(Ipv4Addr::BROADCAST, IpNumber::UDP, 68, 67), DropReason::Bum);
    for spoofed in [
        frame(REMOTE.v4, IpNumber::UDP, 68, 67),
        frame(Ipv4Addr::BROADCAST, IpNumber::SCTP, 68, 67),
        frame(Ipv4Addr::BROADCAST, IpNumber::UDP, 68, 53),
        frame(Ipv4Addr::BROADCAST, IpNumber::UDP, 67, 67),
        frame(Ipv4Addr::BROADCAST, IpNumber::UDP, 67, 68),
    ] {
        kernel.refuses(&spoofed, DropReason::SpoofedIp);
    }
}
