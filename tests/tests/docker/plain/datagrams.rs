//! The UDP datagrams for a published port that NAT alone does not deliver, and Docker's bridge does: large datagrams and the LAN's broadcasts.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    Receive as _,
    docker::{CONVERGE_TIMEOUT, ROUTER},
    inside, until,
};

use super::{
    ComposeLab,
    published::{CREATE, HOST, add_ipv6},
    run_cases,
};
use crate::cli::{status_field, wait_reported};

const PORT: u16 = 5140;
const TARGET: u16 = 514;
const CODE: &str = "broadcast_not_forwarded";
/// How long a datagram may take.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A note stays for minutes, so the case with a note comes last.
#[test]
fn a_datagram_arrives_or_is_noted() -> Result<()> {
    run_cases(
        "datagrams",
        &[
            ("large_ipv4", large_ipv4),
            ("large_ipv6", large_ipv6),
            ("stopped_agent", stopped_agent),
            ("explained", explained),
            ("broadcast", broadcast),
            ("beside_a_server", beside_a_server),
            ("protected", protected),
        ],
    )
}

/// Publishes a port in a network that this command creates, and returns the server.
fn serve(site: &ComposeLab, create: &str) -> Result<UdpSocket> {
    site.sh(0, &format!("{create} logs"))?;
    start_server(site, "")
}

/// Replaces the server's container.
fn start_server(site: &ComposeLab, flags: &str) -> Result<UdpSocket> {
    let run = format!("docker run -d --name logs --network logs -p {PORT}:{TARGET}/udp {flags} nginx");
    site.sh(0, &format!("docker rm -f logs 2> /dev/null || :; {run}"))?;
    let container =
        site.engine(0)?.containers(0, "name=logs")?.pop().context("the container does not run")?;
    let server = inside(&container.netns, || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, TARGET)))??;
    server.set_read_timeout(Some(TIMEOUT))?;
    Ok(server)
}

/// An external client that has not learned the path's MTU. Linux sets DF on its datagrams unless it fragments them.
fn new_client(site: &ComposeLab) -> Result<UdpSocket> {
    let outside = &site.hosts.lab.underlay.netns;
    outside.ip("route flush cache")?;
    outside.ip("-6 route flush cache")?;
    let client = outside.bind_udp((Ipv6Addr::UNSPECIFIED, 0))?;
    client.set_broadcast(true)?;
    client.set_read_timeout(Some(TIMEOUT))?;
    Ok(client)
}

/// Sends one datagram, and returns the sender that the receiver sees.
fn deliver(from: &UdpSocket, to: SocketAddr, receiver: &UdpSocket, length: usize) -> Result<SocketAddr> {
    from.send_to(&vec![1; length], to)?;
    let (received, sender) =
        receiver.receive_from(&mut [0; 4096]).with_context(|| format!("{length} bytes to {to}"))?;
    ensure!(received == length, "{received} of {length} bytes arrive");
    Ok(sender)
}

fn first_datagram(site: &ComposeLab, server: &UdpSocket, to: IpAddr, length: usize) -> Result<SocketAddr> {
    deliver(&new_client(site)?, (to, PORT).into(), server, length)
}

fn wait_delivered(site: &ComposeLab, server: &UdpSocket, to: IpAddr, length: usize) -> Result<()> {
    until("a datagram arrives", CONVERGE_TIMEOUT, || first_datagram(site, server, to, length)).map(drop)
}

/// The lengths are on both sides of the network's MTU and of the LAN's MTU.
fn large_ipv4(site: &ComposeLab) -> Result<()> {
    let (host, outside) = (site.engine(0)?.address.into(), ROUTER);
    for create in ["docker network create", CREATE] {
        let server = serve(site, create)?;
        wait_delivered(site, &server, host, 1)?;
        for length in [1422, 1423, 1472, 1473, 4000] {
            first_datagram(site, &server, host, length).context(create.to_owned())?;
            let responder = new_client(site)?;
            let container =
                deliver(&server, (outside, responder.local_addr()?.port()).into(), &responder, 1)?;
            deliver(&responder, container, &server, length).with_context(|| format!("{create}: egress"))?;
        }
        site.clear()?;
    }
    Ok(())
}

