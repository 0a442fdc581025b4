//! Flows that wait for a reply while others come and go.

use std::{
    net::{Ipv6Addr, SocketAddr, UdpSocket},
    thread,
    time::Duration,
};

use overlay_lab::{Receive as _, wait_for};
use overlay_tests::{
    connections::{Client, End, Listeners, ServiceLab, TIMEOUT, usage, vip},
    support::container,
};

use super::{PORT, close, open};

pub(super) const MAX: usize = 4096;
/// The flows that the smallest LRU map holds.
const LRU_FLOWS: usize = 16_384;
const DNS: u16 = 53;

fn server(site: &ServiceLab) -> UdpSocket {
    let server = container(&site.lab, "c").netns.bind_udp((Ipv6Addr::UNSPECIFIED, DNS)).expect("bound");
    server.set_read_timeout(Some(TIMEOUT)).expect("set");
    server
}

/// The count in the note of `status`.
fn evicted(site: &ServiceLab) -> usize {
    let status = site.lab.hosts[0].status().expect("status");
    let note = status["notes"].as_array().into_iter().flatten().find(|note| note["code"] == "flows_evicted");
    note.and_then(|note| note["message"].as_str()?.split(' ').find_map(|word| word.parse().ok())).unwrap_or(0)
}

pub(super) fn queries_outlast_short_connections(site: &mut ServiceLab) {
    site.set_backends(&["c"]);
    let (server, neighbour) = (server(site), Client::new(&container(&site.lab, "b").netns));
    // Like glibc, half of the clients send two queries. They get the first response at once.
    let query = |number: usize| -> (UdpSocket, SocketAddr) {
        let client = site.internal.udp(vip(number / 2 % 2, DNS)).expect("a socket");
        let send = || client.send(b"?").and_then(|_| server.receive_from(&mut [0])).expect("delivered").1;
        let source = send();
        if number % 2 == 1 {
            server.send_to(b"!", send()).and_then(|_| client.receive(&mut [0])).expect("delivered");
        }
        (client, source)
    };
    let before = usage(&site.lab.hosts[0]).established;
    let mut pending: Vec<_> = (0..10).map(query).collect();
    let held = open(&mut Listeners::new(&site.lab, PORT), &site.internal_paths(PORT), MAX * 3 / 4);
    pending.extend((0..10).map(query));
    thread::scope(|scope| {
        for port in [PORT + 2, PORT + 3] {
            let (mut listeners, neighbour) = (Listeners::new(&site.lab, port), &neighbour);
            scope.spawn(move || {
                for number in 0..LRU_FLOWS * 3 / 4 {
                    listeners.short(neighbour, vip(0, port), End::varying(number)).expect("a connection");
                }
            });
        }
    });
    let tracked = usage(&site.lab.hosts[0]).established - before - held.len();
    let is_answered = |(client, source): &&(UdpSocket, SocketAddr)| {
        server.send_to(b"!", source).and_then(|_| client.receive(&mut [0])).is_ok()
    };
    assert_eq!((pending.iter().take_while(is_answered).count(), evicted(site)), (20, 0));
    assert!(tracked >= 20, "{tracked} are tracked");
    close(held);
}

pub(super) fn evictions_are_counted(site: &mut ServiceLab) {
    const QUERIES: usize = 2 * LRU_FLOWS;
    let _silent = server(site);
    let flood = || {
        for port in (10_000..).take(QUERIES) {
            UdpSocket::bind(("0.0.0.0", port))
                .and_then(|client| client.send_to(b"?", vip(0, DNS)))
                .expect("sent");
        }
    };
    container(&site.lab, "a").netns.enter(flood).expect("inside");
    wait_for("the note", Duration::from_secs(30), || evicted(site) >= QUERIES - LRU_FLOWS - MAX / 4);
    assert!(evicted(site) < QUERIES, "the last ones are still there");
}
