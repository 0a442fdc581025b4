//! A NodePort, and packets that fit the underlay, but not the pod network.

use anyhow::{Context as _, Result};
use overlay_lab::{
    kubernetes::{
        Backend, Cluster, Endpoint, Outcome, Protocol, Service, addresses,
        client::{self, Connection},
    },
    scaled,
};
use std::time::Duration;

/// The ICMP error names the node's address, but says nothing about the path to its VTEP.
#[test]
fn a_large_datagram_to_a_node_port_does_not_lower_the_mtu_between_nodes() -> Result<()> {
    let mut cluster = Cluster::start("kpmtu", 2)?;
    let web = cluster.add_pod(1, "web")?;
    let _backend = Backend::serve(&cluster.pod("web").netns, "web", 8080)?;
    let service = Service::new("web", addresses::cluster_ip(1), 8080, vec![Endpoint::ready(web, Some(1))]);
    cluster.apply(&service.with_node_port(30080));
    cluster.sync()?;
    let peer = addresses::node(1).v4;
    cluster.node(0).enter(|| Connection::open(Protocol::Udp, 0, (peer, 30080).into()))??.ask(1440)?;
    let route = cluster.node(0).ip(&format!("route get {peer}"))?;
    assert!(route.contains("mtu 1450"), "the kernel learned no path MTU: {route}");

    // A new agent reads the route at once.
    let host = &mut cluster.lab.hosts[0];
    host.stop_agent()?;
    host.start_agent()?;
    cluster.sync()?;
    let nodes = cluster.lab.hosts[0].query(&["node", "list"])?;
    let node = nodes.as_array().into_iter().flatten().find(|node| node["name"] == "h2");
    assert_eq!(node.context("h2 is not listed")?["mtu"], 1450, "{nodes}");
    Ok(())
}

#[test]
fn full_size_segments_pass_between_a_node_and_host_network_backends() -> Result<()> {
    let cluster = Cluster::start("kpmtuhost", 2)?;
    let _backends = [0, 1].map(|node| Backend::serve(cluster.node(node), "host", 8080).expect("a backend"));
    let endpoints = [0, 1].map(|node| Endpoint::ready(addresses::node(node), Some(node)));
    let service = Service::new("host", addresses::cluster_ip(1), 8080, endpoints.into());
    cluster.apply(&service.with_node_port(30080));
    cluster.sync()?;
    for ip in addresses::node(0).both() {
        let open = || Connection::open(Protocol::Tcp, 0, (ip, 30080).into());
        let mut connections =
            cluster.node(0).enter(|| (0..24).map(|_| open()).collect::<Result<Vec<_>, _>>())??;
        for connection in &mut connections {
            connection.request(1440);
        }
        client::wait(&mut connections, scaled(Duration::from_secs(2)))?;
        for connection in &connections {
            assert!(
                matches!(connection.outcome(), Outcome::Answered { .. }),
                "{ip}: {:?}",
                connection.outcome()
            );
        }
    }
    Ok(())
}
