//! The connection table under real traffic. Starting agents takes longer than most cases, so the cases share labs.

mod audit;
mod differential;
mod flood;
mod lifetime;
mod limits;
mod local_backend;
mod migration;
mod pending;
mod tunnels;
mod tuples;

use std::{
    net::SocketAddr,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Instant,
};

use overlay_lab::{figure, full, wait_for};
use overlay_tests::connections::{Client, Connection, Listeners, ServiceLab, TIMEOUT, close, usage};

/// The port of the service that the cases use.
const PORT: u16 = 80;
/// The sizes of a small table.
const MAX: usize = 1024;
const MAX_EXTERNAL: usize = 256;

type Case = (&'static str, fn(&mut ServiceLab));

/// Runs all cases, also after one has failed.
fn run(site: &mut ServiceLab, cases: &[Case]) {
    let mut failed = Vec::new();
    for (name, case) in cases {
        let (start, before) = (Instant::now(), site.tcp_counter("RetransSegs"));
        if catch_unwind(AssertUnwindSafe(|| case(site))).is_err() {
            failed.push(name);
        }
        let retransmitted = site.tcp_counter("RetransSegs") - before;
        println!("{name}: {:.1?}, {retransmitted} segments retransmitted", start.elapsed());
    }
    assert!(failed.is_empty(), "failed: {failed:#?}");
}

/// Opens `count` connections, on each of the paths in turn.
fn open(listeners: &mut Listeners, paths: &[(Client, SocketAddr)], count: usize) -> Vec<Connection> {
    let paths = paths.iter().cycle().take(count);
    paths.map(|(client, to)| listeners.open(client, *to).expect("a connection")).collect()
}

fn wait_until_empty(site: &ServiceLab) {
    for host in &site.lab.hosts {
        wait_for(&format!("{} has no connections", host.name), TIMEOUT, || usage(host).established == 0);
    }
}

#[test]
fn flows_that_look_alike_stay_apart() {
    let mut site = ServiceLab::new("conntuples", 3);
    tunnels::declare(&mut site.lab);
    audit::declare(&mut site.lab);
    site.start();
    run(
        &mut site,
        &[
            ("equal source ports through two nodes", tuples::equal_ports_through_two_nodes),
            ("short connections through another node", tuples::short_connections_through_another_node),
            ("fragments after fragments through the VIP", tuples::direct_fragments_after_translated_ones),
            ("the reverse of a reset connection", tuples::reverse_of_a_reset_connection),
            ("a tunnel in one network", tunnels::in_one_network),
            ("a tunnel between routed networks", tunnels::between_routed_networks),
            ("no repairs", audit::nothing_was_repaired),
        ],
    );
}

#[test]
fn idle_connections_outlast_short_ones() {
    let mut site = ServiceLab::new("connidle", 2);
    if !full() {
        site.configure(MAX, MAX_EXTERNAL);
    }
    site.start();
    figure("connections", "short ones beside idle ones", lifetime::short_connections());
    run(
        &mut site,
        &[
            ("idle published connections", lifetime::idle_published_connections),
            ("idle direct connections", lifetime::idle_direct_connections),
        ],
    );
}

#[test]
fn small_table_refuses_expires_and_resizes() {
    let mut site = ServiceLab::new("connsmall", 2);
    site.configure(MAX, MAX_EXTERNAL);
    site.start();
    run(
        &mut site,
        &[
            ("states", lifetime::states_are_listed),
            ("a SYN flood and a port scan", flood::costs_no_connection),
            ("another size", limits::resizing_keeps_connections),
            ("a full quota", limits::full_quota_refuses_only_external_clients),
            ("a full table", limits::full_table_refuses_until_connections_close),
            ("a removed backend", lifetime::entries_of_a_removed_backend_expire),
            ("status after the refusals", limits::status_recovers),
        ],
    );
}

#[test]
fn a_busy_table_keeps_pending_flows_and_local_backends() {
    let mut site = ServiceLab::new("connbusy", 2);
    site.configure_with(pending::MAX, pending::MAX / 2, [120; 2]);
    site.lab.cluster.networks[0].options += local_backend::EGRESS;
    site.start();
    run(
        &mut site,
        &[
            ("equal source ports through two nodes", tuples::equal_ports_through_two_nodes),
            ("the end of egress", local_backend::outlasts_the_egress_route),
            ("queries beside short connections", pending::queries_outlast_short_connections),
            ("evictions", pending::evictions_are_counted),
        ],
    );
}
