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
    standalone::{DRIVER, Standalone},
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

/// Whether a test can run here. If not, reports the test as skipped.
fn can_run(test: &str) -> Result<bool> {
    if !has_wireguard()? {
        skip(test, "this kernel has no WireGuard; `cargo xtask test vm` has it");
        return Ok(false);
    }
    Ok(is_ours(test))
}

#[test]
fn opt_encrypted_leaves_no_plaintext_on_the_underlay() -> Result<()> {
    const NAME: &str = "encrypted::opt_encrypted_leaves_no_plaintext_on_the_underlay";
    if !can_run(NAME)? {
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

/// In a network without a subnet, a host connects to the containers of other hosts.
#[test]
fn a_hosts_connection_to_a_remote_container_is_encrypted() -> Result<()> {
    if !can_run("encrypted::a_hosts_connection_to_a_remote_container_is_encrypted")? {
        return Ok(());
    }
    let hosts = Standalone::up("host-secret")?;
    let serve = format!("echo {} > /index.html; exec httpd -f -p 80 -h /", MARKS[0]);
    // Translation would replace the programs. Under emulation, a new network waits for that longer than the driver's timeout.
    for (network, option, is_encrypted) in
        [("clear", "routing=vxlan", false), ("secret", "encrypted=true", true)]
    {
        for host in [0, 1] {
            hosts.docker(
                host,
                &["network", "create", "-d", DRIVER, "--ipam-driver", DRIVER, "-o", option, network],
            )?;
            hosts.docker(
                host,
                &["run", "-d", "--network", network, "--name", network, BUSYBOX, "sh", "-c", &serve],
            )?;
        }
        let url = format!("http://{}/", container(&hosts.lab, 1, network)?.ip(network, false)?);
        let tap = Tap::start(&hosts.lab.underlay.netns, MARKS)?;
        let fetch = || hosts.lab.engine(0)?.run(&["timeout", "20", "busybox", "wget", "-qO-", &url]);
        let page = until("the container replies to the host", CONVERGE_TIMEOUT, fetch)?;
        let found = tap.stop()?[MARKS[0]];
        ensure!(page.trim() == MARKS[0], "the page is {page:?}");
        ensure!((found == 0) == is_encrypted, "{found} markers of {network} were captured");
    }
    Ok(())
}
