//! What our nftables tables cost a Kubernetes node: for a new connection beside one and beside many node ports, and for the
//! host's own round trip.
//!
//! One thread holds both sockets, and the agents are paused.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};
use overlay_lab::{
    kubernetes::{Cluster, Endpoint, Service, addresses},
    until,
};
use rustix::net::sockopt;
use serde_json::json;

use super::{
    one_thread::{round_trip, window},
    windows::Meter,
};

pub(crate) const MODE: &str = "nftables";

const FIRST_NODE_PORT: u16 = 30_000;
const SERVER_PORT: u16 = 8080;
const TIMEOUT: Duration = Duration::from_mins(2);
/// How long the kernel may go on verifying programs and freeing maps for a paused agent.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// The least that a host with egress needs.
const MASQUERADE: &str = "flush ruleset; table inet least { chain out { type nat hook postrouting priority 100; \
    ip saddr 10.244.0.0/16 masquerade; }; }";

pub(super) fn count(meter: Meter) -> Result<()> {
    let mut cluster = Cluster::start("count", 2)?;
    let web = Endpoint::ready(cluster.add_pod(0, "web")?, Some(0));
    let any = (Ipv4Addr::UNSPECIFIED, SERVER_PORT);
    let (in_pod, on_host) = (cluster.pod("web").netns.listen_tcp(any)?, cluster.node(0).listen_tcp(any)?);
    let at = |port| SocketAddr::from((addresses::node(0).v4, port));
    let mut open = cluster.node(1).enter(|| connect(at(SERVER_PORT), &on_host))??;
    // The second node is only the client of the round trips.
    for (ports, nodes) in [(1, 2), (2000, 1)] {
        let last = FIRST_NODE_PORT + ports - 1;
        let list = (FIRST_NODE_PORT..=last).map(
            |port| json!({ "name": port.to_string(), "protocol": "TCP", "port": port, "nodePort": port }),
        );
        let service = Service::new("web", addresses::cluster_ip(1), SERVER_PORT, vec![web.clone()]);
        cluster.apply(&service.with("ports", list.collect::<Vec<_>>()).with("clusterIPs", json!([])));
        for (node, host) in cluster.lab.hosts[..nodes].iter().enumerate() {
            let to = (addresses::node(node).v4, last).into();
            until("the last NodePort", TIMEOUT, || Ok(cluster.outside.enter(|| connect(to, &in_pod))??))?;
            until("the agent has finished", TIMEOUT, || {
                ensure!(host.status()?["waiting_ms"] == 0);
                Ok(())
            })?;
        }
        cluster.lab.hosts.iter().try_for_each(|host| host.pause_agent(true))?;
        thread::sleep(SETTLE_TIME);
        for (name, port, listener) in [("nodeport", last, &in_pod), ("host", SERVER_PORT, &on_host)] {
            let connection = || round_trip(&mut connect(at(port), listener)?);
            meter.least(&format!("{name}-{ports}"), || cluster.outside.enter(|| window(connection))?)?;
        }
        if nodes == 2 {
            meter.least("host-rr", || window(|| round_trip(&mut open)))?;
            cluster.lab.hosts[0].pause_agent(false)?;
        }
    }
    for host in &mut cluster.lab.hosts {
        host.kill_agent()?;
        host.netns.run(&["nft", MASQUERADE])?;
    }
    open = cluster.node(1).enter(|| connect(at(SERVER_PORT), &on_host))??;
    meter.least("host-rr-least", || window(|| round_trip(&mut open)))
}

/// Both ends of a new connection. It closes with a RST, so it leaves no socket behind.
fn connect(to: SocketAddr, listener: &TcpListener) -> io::Result<[TcpStream; 2]> {
    let client = TcpStream::connect(to)?;
    sockopt::set_socket_linger(&client, Some(Duration::ZERO))?;
    Ok([client, listener.accept()?.0])
}
