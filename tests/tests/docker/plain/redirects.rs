//! The host redirects a port to its own server, as a transparent proxy does. The control is a client on Docker's bridge.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_host::firewall::REDIRECT_ADDRESS;
use overlay_lab::{Receive as _, docker::CONVERGE_TIMEOUT, inside, until, when_released};

use super::{
    ComposeLab,
    notes::has_no_notes,
    published::{CREATE, add_ipv6},
};
use crate::cli::wait_reported;

/// No host has these addresses.
const EXTERNAL: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);
const EXTERNAL_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 9, 0, 0, 0, 0, 9);
const UDP_PORT: u16 = 7053;
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn reaches_the_host(site: &ComposeLab) -> Result<()> {
    let edit = |action| {
        let rule = format!("iptables -t nat {action} PREROUTING -d {EXTERNAL} -j REDIRECT");
        let rule_v6 = format!("ip6tables -t nat {action} PREROUTING -d {EXTERNAL_V6} -j REDIRECT");
        let udp = format!("-p udp --to-ports {UDP_PORT}");
        site.sh(0, &format!("{rule} -p tcp --to-ports 80; {rule} {udp}; {rule_v6} {udp}"))
    };
    add_ipv6(site)?;
    site.sh(0, &format!("{CREATE} --ipv6 shop; docker run -d --name own -h own --network host nginx"))?;
    site.sh(0, "docker run -d --name in-bridge nginx")?;
    // A published port turns `route_localnet` on, which changes the kernel's choice of a source address.
    site.sh(0, "docker run -d --name in-shop --network shop -p 7080:80 nginx")?;
    let route = format!("ip route get {} | grep -o 'src [^ ]*'", site.address(0, "in-shop")?);
    let subnet_route = format!("{} | grep -o 'src [^ ]*'", unused_address_route(site)?);
    let sources = || site.sh(0, &format!("{route}; {subnet_route}"));
    let before = sources()?;
    edit("-I")?;
    let checked = check(site).and_then(|()| {
        let after = sources()?;
        ensure!(after == before, "the host's source addresses have changed from {before:?} to {after:?}");
        Ok(())
    });
    checked.and(edit("-D").map(drop))
}

/// The command that prints the host's route to an address of the network at which this host has no container.
fn unused_address_route(site: &ComposeLab) -> Result<String> {
    let own: Ipv4Addr = site.address(0, "in-shop")?.parse()?;
    Ok(format!("ip route get {}", Ipv4Addr::from_bits(own.to_bits() ^ 0x20)))
}

fn check(site: &ComposeLab) -> Result<()> {
    let fetch =
        |container: &str, to: &str| format!("docker exec {container} timeout 2 wget -qO- http://{to}");
    for container in ["in-bridge", "in-shop"] {
        let client = site.address(0, container)?;
        site.prints(0, &fetch(container, &EXTERNAL.to_string()), &format!("own {client}"))?;
        exchange(site, container, (EXTERNAL, 53)).context(container)?;
    }
    exchange(site, "in-shop", (EXTERNAL_V6, 53)).context("IPv6")?;
    let host = site.engine(0)?;
    site.prints(0, &fetch("in-shop", &host.address.to_string()), "own ")?;
    exchange(site, "in-shop", (host.address, UDP_PORT)).context("without a redirection")?;
    let direct = site.sh(0, &fetch("in-shop", &REDIRECT_ADDRESS.to_string()));
    ensure!(direct.is_err(), "a container reaches the host at {REDIRECT_ADDRESS}");

    site.hosts.stop_agent(0)?;
    let without_agent = exchange(site, "in-shop", (EXTERNAL, 54)).context("without the agent");
    site.hosts.start_agent(0)?;
    without_agent?;
    site.sh(0, "nft delete table inet overlay-redirects")?;
    until("the table is restored", CONVERGE_TIMEOUT, || exchange(site, "in-shop", (EXTERNAL, 55)))?;
    wait_reported(host, "problems", &[])?;
    has_no_notes(site)
}

/// Sends a request from a container to a server on the host's wildcard address, which leaves the reply's source to the kernel. The
/// client keeps its port, so that a redirected flow must not be confused with a direct one.
fn exchange(site: &ComposeLab, container: &str, (ip, port): (impl Into<IpAddr>, u16)) -> Result<()> {
    let host = site.engine(0)?;
    let found =
        host.containers(0, &format!("name={container}"))?.pop().context("the container does not run")?;
    let server = host.netns.bind_udp((Ipv6Addr::UNSPECIFIED, UDP_PORT))?;
    let client = inside(&found.netns, || when_released(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 7054))))??;
    [&server, &client].into_iter().try_for_each(|socket| socket.set_read_timeout(Some(TIMEOUT)))?;
    client.connect((ip.into(), port))?;
    client.send(b"request")?;
    let (_, sender) = server.receive_from(&mut [0; 16]).context("the request is lost")?;
    server.send_to(b"reply", sender)?;
    client.receive_from(&mut [0; 16]).context("the reply is lost").map(drop)
}
