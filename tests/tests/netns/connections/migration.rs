//! Connections while the table is replaced.

use std::{fs, io::Write as _, net::Shutdown, process::Child, time::Duration};

use overlay_lab::{Receive as _, uninterrupted, wait_for};
use overlay_tests::{
    connections::{Connection, End, Listeners, ServiceLab, TIMEOUT, assert_alive, usage, vip},
    support::{Drops, addresses, container},
};
use rustix::process::{Pid, Signal, kill_process};

use super::{MAX, MAX_EXTERNAL, PORT};
use crate::network_policy::policy;

/// Runs `work` at the next failpoint that stops the process.
fn at_next_stop<T>(process: &Child, work: impl FnOnce() -> T) -> T {
    wait_for("the process stops", Duration::from_mins(1), || {
        fs::read_to_string(format!("/proc/{}/stat", process.id())).expect("its state").contains(") T ")
    });
    let result = work();
    kill_process(Pid::from_child(process), Signal::CONT).expect("continued");
    result
}

#[test]
fn connections_that_open_during_a_migration_keep_their_backends() {
    let mut site = ServiceLab::new("connmigrate", 2);
    site.configure_with(MAX, MAX_EXTERNAL, [20 * TIMEOUT.as_secs(); 2]);
    site.start();
    let (mut listeners, client) = (Listeners::new(&site.lab, PORT), site.internal.clone());
    let mut open = |port| -> Connection {
        listeners.open(&client.at((addresses(1)[0], port)), vip(0, PORT)).expect("a connection")
    };
    site.set_backends(&["c"]);
    open(5001).close(End::Server).expect("closed");
    let (closed_later, closed_across) = (open(5002), open(5004));
    site.set_backends(&["d"]);

    let drops = Drops::read(&site.lab.hosts[0]);
    // The new set has a third backend, so it cannot guess that of a connection.
    site.lab.hosts[0].stop_agent().expect("stopped");
    site.lab.cluster.services[0].endpoints = vec!["b".to_owned()];
    site.lab.write_cluster().expect("written");
    site.configure_with(2 * MAX, MAX_EXTERNAL, [20 * TIMEOUT.as_secs(); 2]);
    let mut upgrade = site.lab.hosts[0].overlay();
    let mut upgrade =
        upgrade.arg("upgrade").env("OVERLAY_STOP_AT", "filled,swapped").spawn().expect("started");

    let mut connections = at_next_stop(&upgrade, || {
        closed_later.close(End::Server).expect("closed");
        closed_across.server.shutdown(Shutdown::Write).expect("a FIN for the old programs");
        assert_eq!(uninterrupted(|| closed_across.client.peek(&mut [0])).expect("the FIN"), 0);
        Vec::from([5001, 5002, 5003].map(open))
    });
    let early = at_next_stop(&upgrade, || {
        closed_across.client.shutdown(Shutdown::Write).expect("a FIN for the new programs");
        assert_eq!(uninterrupted(|| closed_across.server.peek(&mut [0])).expect("the FIN"), 0);
        let early = connections.pop().expect("three");
        (&early.client).write_all(b"x").expect("sent");
        early
    });
    assert!(upgrade.wait().expect("reaped").success());
    assert_alive(&mut connections, "with the tuple of an earlier connection");
    uninterrupted(|| early.server.peek(&mut [0])).expect("data that was sent before the second copy");
    site.lab.hosts[0].start_agent().expect("started");
    assert_ne!(drops.since(&site.lab.hosts[0]).total("table_incomplete"), 0);
    assert_eq!(usage(&site.lab.hosts[0]).established, 3, "a connection with a FIN in each table is closed");
}

#[test]
fn a_udp_flow_keeps_its_verdict_in_a_larger_table() {
    let mut site = ServiceLab::new("connverdict", 2);
    site.configure_with(MAX, MAX_EXTERNAL, [20 * TIMEOUT.as_secs(); 2]);
    site.lab.cluster.policies = policy("endpoint:a", "allow_from = \"none\"");
    site.start();
    let server = container(&site.lab, "c").netns.bind_udp((addresses(3)[0], PORT)).expect("bound");
    let client = site.internal.udp((addresses(3)[0], PORT).into()).expect("a socket");
    client.send(b"subscribe").expect("sent");
    site.configure_with(2 * MAX, MAX_EXTERNAL, [20 * TIMEOUT.as_secs(); 2]);
    site.lab.hosts[0].restart_agent().expect("restarted");
    server.send_to(b"x", client.local_addr().expect("bound")).expect("sent");
    client.receive(&mut [0]).expect("a reply");
}
