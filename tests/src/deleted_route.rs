//! The traffic of a deleted route does not become egress.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, TcpStream},
    time::Duration,
};

use anyhow::Result;
use overlay_lab::{Netns, add_address, over_v4, wait_for};

use crate::{fleet::Fleet, support::Drops, tap::Tap};

const TIMEOUT: Duration = Duration::from_secs(20);
const DB: [&str; 2] = ["10.2.0.2", "fd00:2::2"];
const VIP: &str = "10.2.0.100";
/// A machine behind the default router, whose address is in the subnet of `back`.
const LAN: &str = "10.2.0.77";
/// A container in a network that never has a route to `front`, and a machine in a VPN.
const SHARED: &str = "10.3.0.2";
const SETUP: [&str; 3] = [
    "front --subnet 10.1.0.0/24 --subnet fd00:1::/64 --gateway 10.1.0.1 --gateway fd00:1::1 --egress",
    "back --subnet 10.2.0.0/24 --subnet fd00:2::/64 --gateway 10.2.0.1 --gateway fd00:2::1",
    "other --subnet 10.3.0.0/24 --gateway 10.3.0.1",
];

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// Deletes a route under open connections, and watches the default router.
pub fn check(is_encrypted: bool) -> Result<()> {
    let mut fleet = Fleet::forwarding("unreach", 1);
    let router = fleet.lab.add_machine("router", &[over_v4(9)[0], ip("fd88::9")])?;
    let host = &mut fleet.lab.hosts[0];
    add_address(&host.netns, "eth0", ip("fd88::1"), 64)?;
    host.netns.ip("route add default via 10.88.0.9")?;
    host.netns.ip("route add default via fd88::9")?;
    for address in [LAN, SHARED] {
        add_address(&router, "lo", ip(address), 32)?;
    }
    let attach = |number: usize| -> Result<Netns> {
        let network = SETUP[number - 1];
        host.cli(&format!("network create {network} --encrypted={is_encrypted}"))?;
        let name = network.split(' ').next().unwrap_or_default();
        let netns = Netns::new(&format!("ovt-unreach-{name}"))?;
        let v6 = if number < 3 { format!(" --ip fd00:{number}::2") } else { String::new() };
        let flags = format!("--netns {} --ip 10.{number}.0.2{v6}", netns.name());
        host.cli(&format!("endpoint add --network {name} --name {name} {flags}"))?;
        Ok(netns)
    };
    let [client, server, _other] = [attach(1)?, attach(2)?, attach(3)?];
    host.cli("route add front back")?;
    host.cli(&format!("service add db --network back --ip {VIP} --endpoint back"))?;
    wait_for("the control: egress works", TIMEOUT, || {
        client.ping(over_v4(9)[0]) && client.ping(ip("fd88::9"))
    });
    let listener = server.listen_tcp("[::]:5432")?;
    let mut open = Vec::new();
    for to in [DB[0], DB[1], VIP] {
        let mut stream = client.enter(|| TcpStream::connect_timeout(&(ip(to), 5432).into(), TIMEOUT))??;
        let mut accepted = listener.accept()?.0;
        stream.write_all(b"x").and_then(|()| accepted.read_exact(&mut [0]))?;
        open.push((stream, accepted));
    }

    let tap = Tap::start(&router, &["secret", "public"])?;
    let udp = [client.bind_udp("0.0.0.0:0")?, client.bind_udp("[::]:0")?];
    let mut drops = Vec::new();
    for change in ["route delete front back", "endpoint delete back", "network delete back", "restart"] {
        if change == "restart" {
            host.restart_agent()?;
        } else {
            host.cli(change)?;
        }
        let before = Drops::read(host);
        for (stream, _) in &mut open {
            stream.write_all(b"secret")?;
        }
        for to in [DB[0], DB[1], VIP].into_iter().chain(is_encrypted.then_some(SHARED)).map(ip) {
            udp[usize::from(to.is_ipv6())].send_to(b"secret", (to, 5432))?;
        }
        wait_for("the LAN is reachable", TIMEOUT, || client.ping(ip(LAN)));
        drops.push(before.since(host).count("not_routed", "front"));
    }
    assert_eq!(client.ping(ip(SHARED)), !is_encrypted);
    udp[0].send_to(b"public", (LAN, 5432))?;
    host.netns.ip("route add 10.3.0.0/24 via 10.88.0.9 table 52")?;
    host.netns.ip("rule add lookup 52")?;
    wait_for("the VPN is reachable", TIMEOUT, || client.ping(ip(SHARED)));
    let seen = tap.stop()?;
    assert!(seen["public"] > 0 && seen["secret"] == 0, "{seen:?}");
    assert!(drops.iter().all(|count| *count >= 3), "{drops:?}");
    Ok(())
}
