//! A client that sends to a container's former address is reported on the client's node.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use overlay_lab::until;
use overlay_tests::{
    fleet::{v4, v6},
    support::container,
};

use crate::site::{ROUTED, TIMEOUT, fleet, ok, wait_healthy};

#[test]
fn a_client_of_a_former_address_is_reported_until_it_is_detached() -> Result<()> {
    let fleet = fleet("stale", ROUTED, &[(0, "proxy"), (0, "resolving"), (1, "db")]);
    let (hosts, netns) = (&fleet.lab.hosts, |name| &container(&fleet.lab, name).netns);
    let [former, current] = [3, 9].map(|number| [IpAddr::from(v4(number)), v6(number).into()]);
    ok(&hosts[1], "endpoint delete db");
    let flags = format!("--netns {} --ip {} --ip {}", netns("db").name(), current[0], current[1]);
    ok(&hosts[1], &format!("endpoint add --network blue --name db {flags}"));
    let notes = || -> Vec<String> {
        let all = fleet.status(0).notes.into_iter();
        all.filter(|note| note.code == "stale_address").map(|note| note.message).collect()
    };
    let socket = netns("proxy").bind_udp("[::]:0")?;
    until("both former addresses are reported", 2 * TIMEOUT, || {
        for (former, current) in former.into_iter().zip(current) {
            socket.send_to(b"request", (former, 5432))?;
            ensure!(netns("resolving").ping(current));
            let expected =
                format!("\"db\" has moved from {former} to {current}, and packets from \"proxy\" to");
            ensure!(notes().iter().any(|note| note.starts_with(&expected)), "{:?}", notes());
        }
        Ok(())
    })?;
    wait_healthy(&fleet);
    ok(&hosts[0], "endpoint delete proxy");
    ensure!(notes().is_empty(), "{:?}", notes());
    Ok(())
}
