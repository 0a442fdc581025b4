//! Networks created with Docker's `--opt encrypted`.

use std::{net::UdpSocket, process::Command};

use anyhow::{Result, ensure};
use overlay_lab::{
    Netns,
    docker::{BUSYBOX, CONVERGE_TIMEOUT},
    inside, skip, until,
};
use overlay_tests::tap::Tap;

use crate::{
    cli::{is_ours, overlay},
    scenario::lab,
    steady::container,
};

const MARKS: &[&str] = &["mark-docker"];
/// A closed port.
const CLOSED: u16 = 9;

/// Whether the kernel has WireGuard.
pub(crate) fn has_wireguard() -> Result<bool> {
    // Load the module in case it is not loaded on demand.
    let _absent = Command::new("modprobe").arg("wireguard").output();
    Ok(Netns::new("ovd-has-wireguard")?.ip("link add wg0 type wireguard").is_ok())
}

#[test]
fn opt_encrypted_leaves_no_plaintext_on_the_underlay() -> Result<()> {
    const NAME: &str = "encrypted::opt_encrypted_leaves_no_plaintext_on_the_underlay";
    if !is_ours(NAME) {
        return Ok(());
    }
    if !has_wireguard()? {
        skip(NAME, "this kernel has no WireGuard; `cargo xtask test vm` has it");
        return Ok(());
    }
    let lab = lab("encrypted", 2, true)?;
    for engine in &lab.engines {
        until("the agent is ready", CONVERGE_TIMEOUT, || overlay(engine, &["status"]))?;
    }
    for (network, options, is_plaintext) in
        [("clear", &[][..], true), ("secret", &["--opt", "encrypted"], false)]
    {
        lab.network_create(network, options)?;
        let names = ["one", "two"].map(|name| format!("{name}-{network}"));
        for (host, name) in names.iter().enumerate() {
            let run = ["run", "--detach", "--network", network, "--name", name, BUSYBOX, "sleep", "1000000"];
            lab.engine(host)?.docker(&run)?;
        }
        let (from, to) = (container(&lab, 0, &names[0])?, container(&lab, 1, &names[1])?.ip(network, false)?);
        let tap = Tap::start(&lab.underlay.netns, MARKS)?;
        until("a ping reply", CONVERGE_TIMEOUT, || {
            lab.engine(0)?.exec(&names[0], &["ping", "-c", "1", "-W", "5", &to.to_string()])
        })?;
        inside(&from.netns, || {
            anyhow::Ok(UdpSocket::bind("0.0.0.0:0")?.send_to(MARKS[0].as_bytes(), (to, CLOSED))?)
        })??;
        let found = tap.stop()?[MARKS[0]];
        ensure!((found > 0) == is_plaintext, "{found} markers of {network} were captured");
    }
    Ok(())
}
