//! A client that sends to a container's former address is reported on the client's node.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use overlay_lab::until;
use overlay_tests::{
    fleet::{Fleet, v4, v6},
    support::container,
};

use crate::site::{ROUTED, TIMEOUT, fleet, ok, wait_healthy};

#[test]
fn a_client_of_a_former_address_is_reported_until_it_is_detached() -> Result<()> {
    let mut fleet = fleet("stale", ROUTED, &[(0, "proxy"), (0, "resolving"), (1, "db")]);
    let (hosts, netns) = (&fleet.lab.hosts, |name| &container(&fleet.lab, name).netns);
    let [former, current] = [3, 9].map(|number| [IpAddr::from(v4(number)), v6(number).into()]);
    ok(&hosts[1], "endpoint delete db");
    let flags = format!("--netns {} --ip {} --ip {}", netns("db").name(), current[0], current[1]);
    ok(&hosts[1], &format!("endpoint add --network blue --name db {flags}"));
    for current in current {
        until("the new address is reached", TIMEOUT, || {
            ensure!(netns("resolving").ping(current));
            Ok(())
        })?;
    }
    let moves =
        [0, 1].map(|family| format!("\"db\" has moved from {} to {}", former[family], current[family]));
    send_until_noted(&fleet, former, current, &moves)?;
    fleet.lab.hosts[0].restart_agent()?;
    send_until_noted(&fleet, former, current, &former.map(|ip| format!("no container has {ip}")))?;
    wait_healthy(&fleet);
    ok(&fleet.lab.hosts[0], "endpoint delete proxy");
    ensure!(notes(&fleet).is_empty(), "{:?}", notes(&fleet));
    Ok(())
}

/// Sends from `proxy` to the former addresses and from `resolving` to the current addresses, until the notes start with
/// these facts and name only `proxy`.
fn send_until_noted(
    fleet: &Fleet,
    former: [IpAddr; 2],
    current: [IpAddr; 2],
    facts: &[String; 2],
) -> Result<()> {
    let socket = container(&fleet.lab, "proxy").netns.bind_udp("[::]:0")?;
    let control = container(&fleet.lab, "resolving").netns.bind_udp("[::]:0")?;
    until("both addresses are reported", 2 * TIMEOUT, || {
        for (former, current) in former.into_iter().zip(current) {
            socket.send_to(b"request", (former, 5432))?;
            control.send_to(b"request", (current, 5432))?;
        }
        let notes = notes(fleet);
        let is_noted = |fact| {
            notes.iter().any(|note| note.starts_with(&format!("{fact}, and packets from \"proxy\" to")))
        };
        ensure!(facts.iter().all(is_noted), "{notes:?}");
        Ok(())
    })
}

fn notes(fleet: &Fleet) -> Vec<String> {
    let all = fleet.status(0).notes.into_iter();
    all.filter(|note| note.code == "stale_address").map(|note| note.message).collect()
}
