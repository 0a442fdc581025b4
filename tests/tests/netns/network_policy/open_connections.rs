//! A policy and the connections that are older than it, or whose peer is removed.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    time::Duration,
};

use overlay_lab::{Receive as _, hang_timeout, wait_for};
use overlay_tests::{
    LabBuilder,
    connections::{Client, Listeners, ServiceLab, TIMEOUT, assert_alive, usage, vip},
    support::{addresses, container, v4},
};

use super::{apply, policy};

/// How long a packet may take, and how long one that must not arrive is awaited.
fn timeout(is_expected: bool) -> Duration {
    if is_expected { hang_timeout(TIMEOUT) } else { Duration::from_millis(30) }
}

fn carries([mut from, mut to]: [&TcpStream; 2], is_expected: bool) -> bool {
    to.set_read_timeout(Some(timeout(is_expected))).expect("set");
    from.write_all(b"x").and_then(|()| to.read_exact(&mut [0])).is_ok()
}

#[test]
fn a_first_policy_tells_the_client_of_a_tcp_connection_from_its_server() {
    let mut lab =
        LabBuilder::new("polpickup", 2).containers(&[("a", 0), ("b", 1), ("c", 0), ("d", 1)]).start();
    let mut listeners = [5432, 50_051].map(|port| (port, Listeners::new(&lab, port)));
    let mut serial = 0;
    for (subject, keys, is_allowed) in [
        ("b", "allow_from = \"endpoint:a 5432 50051\"\nallow_to = \"none\"", true),
        ("a", "allow_to = \"endpoint:b 5432 50051\"\nallow_from = \"none\"", true),
        ("b", "allow_to = \"none\"", true),
        ("a", "allow_from = \"none\"", true),
        ("b", "allow_from = \"none\"", false),
        ("a", "allow_to = \"none\"", false),
    ] {
        apply(&mut lab, String::new());
        let (client, mut open) = (Client::new(&container(&lab, "a").netns), Vec::new());
        for (port, listeners) in &mut listeners {
            for (source, family) in [(20_000, 0), (20_000, 1), (40_000, 1), (40_000, 0)] {
                serial += 1;
                let [from, to] = [1, 2].map(|number| addresses(number)[family]);
                open.push(
                    listeners
                        .open(&client.at((from, source + serial)), (to, *port).into())
                        .expect("connected"),
                );
            }
        }
        apply(&mut lab, policy(&format!("endpoint:{subject}"), keys));
        for (index, connection) in open.iter().enumerate() {
            let mut ends = [&connection.client, &connection.server];
            ends.rotate_left(index % 2);
            assert_eq!(carries(ends, is_allowed), is_allowed, "{subject}: {keys}: {ends:?}");
        }
    }
}

#[test]
fn a_first_policy_recognises_the_replies_of_a_udp_server() {
    let mut lab = LabBuilder::pair("polstream").start();
    let server = container(&lab, "b").netns.bind_udp((v4(2), 5004)).expect("bound");
    for (subject, keys, is_allowed) in [
        ("b", "allow_from = \"endpoint:a 5004/udp\"\nallow_to = \"none\"", true),
        ("a", "allow_to = \"endpoint:b 5004/udp\"\nallow_from = \"none\"", true),
        ("b", "allow_from = \"none\"", false),
        ("a", "allow_to = \"none\"", false),
    ] {
        apply(&mut lab, String::new());
        let client = Client::new(&container(&lab, "a").netns).udp((v4(2), 5004).into()).expect("a socket");
        apply(&mut lab, policy(&format!("endpoint:{subject}"), keys));
        for (from, to) in [(&server, &client), (&client, &server)] {
            to.set_read_timeout(Some(timeout(is_allowed))).expect("set");
            from.send_to(b"x", to.local_addr().expect("bound")).expect("sent");
            assert_eq!(to.receive(&mut [0]).is_ok(), is_allowed, "{subject}: {keys}: from {from:?}");
        }
    }
}

#[test]
fn entries_end_with_their_peer_and_an_audit_takes_no_room() {
    const MAX: usize = 64;
    let mut site = ServiceLab::new("polpeers", 2);
    site.configure(MAX, MAX);
    site.lab.cluster.policies = policy("endpoint:b", "allow_from = \"any 80-89\"");
    site.start();
    site.set_backends(&["d"]);
    let mut listeners = Listeners::new(&site.lab, 80);
    let protected = SocketAddr::new(IpAddr::from(v4(2)), 80);
    let [kept, _to_protected, _to_backend] =
        [("c", protected), ("d", protected), ("a", vip(0, 80))].map(|(from, to)| {
            listeners.open(&Client::new(&container(&site.lab, from).netns), to).expect("connected")
        });
    let established = |site: &ServiceLab| usage(&site.lab.hosts[0]).established;
    wait_for("the control: all three have entries", TIMEOUT, || established(&site) == 3);
    site.lab.cluster.endpoints.retain(|endpoint| endpoint.name.as_deref() != Some("d"));
    site.set_backends(&["c"]);
    wait_for("the entries of the removed peer end", Duration::from_secs(15), || established(&site) == 1);

    let mut open = vec![kept];
    apply(&mut site.lab, policy("endpoint:b", "allow_from = \"none\"\naudit = true"));
    open.extend((0..2 * MAX).map(|_| listeners.open(&site.internal, protected).expect("audited")));
    open.extend((0..MAX * 3 / 4).map(|_| listeners.open(&site.internal, vip(0, 80)).expect("room for it")));
    assert_alive(&mut open, "under an audit");
}
