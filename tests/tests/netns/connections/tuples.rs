//! Flows whose addresses, ports or fragment IDs coincide.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use overlay_lab::{Receive as _, full, scaled, uninterrupted};
use overlay_tests::{
    connections::{
        BACKENDS, Client, End, Listeners, ServiceLab, UdpServers, assert_alive, node, published, vip,
    },
    support::container,
};

use super::{PORT, close, open};

/// The client is like a load balancer that proxies to two nodes. The backend sees the same tuple from both.
pub(super) fn equal_ports_through_two_nodes(site: &mut ServiceLab) {
    let mut listeners = Listeners::new(&site.lab, PORT);
    // `b` is on the first of the two nodes, `c` on a third.
    for (backend, first_port) in [("b", 2000), ("c", 3000)] {
        site.set_backends(&[backend]);
        let mut connections = Vec::new();
        for (port, (family, nodes)) in
            (first_port..).zip([(0, [1, 2]), (0, [2, 1]), (1, [1, 2]), (1, [2, 1])].repeat(5))
        {
            let client = site.external.at((node(99, family), port));
            for number in nodes {
                let connection = listeners.open(&client, published(number, family, PORT)).expect("connected");
                let seen = connection.server.peer_addr().expect("connected").ip().to_canonical();
                assert_eq!(seen, node(99, family), "the backend sees the client's address");
                connections.push(connection);
            }
        }
        assert_alive(&mut connections, &format!("two from each port, to {backend}"));
        close(connections);
        let servers = UdpServers::new(&site.lab, PORT);
        for family in [0, 1] {
            let client = site.external.at((node(99, family), first_port));
            let flows = [1, 2].map(|number| client.udp(published(number, family, PORT)).expect("a socket"));
            for flow in flows.iter().cycle().take(4) {
                assert_eq!(servers.exchange(flow, 8).expect("a UDP reply"), backend);
            }
        }
    }
}

pub(super) fn short_connections_through_another_node(site: &mut ServiceLab) {
    site.set_backends(&BACKENDS);
    let mut listeners = Listeners::new(&site.lab, PORT + 1);
    // Few ports, so that the kernel often chooses that of an open connection.
    site.outside.sysctl("net/ipv4/ip_local_port_range", "40000 40999").expect("set");
    let paths = [0, 1].map(|family| (site.external.clone(), published(1, family, PORT + 1)));
    let mut connections = open(&mut listeners, &paths, 100);
    let sources: BTreeSet<SocketAddr> = connections.iter().map(|connection| connection.source).collect();
    let mut clashes = 0;
    for number in 0..if full() { 50_000 } else { 2000 } {
        let to = published(2, number / 2 % 2, PORT + 1);
        let source = listeners.short(&site.external, to, End::varying(number));
        clashes += usize::from(sources.contains(&source.expect("a short connection")));
    }
    assert!(clashes > 20, "control: {clashes} short connections had the port of an open one");
    assert_alive(&mut connections, "through the first node");
    close(connections);
}

/// IPv4 has 65 536 fragment IDs, so about every seventh direct reply has the ID of an earlier, translated one.
pub(super) fn direct_fragments_after_translated_ones(site: &mut ServiceLab) {
    const LENGTH: usize = 2000;
    site.set_backends(&["c"]);
    let servers = UdpServers::new(&site.lab, PORT + 2);
    let flow = site.internal.udp(vip(0, PORT + 2)).expect("a socket");
    for _ in 0..10_000 {
        servers.exchange(&flow, LENGTH).expect("a reply through the VIP");
    }
    let [client, backend] = ["a", "c"].map(|name| container(&site.lab, name));
    let server = Client::new(&backend.netns);
    let is_lost = |port: &u16| {
        let ends = [client, backend].map(|end| SocketAddr::new(end.ips[0], *port));
        let receiver = site.internal.at(ends[0]).within(scaled(Duration::from_secs(1)));
        let receiver = receiver.udp(ends[1]).expect("a socket");
        // A connected socket starts at a random ID.
        let sender = server.at(ends[1]).udp(ends[0]).expect("a socket");
        receiver.send(b"?").and_then(|_| sender.receive(&mut [0])).expect("a request");
        sender.send(&[0; LENGTH]).expect("sent");
        receiver.receive(&mut [0; LENGTH]).ok() != Some(LENGTH)
    };
    assert_eq!((4000..4064).filter(is_lost).count(), 0, "lost, of 64 direct replies");
}

/// The backend connects to its former client, with the same two ports.
pub(super) fn reverse_of_a_reset_connection(site: &mut ServiceLab) {
    site.set_backends(&["c"]);
    let [client, backend] = ["b", "c"].map(|name| container(&site.lab, name));
    let [from, to] =
        [(client, 2200), (backend, PORT + 2)].map(|(end, port)| SocketAddr::new(end.ips[0], port));
    let reset = Listeners::new(&site.lab, to.port())
        .open(&Client::new(&client.netns).at(from), vip(0, to.port()))
        .expect("connected");
    rustix::net::sockopt::set_socket_linger(&reset.client, Some(Duration::ZERO)).expect("set");
    drop(reset.client);
    uninterrupted(|| reset.server.peek(&mut [0])).expect_err("reset");
    let reverse = Listeners::new(&site.lab, from.port()).open(&Client::new(&backend.netns).at(to), from);
    close(vec![reverse.expect("the reverse connection")]);
}
