//! Packets to VIPs and their replies.

use std::net::IpAddr;

use etherparse::{Icmpv4Slice, PacketBuilder, PacketHeaders, SlicedPacket, TransportHeader};
use overlay_common::{
    Counter, DropReason,
    map::{Backend, Fdb, Vip, VipKey},
};
use overlay_tests::{
    fixture::{DEVICE, EndpointAddrs, LOCAL, OWN, REMOTE, VNI, VTEP},
    frames::{read, vxlan},
    harness::{Event, Hook, Kernel, Verdict},
};

/// The VIP.
pub(crate) const SERVICE: EndpointAddrs = overlay_lab::fixture::endpoint_addrs(50);

/// The fixture, with a service that has these backends.
pub(crate) fn kernel(backends: &[EndpointAddrs]) -> Kernel {
    let mut kernel = Kernel::fixture();
    for (endpoint, fdb) in [(OWN, Fdb::local(DEVICE)), (LOCAL, Fdb::local(7)), (REMOTE, Fdb::remote(0, 0))] {
        kernel.set_fdb(VNI, endpoint.mac, fdb.with_flags(Fdb::SERVICES));
    }
    kernel.set_fdb(VNI, SERVICE.mac, Fdb::service(false));
    set_backends(&mut kernel, backends);
    kernel
}

/// Sets the service's backends.
pub(crate) fn set_backends(kernel: &mut Kernel, backends: &[EndpointAddrs]) {
    for vip in [IpAddr::from(SERVICE.v4), SERVICE.v6.into()] {
        let count = backends.len().try_into().expect("few");
        let entry = |backend: &EndpointAddrs| {
            let ip: IpAddr = if vip.is_ipv4() { backend.v4.into() } else { backend.v6.into() };
            Backend::new(ip.into(), backend.mac)
        };
        let entries: Vec<_> = backends.iter().map(entry).collect();
        kernel.services.set(VipKey::all(VNI, vip.into()), Vip::new(count, [0; 2]), &entries);
    }
}

/// A TCP segment between two endpoints; `flags` as in `S`, `SA`, `A`, `FA`, `R`.
pub(crate) fn tcp(from: &EndpointAddrs, to: &EndpointAddrs, ports: (u16, u16), flags: &str) -> Vec<u8> {
    let mut builder = PacketBuilder::ethernet2(from.mac.octets(), to.mac.octets())
        .ipv4(from.v4.octets(), to.v4.octets(), 64)
        .tcp(ports.0, ports.1, 1000, 4000);
    for flag in flags.chars() {
        builder = match flag {
            'S' => builder.syn(),
            'A' => builder.ack(77),
            'P' => builder.psh(),
            'F' => builder.fin(),
            _ => builder.rst(),
        };
    }
    let mut frame = Vec::new();
    builder.write(&mut frame, b"").expect("a frame");
    frame
}

pub(crate) fn udp(from: &EndpointAddrs, to: &EndpointAddrs, ports: (u16, u16)) -> Vec<u8> {
    let mut frame = Vec::new();
    PacketBuilder::ethernet2(from.mac.octets(), to.mac.octets())
        .ipv4(from.v4.octets(), to.v4.octets(), 64)
        .udp(ports.0, ports.1)
        .write(&mut frame, b"hello")
        .expect("a frame");
    frame
}

/// Returns what the container receives when a remote backend sends this frame.
pub(crate) fn delivered(kernel: &Kernel, frame: &[u8]) -> Vec<u8> {
    kernel.redirects(Hook::FromUnderlay, &vxlan(VTEP, VNI, frame), Counter::FromUnderlay)
}

#[test]
fn vip_flow_is_translated_in_both_directions() {
    let kernel = kernel(&[REMOTE]);
    for (sent, at_backend, reply, got) in [
        (
            tcp(&OWN, &SERVICE, (40_000, 80), "S"),
            tcp(&OWN, &REMOTE, (40_000, 80), "S"),
            tcp(&REMOTE, &OWN, (80, 40_000), "SA"),
            tcp(&SERVICE, &OWN, (80, 40_000), "SA"),
        ),
        (
            udp(&OWN, &SERVICE, (40_000, 53)),
            udp(&OWN, &REMOTE, (40_000, 53)),
            udp(&REMOTE, &OWN, (53, 40_000)),
            udp(&SERVICE, &OWN, (53, 40_000)),
        ),
    ] {
        assert_eq!(read(&kernel.sends(&sent)).inner, at_backend);
        assert_eq!(delivered(&kernel, &reply), got);
    }
    // A packet that matches no flow is unchanged.
    let other = udp(&REMOTE, &OWN, (53, 40_001));
    assert_eq!(delivered(&kernel, &other), other);
}

#[test]
fn service_without_backends_rejects_immediately() {
    let kernel = kernel(&[]);
    let outcome = kernel.run(Hook::FromContainer, &tcp(&OWN, &SERVICE, (40_000, 80), "S"));
    let counted =
        |outcome: &overlay_tests::harness::Outcome| outcome.deltas.keys().copied().collect::<Vec<_>>();
    let expected = [Event::Count(Counter::Refused.name()), Event::Drop(VNI, DropReason::NoBackend.name())];
    assert_eq!((outcome.verdict, counted(&outcome)), (Verdict::Redirect, expected.to_vec()));
    let reply = PacketHeaders::from_ethernet_slice(&outcome.frame).expect("a packet");
    let Some(TransportHeader::Tcp(tcp)) = reply.transport else { panic!("{reply:?}") };
    assert!(tcp.rst && tcp.ack && tcp.acknowledgment_number == 1001);
    let outcome = kernel.run(Hook::FromContainer, &udp(&OWN, &SERVICE, (40_000, 53)));
    assert_eq!((outcome.verdict, counted(&outcome)), (Verdict::Redirect, expected.to_vec()));
    let reply = SlicedPacket::from_ethernet(&outcome.frame).expect("a packet");
    let Some(etherparse::TransportSlice::Icmpv4(icmp)) = reply.transport else { panic!("{reply:?}") };
    assert_eq!((icmp.type_u8(), icmp.code_u8()), (3, 3));
    assert!(Icmpv4Slice::from_slice(icmp.slice()).is_ok());
}
