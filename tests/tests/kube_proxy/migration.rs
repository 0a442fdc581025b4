//! The moment at which a node moves from flannel to overlay.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv6Addr, TcpListener, TcpStream},
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    direct,
    kubernetes::{
        Addresses, Backend, Cluster, Endpoint, Outcome, PodNetwork, Protocol, ProxyMode, Service, addresses,
        client, kube_proxy,
    },
    until, wait_for,
};
use overlay_tests::support::wait_healthy;

const VIPS: Addresses = addresses::cluster_ip(1);
const NODE_PORT: u16 = 30080;
const TARGET: u16 = 8080;
const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(1);
/// The bytes of a request that needs window scaling.
const BULK: usize = 1 << 18;

/// A connection, with its first reply.
struct Open {
    name: String,
    connection: client::Connection,
    first: Outcome,
}

impl Open {
    /// Checks that the backend still replies, and sees the same source address.
    fn check(&mut self, size: usize) -> Result<()> {
        let outcome = self.connection.ask(size)?;
        ensure!(outcome == self.first, "{}: {outcome:?} after {:?}", self.name, self.first);
        Ok(())
    }
}

/// Connects to `web` from the second node, from its pods and through its NodePort.
fn open(cluster: &Cluster, protocol: Protocol) -> Result<Vec<Open>> {
    let pods = cluster.pods.iter().filter(|pod| pod.node == 1).map(|pod| &pod.netns);
    let internal = pods
        .chain([cluster.node(1)])
        .flat_map(|from| [(from, cluster.pod("web").ips, TARGET), (from, VIPS, 80)]);
    let mut all = Vec::new();
    for (from, ips, port) in internal.chain([(&cluster.outside, addresses::node(1), NODE_PORT)]) {
        for ip in ips.both() {
            let mut connection =
                from.enter(|| client::Connection::open(protocol, 0, (ip, port).into()))??;
            let (name, first) =
                (format!("{protocol:?} from {} to {ip}", from.name()), connection.ask(client::SMALL)?);
            ensure!(matches!(first, Outcome::Answered { .. }), "{name}: {first:?}");
            all.push(Open { name, connection, first });
        }
    }
    Ok(all)
}

/// Both ends of connections to `web` from the second node and through its NodePort: the client's, then the server's.
fn open_watches(cluster: &Cluster) -> Result<Vec<[TcpStream; 2]>> {
    let (web, vips, target, node_port) =
        (cluster.pod("web"), addresses::cluster_ip(2), TARGET + 1, NODE_PORT + 1);
    let listener = web.netns.enter(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, target)))??;
    let endpoints = vec![Endpoint::ready(web.ips, Some(0))];
    cluster.apply(&Service::new("watch", vips, target, endpoints).with_node_port(node_port));
    cluster.sync()?;
    let (host, mut all) = (cluster.node(1), Vec::new());
    for (from, ips, port) in
        [(host, web.ips, target), (host, vips, 80), (&cluster.outside, addresses::node(1), node_port)]
    {
        for ip in ips.both() {
            let client = from.enter(|| TcpStream::connect_timeout(&(ip, port).into(), TIMEOUT))??;
            client.set_read_timeout(Some(TIMEOUT))?;
            all.push([client, listener.accept()?.0]);
        }
    }
    Ok(all)
}

/// Runs `work` while each connection sends one request after another.
fn while_busy(connections: &mut [Open], work: impl FnOnce() -> Result<()>) -> Result<()> {
    let (working, done) = channel::<()>();
    thread::scope(|scope| {
        let client = scope.spawn(move || {
            while done.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                connections.iter_mut().try_for_each(|open| open.check(client::SMALL))?;
            }
            connections.iter_mut().try_for_each(|open| open.check(BULK))
        });
        let worked = work();
        drop(working);
        worked.and(client.join().expect("the client does not panic"))
    })
}

#[test]
fn a_node_uses_flannel_until_it_has_moved_and_keeps_its_connections() -> Result<()> {
    let Some(program) = kube_proxy("migration::a_node_uses_flannel") else { return Ok(()) };
    let mut cluster = Cluster::new("kpmove", 2, PodNetwork::Overlay)?;
    cluster.add_flannel()?;
    cluster.node(1).sysctl("net/netfilter/nf_conntrack_udp_timeout", "600")?;
    cluster.configure("migrate_from_flannel = true")?;
    cluster.start_kube_proxy(&program, ProxyMode::Iptables)?;
    cluster.lab.hosts[0].start_agent()?;
    wait_for("the first node has moved", TIMEOUT, || {
        cluster
            .api
            .get("Node", "h1")
            .is_some_and(|node| node["metadata"]["annotations"]["overlay/vtep"].is_string())
    });
    let web = Endpoint::ready(cluster.add_pod(0, "web")?, Some(0));
    let _backend = Backend::serve(&cluster.pod("web").netns, "web", TARGET)?;
    cluster.apply(&Service::new("web", VIPS, TARGET, vec![web]).with_node_port(NODE_PORT));
    let mut busy = until("control: flannel works", TIMEOUT, || open(&cluster, Protocol::Tcp))?;
    let mut idle = open(&cluster, Protocol::Tcp)?;
    let watches = open_watches(&cluster)?;

    cluster.api.set_read_only(true);
    cluster.lab.hosts[1].start_agent()?;
    wait_for("the announcement fails", TIMEOUT, || {
        cluster.lab.hosts[1]
            .status()
            .is_ok_and(|status| status["problems"].to_string().contains("not_announced"))
    });
    cluster.add_pod(1, "client")?;
    idle.extend(open(&cluster, Protocol::Tcp)?);
    idle.extend(open(&cluster, Protocol::Udp)?);
    busy.extend(open(&cluster, Protocol::Tcp)?);

    while_busy(&mut busy, || {
        cluster.api.set_read_only(false);
        wait_healthy(&cluster.lab, TIMEOUT);
        if direct::is_forced() {
            direct::wait_direct(&cluster.lab.hosts.iter().collect::<Vec<_>>())?;
        }
        cluster.node(0).ip("link delete vx")?;
        until("overlay carries the traffic", TIMEOUT, || open(&cluster, Protocol::Tcp)).map(drop)
    })?;
    // The server sends first, so its node has recorded no return path.
    for [mut client, mut server] in watches {
        server.write_all(b"x")?;
        client.read_exact(&mut [0]).with_context(|| format!("{client:?} gets nothing from {server:?}"))?;
    }
    idle.iter_mut().try_for_each(|open| open.check(client::SMALL))
}
