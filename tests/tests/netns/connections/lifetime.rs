//! Established connections stay in the table, and all other entries leave it.

use std::{
    io::Write as _,
    net::{Shutdown, SocketAddr},
    time::Duration,
};

use overlay_lab::{Host, full, run, wait_for};
use overlay_tests::{
    connections::{
        BACKENDS, Client, End, Listeners, ServiceLab, TIMEOUT, UdpServers, assert_alive, entries, node,
        usage, vip,
    },
    support::{addresses, container},
};

use super::{MAX, PORT, close, open, wait_until_empty};

/// The number of short connections: many times the small table, unless the table has its default size.
pub(super) fn short_connections() -> usize {
    if full() { 100_000 } else { 5 * MAX }
}

fn open_and_close_many(site: &ServiceLab, paths: impl FnOnce(u16) -> Vec<(Client, SocketAddr)>) {
    let mut listeners = Listeners::new(&site.lab, PORT + 1);
    for (number, (client, to)) in paths(PORT + 1).iter().cycle().take(short_connections()).enumerate() {
        let result = listeners.short(client, *to, End::varying(number));
        result.unwrap_or_else(|error| panic!("short connection {number} to {to}: {error}"));
    }
}

pub(super) fn idle_published_connections(site: &mut ServiceLab) {
    site.set_backends(&["c"]);
    let mut idle = open(&mut Listeners::new(&site.lab, PORT), &site.external_paths(PORT), 25);
    // Without its entry, a connection would go to another backend.
    site.set_backends(&["b", "d"]);
    let is_first_node = |(_, to): &(Client, SocketAddr)| [node(1, 0), node(1, 1)].contains(&to.ip());
    open_and_close_many(site, |port| site.external_paths(port).into_iter().filter(is_first_node).collect());
    assert_alive(&mut idle, "idle during the short connections");
    close(idle);
}

/// To the backend, a later connection through the VIP from the same source port looks like the direct one.
pub(super) fn idle_direct_connections(site: &mut ServiceLab) {
    let mut listeners = Listeners::new(&site.lab, PORT);
    let mut direct = Vec::new();
    for (backend, family) in [("b", 0), ("b", 1), ("c", 0), ("c", 1)] {
        let client = site.internal.at((addresses(1)[family], 2000 + direct.len() as u16));
        let to = SocketAddr::new(container(&site.lab, backend).ips[family], PORT);
        direct.push(listeners.open(&client, to).expect("a direct connection"));
    }
    open_and_close_many(site, |port| site.internal_paths(port));
    let mut translated = Vec::new();
    for pair in direct.chunks(2) {
        site.set_backends(&[pair[0].backend]);
        for (family, connection) in pair.iter().enumerate() {
            let opened = listeners.open(&site.internal.at(connection.source), vip(family, PORT));
            translated.push(opened.expect("a connection through the VIP from the same port"));
        }
    }
    assert_alive(&mut direct, "direct");
    assert_alive(&mut translated, "through the VIP");
    close(translated);
    assert_alive(&mut direct, "direct, after the others were closed");
    close(direct);
}

/// Waits until the flow from `source` is listed in this state, or not at all.
#[track_caller]
fn wait_for_state(host: &Host, source: SocketAddr, expected: Option<&str>) {
    wait_for(&format!("{source} is {expected:?}"), TIMEOUT, || {
        let entry = entries(host).into_iter().find(|entry| entry.source == source);
        entry.map(|entry| entry.state).as_deref() == expected
    });
}

pub(super) fn states_are_listed(site: &mut ServiceLab) {
    site.set_backends(&["c"]);
    let (host, backend) = (&site.lab.hosts[0], container(&site.lab, "c"));
    let connection = Listeners::new(&site.lab, PORT).open(&site.internal, vip(0, PORT)).expect("connected");
    let source = connection.source;
    wait_for_state(host, source, Some("established"));
    let listed: Vec<_> = entries(host).into_iter().filter(|entry| entry.source == source).collect();
    let [entry] = listed.as_slice() else { panic!("one row for a connection: {listed:?}") };
    let expected = ("tcp", vip(0, PORT), SocketAddr::new(backend.ips[0], PORT));
    assert_eq!((entry.protocol.as_str(), entry.destination, entry.backend), expected);
    let text = run(host.overlay().arg("connections")).expect("a table");
    assert!(text.lines().any(|line| line.contains(&source.to_string()) && line.contains("established")));
    wait_for("status counts it", TIMEOUT, || usage(host).established == 1);
    connection.client.shutdown(Shutdown::Write).expect("a FIN");
    wait_for_state(host, source, Some("half_closed"));
    connection.server.shutdown(Shutdown::Write).expect("a FIN");
    wait_for_state(host, source, Some("closed"));

    let servers = UdpServers::new(&site.lab, PORT);
    let flow = site.internal.udp(vip(1, PORT)).expect("a socket");
    let udp_source = flow.local_addr().expect("bound");
    flow.send(b"?").expect("sent");
    wait_for_state(host, udp_source, Some("new"));
    servers.exchange(&flow, 8).expect("a reply");
    wait_for_state(host, udp_source, Some("established"));

    let rule =
        "add table inet mute; add chain inet mute in { type filter hook input priority 0; policy drop; }";
    backend.netns.run(&["nft", rule]).expect("a backend that does not reply");
    let syn_source = SocketAddr::new(addresses(1)[0], 2100);
    let client = site.internal.at(syn_source).within(Duration::from_millis(10));
    Listeners::new(&site.lab, PORT + 1).open(&client, vip(0, PORT + 1)).expect_err("no SYN-ACK");
    backend.netns.run(&["nft", "delete table inet mute"]).expect("deleted");
    wait_for_state(host, syn_source, Some("new"));
    for source in [source, udp_source, syn_source] {
        wait_for_state(host, source, None);
    }
}

/// The backend's container vanishes without a FIN or a RST. Later cases cannot use `d`.
pub(super) fn entries_of_a_removed_backend_expire(site: &mut ServiceLab) {
    wait_until_empty(site);
    let mut listeners = Listeners::new(&site.lab, PORT);
    let paths = [site.internal_paths(PORT), site.external_paths(PORT)].concat();
    site.set_backends(&["c"]);
    let mut kept = open(&mut listeners, &paths, paths.len());
    site.set_backends(&["d"]);
    let lost = open(&mut listeners, &paths, 100);
    let removed = container(&site.lab, "d").ips.clone();
    let count = |host: &Host| {
        let backends = entries(host).into_iter().map(|entry| entry.backend);
        backends.filter(|backend| removed.contains(&backend.ip())).count()
    };
    assert!(site.lab.hosts.iter().map(count).sum::<usize>() >= lost.len(), "control: they are listed");
    site.lab.cluster.endpoints.retain(|endpoint| endpoint.name.as_deref() != Some("d"));
    site.set_backends(&BACKENDS[..2]);
    let backend = &container(&site.lab, "d").netns;
    wait_for("the backend's interface is deleted", TIMEOUT, || backend.ip("link show eth0").is_err());
    // Some clients close their sockets. The others send a request, and give up silently.
    for (number, mut connection) in lost.into_iter().enumerate() {
        rustix::net::sockopt::set_tcp_user_timeout(&connection.client, 500).expect("set");
        if number % 3 == 0 {
            connection.client.write_all(b"?").expect("sent");
        }
    }
    for host in &site.lab.hosts {
        wait_for(&format!("the entries on {} expire", host.name), TIMEOUT, || count(host) == 0);
    }
    assert_alive(&mut kept, "idle for longer than the timeouts");
    close(kept);
    wait_until_empty(site);
}
