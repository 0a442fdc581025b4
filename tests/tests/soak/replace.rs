//! The time to replace a backend in each of 100 services, with an empty and with a full table.

use std::{
    fs,
    net::{SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use nix::sys::socket::{setsockopt, sockopt::TcpRepair};
use overlay_lab::{figure, full, wait_for};
use overlay_tests::{
    connections::{End, Listeners, ServiceLab, TIMEOUT, UdpServers, service, usage},
    fleet::{millis, percentile},
    support::{addresses, v4},
};

const SERVICES: u8 = 100;
const PORT: u16 = 80;
/// The number of source ports that `fill` uses for each destination port.
const SOURCE_PORTS: usize = 50_000;
/// The number of measurements.
const ROUNDS: usize = 5;

/// A port of the service with this index, modulo the number of services.
fn vip(index: usize, port: u16) -> SocketAddr {
    SocketAddr::new(v4(101 + (index % usize::from(SERVICES)) as u8).into(), port)
}

/// Leaves `count` established connections and as many UDP flows in the first node's table.
fn fill(site: &ServiceLab, count: usize) {
    for (port, first) in (1000..).zip((0..count).step_by(SOURCE_PORTS)) {
        let mut listeners = Listeners::new(&site.lab, port);
        let _bound = UdpServers::new(&site.lab, port);
        for index in 0..SOURCE_PORTS.min(count - first) {
            let client = site.internal.at((addresses(1)[0], 10_000 + index as u16));
            let connection = listeners.open(&client, vip(index, port)).expect("a connection");
            // In repair mode a socket closes without a FIN, so the entry needs no file descriptors.
            for end in [&connection.client, &connection.server] {
                setsockopt(end, TcpRepair, &1).expect("repair mode");
            }
            client.udp(vip(index, port)).and_then(|flow| flow.send(b"?")).expect("sent");
        }
    }
}

/// Returns the time from writing the cluster file until each service's UDP flow and new connections reach the new
/// backend.
fn replace(site: &mut ServiceLab, listeners: &mut Listeners, servers: &UdpServers) -> Duration {
    let old = site.lab.cluster.services[1].endpoints[0].clone();
    let new = if old == "c" { "d" } else { "c" };
    // A reply is lost if its flow moves while it is in flight.
    let client = site.internal.within(Duration::from_millis(20));
    let open = |index| client.udp(vip(index, PORT)).expect("a socket");
    let mut flows: Vec<UdpSocket> = (0..SERVICES.into()).map(open).collect();
    for flow in &flows {
        wait_for("a reply", TIMEOUT, || servers.exchange(flow, 8).is_ok_and(|backend| backend == old));
    }
    site.lab.cluster.services[1..].iter_mut().for_each(|service| service.endpoints = vec![new.to_owned()]);
    site.lab.write_cluster().expect("written");
    let start = Instant::now();
    wait_for("all UDP flows have moved", TIMEOUT, || {
        flows.retain(|flow| !servers.exchange(flow, 8).is_ok_and(|backend| backend == new));
        flows.is_empty()
    });
    for index in 0..SERVICES.into() {
        let connection = listeners.open(&site.internal, vip(index, PORT)).expect("a connection");
        assert_eq!(connection.backend, new, "a new connection to service {index}");
        connection.close(End::Client).expect("closed");
    }
    start.elapsed()
}

fn measure(site: &mut ServiceLab, table: &str) {
    let (mut listeners, servers) = (Listeners::new(&site.lab, PORT), UdpServers::new(&site.lab, PORT));
    let mut times = [(); ROUNDS].map(|()| replace(site, &mut listeners, &servers));
    let [median, most] = [50, 100].map(|percent| millis(percentile(&mut times, percent)));
    let load = fs::read_to_string("/proc/loadavg").expect("the load");
    let load = load.split(' ').next().unwrap_or_default();
    figure("100 new backends", table, format!("median {median}, at most {most}, load {load}"));
}

#[test]
fn all_traffic_moves_to_the_new_backends() {
    let mut site = ServiceLab::new("soakreplace", 2);
    let services = (101..101 + SERVICES).map(|number| service(&format!("s{number}"), number, &["c"]));
    site.lab.cluster.services.extend(services);
    site.start();
    measure(&mut site, "empty table");
    let host = &site.lab.hosts[0];
    // The last places are for the connections of the measurement.
    let count = if full() { usage(host).max - 10 } else { 10_000 };
    fill(&site, count);
    wait_for("status counts the connections", TIMEOUT, || usage(host).established >= count);
    measure(&mut site, &format!("{count} connections"));
}
