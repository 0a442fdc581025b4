//! `overlay docker serve`: standalone engines, each with the driver next to its host's agent.

use std::{collections::BTreeSet, time::Instant};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, Container, WEB},
    figure, until,
};

use crate::{
    cli::{is_ours, rows, status_field, text},
    rejections::check_rejections,
    standalone::{SOCKET, Standalone},
    steady::container,
};

/// The subnet that two networks share.
const SUBNET: &str = "10.60.0.0/24";
/// A Compose file for one host. The network belongs to the cluster, not to the project.
const PROJECT: &str = r#"
version: "2.4"
services:
  web:
    image: web:test
    stop_grace_period: 1s
    networks: [shop]
networks:
  shop:
    driver: overlay-ebpf
    driver_opts: {network: shop}
    ipam:
      driver: overlay-ebpf
      options: {network: shop}
      config: [{subnet: 10.61.0.0/24}]
"#;

#[test]
fn engines_without_a_swarm_share_the_networks_of_the_cluster() -> Result<()> {
    if !is_ours("serve::engines_without_a_swarm_share_the_networks_of_the_cluster") {
        return Ok(());
    }
    let standalone = Standalone::up("solo")?;
    // Two networks with the same subnet.
    for network in ["blue", "red"] {
        for host in [0, 1] {
            standalone.network_create(host, network, SUBNET, &[])?;
            for number in [1, 2] {
                let name = format!("{network}{number}");
                standalone.docker(host, &["run", "--detach", "--name", &name, "--network", network, WEB])?;
            }
        }
    }
    let (blue, red) = (webs(&standalone, "blue")?, webs(&standalone, "red")?);
    for (network, servers) in [("blue", &blue), ("red", &red)] {
        all_reach(&standalone, network, servers)?;
    }
    check_isolated(&standalone, &red, &blue)?;
    check_compose(&standalone)?;
    check_network_removal(&standalone, &["blue1", "blue2"])?;
    without_a_driver(&standalone)?;
    check_rejections(&standalone)?;
    check_lost_state(&standalone)
}

/// `status` names a network that the driver has forgotten, until the remedy is applied.
fn check_lost_state(standalone: &Standalone) -> Result<()> {
    let engine = standalone.lab.engine(1)?;
    let is_named = || -> Result<bool> {
        let reported = status_field(engine, "problems")? + &status_field(engine, "notes")?;
        Ok(reported.contains("docker network rm forgotten"))
    };
    let create = || standalone.network_create(1, "forgotten", "10.69.0.0/24", &[]);
    let start = || standalone.docker(1, &["run", "--detach", "--network", "forgotten", WEB]);
    create()?;
    ensure!(!is_named()?, "control: the driver knows the network");
    standalone.stop_driver(1)?;
    for name in ["docker.json", "docker.json.bak"] {
        std::fs::write(engine.path(format!("/var/lib/overlay/{name}")), "")?;
    }
    standalone.start_driver(1)?;
    until("the network is named", CONVERGE_TIMEOUT, || is_named()?.then_some(()).context("it is not"))?;
    ensure!(start().is_err(), "a container starts although status reports a problem");
    standalone.docker(1, &["network", "rm", "forgotten"])?;
    create()?;
    start()?;
    until("the problem has ended", CONVERGE_TIMEOUT, || (!is_named()?).then_some(()).context("it lasts"))
}

/// The four web servers of a network. Fails if two have the same address.
fn webs(standalone: &Standalone, network: &str) -> Result<Vec<Container>> {
    let mut found = Vec::new();
    for (host, number) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
        found.push(container(&standalone.lab, host, &format!("{network}{number}"))?);
    }
    let addresses = found.iter().map(|web| web.ip(network, false)).collect::<Result<BTreeSet<_>>>()?;
    ensure!(addresses.len() == found.len(), "two containers of {network} have one address: {addresses:?}");
    Ok(found)
}