fn large_ipv6(site: &ComposeLab) -> Result<()> {
    add_ipv6(site)?;
    let (server, host) = (serve(site, &format!("{CREATE} --ipv6"))?, HOST[0].parse()?);
    wait_delivered(site, &server, host, 1)?;
    [1402, 1403, 1452, 1453]
        .into_iter()
        .try_for_each(|length| first_datagram(site, &server, host, length).map(drop))
}

/// An earlier release may follow the stopped agent. It lowers the MTU of the host's port, which must not lose a client for good.
fn stopped_agent(site: &ComposeLab) -> Result<()> {
    let (server, host) = (serve(site, CREATE)?, site.engine(0)?.address);
    wait_delivered(site, &server, host.into(), 1472)?;
    site.hosts.stop_agent(0)?;
    let checked = (|| {
        site.sh(0, "ip link set $(ip -o link | grep -o 'ov[a-z2-7]*@ov-' | cut -d @ -f 1) mtu 1450")?;
        let client = new_client(site)?;
        ensure!(deliver(&client, (host, PORT).into(), &server, 1472).is_err(), "the first datagram arrives");
        deliver(&client, (host, PORT).into(), &server, 1472).context("the client has not learned the MTU")
    })();
    site.hosts.start_agent(0)?;
    checked?;
    wait_delivered(site, &server, host.into(), 1472)?;
    wait_reported(site.engine(0)?, "problems", &[])
}

/// `docker-proxy` relays the broadcasts on a bridge, and in a network with only a subnet.
fn broadcast(site: &ComposeLab) -> Result<()> {
    let (host, lan) = (site.engine(0)?.address, lan_broadcast(site)?);
    for create in ["docker network create", &format!("{CREATE} --subnet 10.61.0.0/24")] {
        wait_delivered(site, &serve(site, create)?, lan, 1).context(create.to_owned())?;
        site.clear()?;
    }
    site.sh(0, &format!("{CREATE} logs"))?;
    // The second container needs the port that the first one's proxy has had.
    for _ in 0..2 {
        let (server, client) = (start_server(site, "")?, new_client(site)?);
        let proxy = deliver(&client, (lan, PORT).into(), &server, 1)?;
        let replier = deliver(&server, proxy, &client, 2)?;
        ensure!((replier.ip().to_canonical(), replier.port()) == (host.into(), PORT), "{replier} replies");
        let sender = first_datagram(site, &server, host.into(), 3)?.ip().to_canonical();
        ensure!(sender == IpAddr::from(ROUTER), "unicast comes from {sender}");
    }
    Ok(())
}

/// A server at a loopback address keeps the agent from binding the port. Docker's bridge would refuse the container.
fn beside_a_server(site: &ComposeLab) -> Result<()> {
    let host = site.engine(0)?;
    let local_server = host.netns.bind_udp((Ipv4Addr::LOCALHOST, PORT))?;
    let server = serve(site, CREATE)?;
    wait_delivered(site, &server, host.address.into(), 1)?;
    site.reports(0, &format!("cannot relay the broadcasts for the published port {PORT}/udp"))?;
    drop(local_server);
    wait_delivered(site, &start_server(site, "")?, lan_broadcast(site)?, 1)?;
    wait_reported(host, "notes", &[])
}

/// A policy could not tell the sender of a relayed broadcast from the host.
fn protected(site: &ComposeLab) -> Result<()> {
    let host = site.engine(0)?;
    site.sh(0, &format!("{CREATE} logs"))?;
    let server = start_server(site, &format!("-l 'overlay.allow-from=10.77.0.0/24 {TARGET}/udp'"))?;
    wait_delivered(site, &server, host.address.into(), 1)?;
    ensure!(!status_field(host, "notes")?.contains(CODE), "a datagram that arrives is noted");
    ensure!(first_datagram(site, &server, lan_broadcast(site)?, 1).is_err(), "a broadcast arrives");
    site.reports(0, CODE)
}

/// The host's route lookups for such datagrams fail, although no route is at fault.
fn explained(site: &ComposeLab) -> Result<()> {
    serve(site, &format!("{CREATE} --subnet 10.61.0.0/24"))?;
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
