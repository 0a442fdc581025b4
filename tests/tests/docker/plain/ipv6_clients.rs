//! The IPv6 clients of the published ports of a container that has only IPv4, beside Docker's own proxy.

use std::{net::UdpSocket, ops::Range};

use anyhow::{Result, ensure};
use overlay_host::proxy::MAX_FLOWS;
use overlay_lab::{docker::CONVERGE_TIMEOUT, until};

use super::{
    ComposeLab,
    notes::has_no_notes,
    published::{ANSWER, CLIENT, CREATE, HOST, STOP_DNS, add_ipv6, start_dns},
    run_cases,
};
use crate::cli::wait_reported;

/// The client's first UDP port, and the number of flows that it opens at a time.
const FIRST_PORT: u16 = 10_000;
const BATCH: usize = 128;

#[test]
fn a_network_without_a_subnet_serves_ipv6_clients_as_a_bridge_does() -> Result<()> {
    run_cases("v6clients", &[("served", served), ("refused", refused), ("full", full)])
}

fn fetch(site: &ComposeLab, port: u16) -> Result<String> {
    let url = format!("http://[{}]:{port}", HOST[0]);
    site.hosts.lab.underlay.netns.run(&["timeout", "2", "busybox", "wget", "-qO-", &url])
}

fn wait_served(site: &ComposeLab, port: u16, server: &str) -> Result<()> {
    until(&format!("{server} responds at port {port}"), CONVERGE_TIMEOUT, || {
        let page = fetch(site, port)?;
        ensure!(page.starts_with(server), "the page is {page:?}");
        Ok(())
    })
}

fn run(site: &ComposeLab, name: &str, flags: &str) -> Result<()> {
    site.sh(0, &format!("docker run -d --name {name} --hostname {name} {flags} nginx")).map(drop)
}

fn served(site: &ComposeLab) -> Result<()> {
    add_ipv6(site)?;
    site.sh(0, &format!("docker network create control; {CREATE} ours"))?;
    for (network, port) in [("control", 8080), ("ours", 8081)] {
        run(site, network, &format!("--network {network} -p {port}:80 -p {port}:53/udp"))?;
        wait_served(site, port, network)?;
        site.sh(0, &format!("timeout 2 busybox wget -qO- 'http://[::1]:{port}'"))?;
    }
    start_dns(site, "ours", "")?;
    for server in HOST.map(|ip| format!("@{ip}")) {
        let printed =
            site.hosts.lab.underlay.netns.run(&["dig", "+short", &server, "-p", "8081", "a.test"])?;
        ensure!(printed.trim() == ANSWER, "{server} answers {printed:?}");
    }
    site.sh(0, STOP_DNS)?;

    site.hosts.stop_agent(0)?;
    site.hosts.start_agent(0)?;
    wait_served(site, 8081, "ours")?;
    site.sh(0, "docker rm -f ours")?;
    ensure!(fetch(site, 8081).is_err(), "the port stays open");
    run(site, "next", "--network ours -p 8081:80")?;
    wait_served(site, 8081, "next")?;
    has_no_notes(site)
}

/// The last flow is relayed, and the next client is refused and reported.
fn full(site: &ComposeLab) -> Result<()> {
    add_ipv6(site)?;
    site.sh(0, &format!("{CREATE} ours"))?;
    run(site, "busy", "--network ours -p 8080:80 -p 8080:53/udp")?;
    wait_served(site, 8080, "busy")?;
    let open_flows = |flows: Range<usize>| {
        site.hosts.lab.underlay.netns.enter(|| {
            flows.into_iter().try_for_each(|flow| {
                UdpSocket::bind((CLIENT, FIRST_PORT + flow as u16))?.send_to(b"x", (HOST[0], 8080)).map(drop)
            })
        })
    };
    // The proxy's socket buffer holds one batch.
    for first in (0..MAX_FLOWS - 1).step_by(BATCH) {
        open_flows(first..(first + BATCH).min(MAX_FLOWS - 1))??;
        site.prints(0, "ss -Hlun6 sport = 8080 | awk '{ print \"queued\", $2 }'", "queued 0")?;
    }
    ensure!(fetch(site, 8080)?.starts_with("busy"), "the last flow is not relayed");
    wait_reported(site.engine(0)?, "problems", &[])?;
    until("a client is refused", CONVERGE_TIMEOUT, || {
        open_flows(MAX_FLOWS - 1..MAX_FLOWS)??;
        ensure!(fetch(site, 8080).is_err(), "it is served");
        Ok(())
    })?;
    site.reports(0, "proxy_full")
}

/// The proxy hides the client's address, so a port gets no proxy where that could admit an unwanted client.
fn refused(site: &ComposeLab) -> Result<()> {
    add_ipv6(site)?;
    site.sh(0, &format!("{CREATE} ours; {CREATE} --subnet 10.61.0.0/24 -o publish earlier"))?;
    run(site, "labelled", "--network ours -p 8080:80 -l 'overlay.allow-from=10.77.0.0/24 80'")?;
    run(site, "ipv4", "--network ours -p 0.0.0.0:8081:80")?;
    run(site, "earlier", "--network earlier -p 8082:80")?;
    run(site, "open", "--network ours -p 8083:80")?;
    wait_served(site, 8083, "open")?;
    for port in 8080..8083 {
        until("an IPv4 client is served", CONVERGE_TIMEOUT, || site.fetch(0, port))?;
        ensure!(fetch(site, port).is_err(), "port {port} serves an IPv6 client");
    }
    site.reports(0, r#"\"labelled\" refuse IPv6 clients"#)?;
    site.sh(0, "overlay policy add closed --network ours --for endpoint:open --allow-from none")?;
    site.reports(0, r#"\"open\" refuse IPv6 clients"#)?;
    ensure!(fetch(site, 8083).is_err(), "the policy does not close the proxy");
    site.sh(0, "overlay policy delete closed")?;
    wait_served(site, 8083, "open")
}