/// Waits until every web server can fetch the page of every other.
fn all_reach(standalone: &Standalone, network: &str, servers: &[Container]) -> Result<()> {
    until(&format!("all of {network} reach each other"), CONVERGE_TIMEOUT, || {
        for (client, server) in servers.iter().flat_map(|one| servers.iter().map(move |other| (one, other))) {
            let page = page(standalone, client, server, network)?;
            ensure!(page == server.hostname, "{} has the page {page:?} of {server:?}", client.name);
        }
        Ok(())
    })
}

/// No client gets a page from the other network, although both use the same subnet.
fn check_isolated(standalone: &Standalone, clients: &[Container], others: &[Container]) -> Result<()> {
    for (client, server) in clients.iter().zip(others) {
        // The same address may also exist in the client's own network.
        let page = page(standalone, client, server, "blue").unwrap_or_default();
        let is_other = others.iter().any(|other| other.hostname == page);
        ensure!(!is_other, "{} has a page of another network: {page}", client.name);
    }
    Ok(())
}

fn page(standalone: &Standalone, client: &Container, server: &Container, network: &str) -> Result<String> {
    let url = format!("http://{}/", server.ip(network, false)?);
    standalone.lab.engine(client.host)?.exec(&client.id, &["timeout", "2", "wget", "-qO-", &url])
}

/// One Compose project per host, on a shared network.
fn check_compose(standalone: &Standalone) -> Result<()> {
    for engine in &standalone.lab.engines {
        engine.compose("shop", PROJECT, &["up", "--detach"])?;
    }
    let servers = standalone.lab.with_label("com.docker.compose.service=web")?;
    ensure!(servers.len() == 2, "expected two servers: {servers:?}");
    all_reach(standalone, "shop_shop", &servers)?;
    for engine in &standalone.lab.engines {
        engine.compose("shop", PROJECT, &["down"])?;
    }
    until("the network of the project is gone from the cluster", CONVERGE_TIMEOUT, || {
        let networks = rows(standalone.lab.engine(0)?, &["network", "list"])?;
        ensure!(networks.iter().all(|row| text(row, "name") != "shop"), "there are {networks:?}");
        Ok(())
    })
}

/// A network removed from one engine stays in the cluster while the other engine has containers on it.
fn check_network_removal(standalone: &Standalone, names: &[&str]) -> Result<()> {
    let names_of = |host: usize| -> Result<BTreeSet<String>> {
        let networks = rows(standalone.lab.engine(host)?, &["network", "list"])?;
        Ok(networks.iter().map(|row| text(row, "name").to_owned()).collect())
    };
    for (host, stays) in [(0, true), (1, false)] {
        standalone.docker(host, &[&["rm", "--force"], names].concat())?;
        standalone.docker(host, &["network", "rm", "blue"])?;
        until("the other host has the expected networks", CONVERGE_TIMEOUT, || {
            let networks = names_of(1 - host)?;
            ensure!(networks.contains("blue") == stays && networks.contains("red"), "there are {networks:?}");
            Ok(())
        })?;
    }
    Ok(())
}

/// A stopped driver must remove its socket, or the engine retries it for 15 s on every list command. A restarted driver
/// resumes its work.
fn without_a_driver(standalone: &Standalone) -> Result<()> {
    standalone.stop_driver(1)?;
    ensure!(!standalone.lab.engine(1)?.path(SOCKET).exists(), "the stopped driver left {SOCKET} behind");
    let start = Instant::now();
    let listed = standalone.docker(1, &["network", "ls", "--format", "{{.Name}}"])?;
    ensure!(listed.lines().any(|name| name == "red"), "the networks are {listed:?}");
    let took = start.elapsed();
    figure("standalone", "docker network ls without a driver", format!("{took:.1?}"));
    all_reach(standalone, "red", &webs(standalone, "red")?).context("without a driver")?;
    standalone.start_driver(1)?;
    standalone.docker(1, &["rm", "--force", "red1", "red2"])?;
    standalone.docker(1, &["network", "rm", "red"]).map(drop)
}
