//! Broadcast and multicast in Docker networks, and `-o multicast=false`.

use std::{
    net::{IpAddr, Ipv4Addr, UdpSocket},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    Receive as _,
    docker::{BUSYBOX, CONVERGE_TIMEOUT, Container},
    inside, until, when_released,
};

use crate::{
    cli::{is_ours, refused, rows, text},
    standalone::Standalone,
};

const PORT: u16 = 5007;
const GROUP: Ipv4Addr = Ipv4Addr::new(239, 1, 2, 3);

#[test]
fn multicast_option_enables_and_disables_multicast() -> Result<()> {
    if !is_ours("multicast::multicast_option_enables_and_disables_multicast") {
        return Ok(());
    }
    let standalone = Standalone::up("groups")?;
    for (network, subnet, options) in [
        ("loud", "10.60.0.0/24", &["--opt", "multicast=true"][..]),
        ("quiet", "10.61.0.0/24", &["--opt", "multicast=false"]),
    ] {
        for host in 0..2 {
            standalone.network_create(host, network, subnet, options)?;
            let name = format!("{network}{host}");
            let run = ["run", "--detach", "--name", &name, "--network", network, BUSYBOX, "sleep", "1000000"];
            standalone.docker(host, &run)?;
        }
    }
    for engine in &standalone.lab.engines {
        let networks = rows(engine, &["network", "list"])?;
        for (network, multicast) in [("loud", true), ("quiet", false)] {
            let row = networks.iter().find(|row| text(row, "name") == network).context("it is not listed")?;
            ensure!(row["multicast"] == multicast, "{}: {row}", engine.name);
        }
    }
    let two = |network: &str| -> Result<[Container; 2]> {
        let one = |host: usize| {
            let found = standalone.lab.engine(host)?.containers(host, &format!("name={network}{host}"))?;
            found.into_iter().next().context("the container does not run")
        };
        Ok([one(0)?, one(1)?])
    };
    let [from, to] = two("loud")?;
    for group in [GROUP, Ipv4Addr::BROADCAST] {
        until("a datagram reaches the member", CONVERGE_TIMEOUT, || {
            ensure!(is_delivered(&from, &to, "loud", group)?, "{group} is not delivered");
            Ok(())
        })?;
    }
    let [from, to] = two("quiet")?;
    for group in [GROUP, Ipv4Addr::BROADCAST] {
        for _ in 0..3 {
            ensure!(!is_delivered(&from, &to, "quiet", group)?, "{group} is delivered");
        }
    }
    refused(
        standalone.network_create(0, "wrong", "10.62.0.0/24", &["--opt", "multicast=no"]),
        &["\"multicast\"", "neither true nor false"],
    )
}

/// Whether a container that has joined `group` receives a datagram from another container.
fn is_delivered(from: &Container, to: &Container, network: &str, group: Ipv4Addr) -> Result<bool> {
    let IpAddr::V4(own) = to.ip(network, false)? else { anyhow::bail!("no IPv4 address") };
    let source = from.ip(network, false)?;
    let socket = inside(&to.netns, || -> Result<UdpSocket> {
        let socket = when_released(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)))?;
        if group.is_multicast() {
            socket.join_multicast_v4(&group, &own)?;
        }
        socket.set_read_timeout(Some(Duration::from_millis(500)))?;
        Ok(socket)
    })??;
    // Give the membership time to propagate. This cannot wait for a condition, as it must never propagate in the quiet
    // network.
    thread::sleep(Duration::from_millis(500));
    inside(&from.netns, || -> Result<()> {
        let socket = UdpSocket::bind((source, 0))?;
        socket.set_broadcast(true)?;
        socket.send_to(b"hello", (group, PORT))?;
        Ok(())
    })??;
    Ok(socket.receive_from(&mut [0; 16]).is_ok_and(|(_, sender)| sender.ip() == source))
}
