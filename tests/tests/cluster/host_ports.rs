//! The host ports of containers, beside the sockets of the host and of the agent.

use std::{
    net::{Ipv4Addr, UdpSocket},
    ops::RangeInclusive,
};

use anyhow::Result;
use overlay_lab::{
    kubernetes::{Backend, Outcome, Protocol, client},
    wait_for,
};
use overlay_tests::{
    fleet::{BLUE, Fleet, v4},
    support::container,
};
use overlay_user::path_probe::FLOWS;
use serde_json::json;

use crate::site::{TIMEOUT, ok, wait_healthy};

/// The container `web` on the first host, in a network like Docker's with `-o publish`.
fn start(name: &str, hosts: u8) -> Result<(Fleet, Backend)> {
    let mut fleet = Fleet::forwarding(name, hosts);
    let network = json!({ "name": BLUE, "subnets": ["10.1.0.0/16"], "gateways": ["10.1.0.254"], "egress": true, "publish": true });
    fleet.post(0, "/v1/networks", &network)?;
    fleet.lab.declare_network(BLUE, 42, &["10.1.0.0/16"]);
    fleet.lab.declare_container(0, BLUE, "web", &[v4(1).into()])?;
    fleet.lab.bind_all()?;
    // Docker's driver waits for the same.
    wait_for("the host's interface", TIMEOUT, || {
        fleet.lab.hosts[0].netns.run(&["nft", "list table inet overlay"]).is_ok()
    });
    let backend = Backend::serve(&container(&fleet.lab, "web").netns, "web", 80)?;
    Ok((fleet, backend))
}

fn publish(fleet: &Fleet, protocol: &str, ports: RangeInclusive<u16>) -> Result<()> {
    let ports: Vec<_> =
        ports.map(|port| json!({ "protocol": protocol, "port": port, "target": 80 })).collect();
    Ok(fleet.post(0, "/v1/endpoints/web/ports", &json!({ "ports": ports })).map(drop)?)
}

#[test]
fn a_server_on_loopback_keeps_its_clients() -> Result<()> {
    let (fleet, _web) = start("hploopback", 1)?;
    let (host, local) = (&fleet.lab.hosts[0], (Ipv4Addr::LOCALHOST, 5432).into());
    let _server = Backend::serve_at(&host.netns, "host", local)?;
    publish(&fleet, "tcp", 5432..=5433)?;
    for (to, expected) in
        [(local, "host"), ((host.vtep, 5432).into(), "web"), ((local.ip(), 5433).into(), "web")]
    {
        let outcome = client::ask(&host.netns, Protocol::Tcp, to)?;
        assert!(
            matches!(&outcome, Outcome::Answered { backend, .. } if backend == expected),
            "{to}: {outcome:?}"
        );
    }
    assert!(host.cli("status")?.contains("at 127.0.0.1 it stays with the server"));
    publish(&fleet, "tcp", 5433..=5433)?;
    assert!(!host.cli("status")?.contains("127.0.0.1"));
    Ok(())
}

#[test]
fn a_client_on_loopback_has_the_address_of_the_node() -> Result<()> {
    let (fleet, _web) = start("hpsource", 1)?;
    let host = &fleet.lab.hosts[0];
    host.netns.ip("address add 192.0.2.7/32 dev lo")?;
    publish(&fleet, "tcp", 8080..=8080)?;
    let outcome = client::ask(&host.netns, Protocol::Tcp, (Ipv4Addr::LOCALHOST, 8080).into())?;
    assert_eq!(outcome, Outcome::Answered { backend: "web".to_owned(), source: host.vtep });
    Ok(())
}

#[test]
fn no_range_collides_with_the_probes() -> Result<()> {
    let (fleet, _web) = start("hprange", 2)?;
    let (host, peer) = (&fleet.lab.hosts[0], &fleet.lab.hosts[1]);
    wait_for("the sockets of the probes", TIMEOUT, || {
        host.netns.run(&["cat", "/proc/net/udp"]).is_ok_and(|sockets| sockets.lines().count() > FLOWS)
    });
    // Podman and Docker bind a range themselves.
    let is_taken = |port: &u16| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, *port)).is_err();
    assert_eq!(host.netns.enter(|| (10_000..=u16::MAX).filter(is_taken).collect::<Vec<_>>())?, [0; 0]);
    for range in [50_000..=51_000, 4800..=4830] {
        publish(&fleet, "udp", range.clone())?;
        for port in range.step_by(10) {
            let outcome = client::ask(&peer.netns, Protocol::Udp, (host.vtep, port).into())?;
            assert!(matches!(outcome, Outcome::Answered { .. }), "{port}: {outcome:?}");
        }
    }
    ok(host, "check");
    wait_healthy(&fleet);
    Ok(())
}
