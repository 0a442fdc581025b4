//! The UDP datagrams for a published port that only Docker's bridge delivers: large datagrams and the LAN's broadcasts.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Receive as _, docker::CONVERGE_TIMEOUT, inside, until};

use super::{
    ComposeLab,
    published::{CREATE, HOST, add_ipv6},
    run_cases,
};
use crate::cli::status_field;

const PORT: u16 = 5140;
const CODE: &str = "datagram_too_large";
/// How long a datagram may take.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A note stays for minutes, so the cases with a note come last, and no host gets the same note twice.
#[test]
fn a_datagram_arrives_or_is_noted() -> Result<()> {
    run_cases(
        "datagrams",
        &[
            ("arrives", arrives),
            ("ipv4", ipv4),
            ("ipv6", ipv6),
            ("broadcast", broadcast),
            ("explained", explained),
        ],
    )
}

/// Publishes a port in a network that this command creates, and returns the server.
fn serve(site: &ComposeLab, host: usize, create: &str) -> Result<UdpSocket> {
    site.sh(
        host,
        &format!("{create} logs; docker run -d --name logs --network logs -p {PORT}:{PORT}/udp nginx"),
    )?;
    let container =
        site.engine(host)?.containers(host, "name=logs")?.pop().context("the container does not run")?;
    let server = inside(&container.netns, || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, PORT)))??;
    server.set_read_timeout(Some(TIMEOUT))?;
    Ok(server)
}

/// Sends a datagram from an external client that has not learned the path's MTU.
fn is_delivered(site: &ComposeLab, server: &UdpSocket, to: IpAddr, length: usize) -> Result<bool> {
    let outside = &site.hosts.lab.underlay.netns;
    outside.ip("route flush cache")?;
    let client = outside.bind_udp((Ipv6Addr::UNSPECIFIED, 0))?;
    client.set_broadcast(true)?;
    client.send_to(&vec![1; length], (to, PORT))?;
    Ok(server.receive_from(&mut [0; 4096]).is_ok_and(|(received, _)| received == length))
}

fn wait_delivered(site: &ComposeLab, server: &UdpSocket, to: IpAddr, length: usize) -> Result<()> {
    until(&format!("{length} bytes arrive at {to}"), CONVERGE_TIMEOUT, || {
        ensure!(is_delivered(site, server, to, length)?, "they are lost");
        Ok(())
    })
}

/// A bridge and the note's remedy deliver the largest datagram with DF. The two-line form delivers the sizes on both sides of its gap.
fn arrives(site: &ComposeLab) -> Result<()> {
    let (remedy, to) = (format!("{CREATE} --subnet 10.61.0.0/24"), site.engine(0)?.address.into());
    for (create, lengths) in
        [("docker network create", [1423, 1472]), (&remedy, [1423, 1472]), (CREATE, [1422, 1473])]
    {
        let server = serve(site, 0, create)?;
        lengths
            .into_iter()
            .try_for_each(|length| wait_delivered(site, &server, to, length))
            .context(create.to_owned())?;
        site.clear()?;
    }
    Ok(())
}

/// `largest` is the longest payload that fits the network's MTU.
fn is_noted(site: &ComposeLab, host: usize, flags: &str, to: IpAddr, largest: usize) -> Result<()> {
    let server = serve(site, host, &format!("{CREATE} {flags}"))?;
    wait_delivered(site, &server, to, largest)?;
    ensure!(!status_field(site.engine(host)?, "notes")?.contains(CODE), "a datagram that arrives is noted");
    ensure!(!is_delivered(site, &server, to, largest + 1)?, "a datagram above the MTU arrives");
    site.reports(host, CODE)
}

fn ipv4(site: &ComposeLab) -> Result<()> {
    is_noted(site, 1, "", site.engine(1)?.address.into(), 1422)
}

fn ipv6(site: &ComposeLab) -> Result<()> {
    add_ipv6(site)?;
    is_noted(site, 0, "--ipv6", HOST[0].parse()?, 1402)
}

/// `docker-proxy` relays the broadcasts, also in a network with only a subnet.
fn broadcast(site: &ComposeLab) -> Result<()> {
    const CODE: &str = "broadcast_not_forwarded";
    let host = site.engine(0)?;
    let lan = lan_broadcast(site)?;
    for create in ["docker network create", &format!("{CREATE} --subnet 10.61.0.0/24")] {
        wait_delivered(site, &serve(site, 0, create)?, lan, 1).context(create.to_owned())?;
        site.clear()?;
    }
    let server = serve(site, 0, CREATE)?;
    wait_delivered(site, &server, host.address.into(), 1)?;
    ensure!(!status_field(host, "notes")?.contains(CODE), "a datagram that arrives is noted");
    ensure!(!is_delivered(site, &server, lan, 1)?, "a broadcast arrives");
    site.reports(0, CODE)
}

/// The host's route lookups for such datagrams fail, although no route is at fault.
fn explained(site: &ComposeLab) -> Result<()> {
    serve(site, 0, &format!("{CREATE} --subnet 10.61.0.0/24"))?;
    let lan = lan_broadcast(site)?;
    for (to, kind) in [(IpAddr::from([239, 255, 0, 1]), "multicast"), (lan, "broadcast")] {
        let explain = format!("! overlay explain logs {to} {PORT}/udp");
        site.prints(0, &explain, &format!("is for the {kind} address {to}"))?;
    }
    Ok(())
}

fn lan_broadcast(site: &ComposeLab) -> Result<IpAddr> {
    Ok(Ipv4Addr::from_bits(site.engine(0)?.address.to_bits() | 0xff).into())
}
