//! The moment at which a node moves from flannel to overlay.

use std::time::Duration;

use anyhow::{Result, ensure};
use overlay_lab::{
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

/// Checks that the second node, its pods and the clients of its NodePort reach `web`.
fn check(cluster: &Cluster) -> Result<()> {
    let pods = cluster.pods.iter().filter(|pod| pod.node == 1).map(|pod| &pod.netns);
    let internal = pods
        .chain([cluster.node(1)])
        .flat_map(|from| [(from, cluster.pod("web").ips, TARGET), (from, VIPS, 80)]);
    for (from, ips, port) in internal.chain([(&cluster.outside, addresses::node(1), NODE_PORT)]) {
        for ip in ips.both() {
            let outcome = client::ask(from, Protocol::Tcp, (ip, port).into())?;
            ensure!(matches!(outcome, Outcome::Answered { .. }), "from {} to {ip}: {outcome:?}", from.name());
        }
    }
    Ok(())
}

fn ask(connection: &mut client::Connection) -> Result<()> {
    let outcome = connection.ask(client::SMALL)?;
    ensure!(matches!(outcome, Outcome::Answered { .. }), "{connection:?}");
    Ok(())
}

#[test]
fn a_node_uses_flannel_until_the_others_know_that_it_has_moved() -> Result<()> {
    let Some(program) = kube_proxy("migration::a_node_uses_flannel") else { return Ok(()) };
    let mut cluster = Cluster::new("kpmove", 2, PodNetwork::Overlay)?;
    cluster.add_flannel()?;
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
    until("control: flannel works", TIMEOUT, || check(&cluster))?;

    cluster.api.set_read_only(true);
    cluster.lab.hosts[1].start_agent()?;
    wait_for("the announcement fails", TIMEOUT, || {
        cluster.lab.hosts[1]
            .status()
            .is_ok_and(|status| status["problems"].to_string().contains("not_announced"))
    });
    cluster.add_pod(1, "client")?;
    check(&cluster)?;
    let mut open = Vec::new();
    for (from, to) in [
        (cluster.node(1), (cluster.pod("web").ips.v4, TARGET)),
        (&cluster.pod("client").netns, (cluster.pod("web").ips.v4, TARGET)),
        (&cluster.pod("client").netns, (VIPS.v4, 80)),
    ] {
        let mut connection = from.enter(|| client::Connection::open(Protocol::Tcp, 0, to.into()))??;
        ask(&mut connection)?;
        open.push(connection);
    }

    cluster.api.set_read_only(false);
    wait_healthy(&cluster.lab, TIMEOUT);
    cluster.node(0).ip("link delete vx")?;
    until("overlay carries the traffic", TIMEOUT, || check(&cluster))?;
    open.iter_mut().try_for_each(ask)
}
