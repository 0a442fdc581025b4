//! A SYN flood and a port scan, from the container and from the external client of the test's own lab.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use etherparse::PacketBuilder;
use overlay_lab::{Host, Netns, Random, full, wait_for};
use overlay_tests::{
    connections::{
        BACKENDS, End, Entry, Listeners, ServiceLab, TIMEOUT, assert_alive, entries, node, published, usage,
        vip,
    },
    support::{addresses, container},
};
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with};

use super::{MAX, PORT, close, open, wait_until_empty};

/// A TCP flag, to be sent alone.
#[derive(Clone, Copy)]
enum Flag {
    Syn,
    Ack,
    Fin,
}

/// A segment by its source port, destination port and flag.
type Segment = (u16, u16, Flag);

fn v4(ip: IpAddr) -> Ipv4Addr {
    let IpAddr::V4(ip) = ip else { panic!("{ip} is not an IPv4 address") };
    ip
}

/// Sends the segments with random sequence numbers, and calls `meanwhile` after every 200.
fn send(netns: &Netns, [from, to]: [IpAddr; 2], segments: &[Segment], mut meanwhile: impl FnMut()) {
    let raw = || socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::RAW));
    let socket = netns.enter(raw).expect("inside").expect("a raw socket");
    let mut random = Random::for_test("flood");
    for chunk in segments.chunks(200) {
        for (source, destination, flag) in chunk {
            let builder = PacketBuilder::ipv4(v4(from).octets(), v4(to).octets(), 64);
            let builder = builder.tcp(*source, *destination, random.next() as u32, 1024);
            let builder = match flag {
                Flag::Syn => builder.syn(),
                Flag::Ack => builder.ack(random.next() as u32),
                Flag::Fin => builder.fin(),
            };
            let mut packet = Vec::new();
            builder.write_to_vec(&mut packet, &[]).expect("a packet");
            sendto(&socket, &packet, SendFlags::empty(), &SocketAddrV4::new(v4(to), 0)).expect("sent");
        }
        meanwhile();
    }
}

/// The number of flows that a host has given to the service's backends.
fn flows(host: &Host) -> u64 {
    let shown = host.query(&["service", "show", "web"]).expect("the service");
    shown["tasks"].as_array().expect("backends").iter().filter_map(|backend| backend["flows"].as_u64()).sum()
}

pub(super) fn costs_no_connection(site: &mut ServiceLab) {
    site.set_backends(&["c"]);
    wait_until_empty(site);
    let mut listeners = Listeners::new(&site.lab, PORT);
    let paths = [site.internal_paths(PORT), site.external_paths(PORT)].concat();
    let mut connections = open(&mut listeners, &paths, 100);
    // A SYN that chose a backend again would choose another.
    site.set_backends(&["b", "d"]);
    for name in BACKENDS {
        container(&site.lab, name).netns.sysctl("net/ipv4/tcp_synack_retries", "0").expect("set");
    }
    let count = if full() { 55_000 } else { 4 * MAX as u16 };
    let host = &site.lab.hosts[0];
    let flows_before = flows(host);
    let senders = [
        (&container(&site.lab, "a").netns, addresses(1)[0], vip(0, PORT)),
        (&site.outside, node(99, 0), published(1, 0, PORT)),
    ];
    for (netns, from, to) in senders {
        // A flooder does not reset the handshakes that it starts.
        let chain = "add table ip mute; add chain ip mute out { type filter hook output priority 0; }";
        netns.run(&["nft", &format!("{chain}; add rule ip mute out tcp flags rst drop")]).expect("added");
        let own = connections.iter().filter(|open| open.source.ip() == from && open.destination == to);
        let own: Vec<u16> = own.map(|open| open.source.port()).collect();
        assert!(!own.is_empty(), "control: the flooder has open connections");
        let ports = own.iter().copied().chain((0..count).map(|port| 10_000 + port)).chain(own.clone());
        let flood = ports.map(|port| (port, to.port(), Flag::Syn));
        let scan = (1..count).map(|port| (own[0], port + to.port(), Flag::Syn));
        let stray = (1..count).map(|port| (2000, port, [Flag::Ack, Flag::Fin][usize::from(port % 2)]));
        let segments: Vec<Segment> = flood.chain(scan).chain(stray).collect();
        let others: [(_, SocketAddr); 2] = [
            (site.internal.clone(), vip(1, PORT)),
            (site.external.at((node(98, 0), 0)), published(1, 0, PORT)),
        ];
        send(netns, [from, to.ip()], &segments, || {
            for (client, to) in &others {
                listeners.short(client, *to, End::Client).expect("another client connects");
            }
        });
        netns.run(&["nft", "delete table ip mute"]).expect("deleted");
    }
    assert!(flows(host) - flows_before > 2 * u64::from(count), "control: the floods reached the table");
    // An open connection that the flood has put into another state expires meanwhile.
    wait_for("the flood's entries expire", TIMEOUT, || entries(host).iter().all(Entry::is_established_tcp));
    assert_eq!(usage(host).refused, 0, "the flood takes no place of an established connection");
    assert_alive(&mut connections, "after the flood");
    close(connections);
}
