//! An upgrade from the latest release, or from 0.3.0 with its rule per port, keeps the open connections to every kind of frontend.

use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, ensure};
use overlay_lab::{
    Host, Netns, Release,
    kubernetes::{
        Backend, Cluster, Endpoint, Outcome, PodNetwork, Protocol, Service, addresses,
        client::{self, Connection, SMALL},
    },
    until,
};
use overlay_tests::{
    fleet::{BLUE, Fleet, v4},
    support::container,
};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(20);
/// This many ports of each kind need a map.
const PORTS: u16 = 6;

/// Opens a connection to each port, and uses them all while the host changes to `binary`.
fn upgrade(host: &mut Host, binary: &Path, client: &Netns, ports: &[u16]) -> Result<()> {
    let (mut open, ip): (_, IpAddr) = (Vec::new(), host.vtep);
    for to in ports.iter().map(|port| SocketAddr::new(ip, *port)) {
        open.push(until(&format!("{to} is open"), TIMEOUT, || {
            let mut connection = client.enter(|| Connection::open(Protocol::Tcp, 0, to))??;
            let first = connection.ask(SMALL)?;
            ensure!(matches!(first, Outcome::Answered { .. }), "{first:?}");
            Ok((to, connection, first))
        })?);
    }
    let mut assert_alive = || {
        for (to, connection, first) in &mut open {
            assert_eq!(connection.ask(SMALL).expect("asked"), *first, "the open connection to {to}");
            assert_eq!(client::ask(client, Protocol::Tcp, *to).expect("asked"), *first, "a new one to {to}");
        }
    };
    let has_maps =
        |host: &Host| anyhow::Ok(host.netns.run(&["nft", "list table inet overlay"])?.contains(" map {"));
    let before = host.status()?["version"].take();
    host.stop_agent()?;
    binary.clone_into(&mut host.overlay);
    host.spawn_agent()?;
    until("the new rules", 3 * TIMEOUT, || {
        assert_alive();
        ensure!(has_maps(host)?);
        let status = host.status()?;
        ensure!(
            status["version"] != before && status["audit"]["runs"] != 0,
            "the new agent has not audited them"
        );
        host.cli("status")
    })?;
    assert_alive();
    Ok(())
}

#[test]
fn host_ports_published_ports_and_mesh_ports_stay_open() -> Result<()> {
    let name = "frontends::host_ports_published_ports_and_mesh_ports_stay_open";
    Release::LATEST.binary(name).map_or(Ok(()), upgrade_plain_host)
}

#[test]
fn node_ports_stay_open() -> Result<()> {
    Release::LATEST.binary("frontends::node_ports_stay_open").map_or(Ok(()), upgrade_kubernetes_node)
}

#[test]
fn the_ports_of_an_earlier_release_stay_open() -> Result<()> {
    let name = "frontends::the_ports_of_an_earlier_release_stay_open";
    let Some(previous) = Release::R3212c772.binary(name) else { return Ok(()) };
    upgrade_plain_host(previous.clone())?;
    upgrade_kubernetes_node(previous)
}

fn upgrade_plain_host(previous: PathBuf) -> Result<()> {
    let mut fleet = Fleet::unstarted("cports", 1);
    let current = std::mem::replace(&mut fleet.lab.hosts[0].overlay, previous);
    fleet.lab.hosts[0].netns.enable_forwarding()?;
    fleet.lab.start_agents()?;
    let network = json!({ "name": BLUE, "subnets": ["10.1.0.0/16"], "gateways": ["10.1.0.254"], "egress": true, "publish": true });
    fleet.post(0, "/v1/networks", &network)?;
    fleet.lab.declare_network(BLUE, 42, &["10.1.0.0/16"]);
    fleet.lab.declare_container(0, BLUE, "web", &[v4(1).into()])?;
    fleet.lab.bind_all()?;
    let _backend = Backend::serve(&container(&fleet.lab, "web").netns, "web", 80)?;
    fleet.lab.hosts[0].cli("service add web --network blue --endpoint web")?;
    let ports: Vec<_> =
        (8000..8000 + PORTS).map(|port| json!({ "protocol": "tcp", "port": port, "target": 80 })).collect();
    fleet.post(0, "/v1/endpoints/web/ports", &json!({ "ports": ports }))?;
    for (first, mesh_vni) in [(8100, None), (8200, Some(4096))] {
        for port in first..first + PORTS {
            let request = json!({ "port": port, "service": "web", "target": 80, "managed": mesh_vni.is_some(), "mesh_vni": mesh_vni });
            fleet.post(0, "/v1/published", &request)?;
        }
    }
    let client = Netns::new("ovt-cports-outside")?;
    fleet.lab.underlay.attach(&client, "eth0", addresses::OUTSIDE.v4.into(), 24, "outside")?;
    upgrade(&mut fleet.lab.hosts[0], &current, &client, &[8000, 8100, 8200])?;
    let (host, web) = (&fleet.lab.hosts[0], &container(&fleet.lab, "web").netns);
    let _server = Backend::serve(&host.netns, "host", 5432)?;
    let reaches =
        |ip| matches!(client::ask(web, Protocol::Tcp, (ip, 5432).into()), Ok(Outcome::Answered { .. }));
    let reached = [host.vtep, [10, 1, 0, 254].into()].map(reaches);
    ensure!(reached == [true, false], "an upgrade must not make the gateway stand for the host: {reached:?}");
    Ok(())
}

fn upgrade_kubernetes_node(previous: PathBuf) -> Result<()> {
    let mut cluster = Cluster::new("cnodeports", 1, PodNetwork::Overlay)?;
    let current = std::mem::replace(&mut cluster.lab.hosts[0].overlay, previous);
    cluster.start_agents()?;
    let web = cluster.add_pod(0, "web")?;
    let _backends =
        [Backend::serve(&cluster.pod("web").netns, "web", 80)?, Backend::serve(cluster.node(0), "host", 80)?];
    for (index, ips) in (0..PORTS).zip([web, addresses::node(0)].into_iter().cycle()) {
        let service = Service::new(
            &format!("s{index}"),
            addresses::cluster_ip(index + 1),
            80,
            vec![Endpoint::ready(ips, Some(0))],
        );
        cluster.apply(&service.with_node_port(30_000 + index));
    }
    upgrade(&mut cluster.lab.hosts[0], &current, &cluster.outside, &[30_000, 30_001])
}
