//! Firewall reloads, and a closed `INPUT` chain.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

use overlay_lab::{Netns, figure, full, hang_timeout, wait_for};
use overlay_tests::{
    connections::{End, Listeners, ServiceLab, TIMEOUT, assert_alive, node},
    fleet::{Fleet, millis},
    support::{container, wait_healthy},
};

use crate::{CONVERGE_TIMEOUT, problems};

/// Opens an egress connection, and returns both ends.
fn egress(from: &Netns, listener: &TcpListener, family: usize) -> [TcpStream; 2] {
    let to = SocketAddr::new(node(99, family), listener.local_addr().expect("bound").port());
    let client = from.enter(|| TcpStream::connect_timeout(&to, hang_timeout(TIMEOUT))).expect("inside");
    let ends = [client.expect("connected"), listener.accept().expect("accepted").0];
    for end in &ends {
        end.set_read_timeout(Some(hang_timeout(TIMEOUT))).expect("set");
    }
    ends
}

fn exchange([one, other]: &[TcpStream; 2]) {
    for (mut from, mut to) in [(one, other), (other, one)] {
        from.write_all(&[7; 1000])
            .and_then(|()| to.read_exact(&mut [0; 1000]))
            .expect("the egress connection works");
    }
}

#[test]
fn connections_survive_firewall_reloads() {
    let reloads = if full() { 100 } else { 10 };
    let mut site = ServiceLab::new("reloads", 2);
    site.lab.cluster.networks[0].options.push_str("egress = true\n");
    site.start();
    let (client, paths) = (&container(&site.lab, "a").netns, site.external_paths(80));
    let outside = site.outside.listen_tcp((Ipv6Addr::UNSPECIFIED, 0)).expect("bound");
    let outgoing = [0, 1].map(|family| egress(client, &outside, family));
    let mut listeners = Listeners::new(&site.lab, 80);
    let mut published: Vec<_> =
        paths.iter().map(|(client, to)| listeners.open(client, *to).expect("open")).collect();
    let is_done = AtomicBool::new(false);
    let rounds = thread::scope(|scope| {
        let running = || (0_usize..).take_while(|_| !is_done.load(Relaxed));
        let loads = [
            scope.spawn(move || running().inspect(|_| outgoing.iter().for_each(exchange)).count()),
            scope.spawn(move || running().inspect(|_| assert_alive(&mut published, "published")).count()),
            scope.spawn(move || {
                let short = |round: &usize| {
                    let (from, to) = &paths[round % paths.len()];
                    listeners.short(from, *to, End::varying(*round)).expect("a new published connection");
                    exchange(&egress(client, &outside, round % 2));
                };
                running().inspect(short).count()
            }),
        ];
        let reloaded = (0..reloads).try_for_each(|_| {
            thread::sleep(Duration::from_millis(250));
            site.lab.hosts.iter().try_for_each(|host| host.netns.run(&["nft", "flush ruleset"]).map(drop))
        });
        is_done.store(true, Relaxed);
        reloaded.expect("flushed");
        loads.map(|load| load.join().expect("no connection is lost"))
    });
    assert!(!rounds.contains(&0), "control: {rounds:?}");
    figure(
        "firewall reloads",
        &format!("rounds of egress, published and new connections in {reloads}"),
        format!("{rounds:?}"),
    );
    wait_healthy(&site.lab, TIMEOUT);
}

#[test]
fn vxlan_port_that_input_drops_is_reported() {
    let fleet = Fleet::new("input", 3);
    let netns = &fleet.lab.hosts[0].netns;
    let rules = "table inet admin { chain in { type filter hook input priority 0; ip saddr 10.88.0.3 udp dport 4789 drop; }; }";
    netns.run(&["nft", rules]).expect("closed");
    wait_for("the port is reported", 2 * CONVERGE_TIMEOUT, || problems(&fleet, 0) == ["input_blocked"]);
    let message = fleet.status(0).problems.remove(0).message;
    assert!(message.contains("UDP port 4789 from 10.88.0.3 (h3):"), "{message}");
    netns.run(&["nft", "delete table inet admin"]).expect("opened");
    let time = wait_for("the problem is cleared", CONVERGE_TIMEOUT, || problems(&fleet, 0).is_empty());
    figure("closed INPUT chain", "cleared after", millis(time));
}
