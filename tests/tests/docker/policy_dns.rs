//! What the rules of a service miss is reported: its DNS queries, and the first moment in a network without `-o policy`.

use std::{fs, iter, net::UdpSocket};

use anyhow::{Result, ensure};
use overlay_lab::{
    Receive as _,
    docker::{BUSYBOX, CONVERGE_TIMEOUT, StopSignal},
    until,
};

use crate::{
    cli::{is_ours, overlay, status_field, wait_reported},
    egress::allow,
    scenario::{NET, swarm},
};

/// The datagrams that have arrived, as text.
fn queries(server: &UdpSocket) -> Result<String> {
    server.set_nonblocking(true)?;
    let mut query = [0; 512];
    let next =
        || server.receive(&mut query).ok().map(|len| String::from_utf8_lossy(&query[..len]).into_owned());
    Ok(iter::from_fn(next).collect())
}

#[test]
fn dockerd_forwards_queries_unless_the_service_names_a_denied_resolver() -> Result<()> {
    if !is_ours("policy_dns::dockerd_forwards_queries_unless_the_service_names_a_denied_resolver") {
        return Ok(());
    }
    let lab = swarm("policydns")?;
    let (host, other) = (lab.engine(1)?, lab.manager()?);
    fs::write(host.path("/run/resolv.conf"), "nameserver 127.0.0.1\n")?;
    host.run(&["mount", "--bind", "/run/resolv.conf", "/etc/resolv.conf"])?;
    host.stop(StopSignal::Term)?;
    host.start_with(&[])?;
    host.wait()?;
    allow(host)?;
    let servers = [host.netns.bind_udp("127.0.0.1:53")?, other.netns.bind_udp((other.address, 53))?];
    lab.network_create(NET, &["--opt=egress", "--opt=policy"])?;
    let (label, dns) = ("--label=overlay.allow-to=none", format!("--dns={}", other.address));
    for (name, flags) in [("remedy", &[label, &dns][..]), ("labelled", &[label]), ("control", &[&dns])] {
        let script = format!("while true; do timeout 1 nslookup {name}.example; sleep 0.2; done");
        let flags = [flags, &["--constraint=node.hostname==h2"]].concat();
        lab.service_create(name, NET, &flags, &[BUSYBOX, "sh", "-c", &script])?;
        lab.wait_tasks(name, 1)?;
    }
    let mut seen = String::new();
    until("several queries of the others", CONVERGE_TIMEOUT, || {
        seen.extend([queries(&servers[0])?, queries(&servers[1])?]);
        ensure!(["labelled", "control"].iter().all(|name| seen.matches(name).count() >= 6), "{seen:?}");
        Ok(())
    })?;
    ensure!(!seen.contains("remedy"), "{seen:?}");
    wait_reported(other, "notes", &["labelled", "DNS queries"])?;
    ensure!(!status_field(other, "notes")?.contains("remedy"));

    for (name, allowed, is_warned) in [("closed", "none", true), ("open", "outside 53/udp", false)] {
        let add =
            ["policy", "add", name, "--network", NET, "--for", "service:control", "--allow-to", allowed];
        let added = overlay(other, &add)?;
        ensure!(added.to_string().contains("DNS queries") == is_warned, "{added}");
    }

    ensure!(!status_field(other, "notes")?.contains("policy_late"), "control");
    lab.network_create("unguarded", &[])?;
    lab.service_create(
        "first",
        "unguarded",
        &["--label=overlay.allow-from=none"],
        &[BUSYBOX, "sleep", "600"],
    )?;
    wait_reported(other, "notes", &["policy_late", "unguarded"])
}
