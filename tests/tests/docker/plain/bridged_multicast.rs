//! Multicast in a network that was given only a subnet, whose default route uses Docker's gateway bridge.

use std::net::{Ipv4Addr, UdpSocket};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Receive as _, docker::CONVERGE_TIMEOUT, inside, until};

use super::{
    ComposeLab,
    bridged_ports::{CLIENT_PAUSE, create_with_controls},
    notes::has_no_notes,
    published::FUNCTIONS,
};
use crate::cli::status_field;

/// Multicast that names no interface follows the default route. It works on a bridge and with the remedy, and is otherwise noted.
pub(super) fn follows_the_default_route(site: &ComposeLab) -> Result<()> {
    const GROUP: Ipv4Addr = Ipv4Addr::new(239, 255, 0, 1);
    const PORT: u16 = 7400;
    create_with_controls(site)?;
    let socket = |name: &str, network: &str| {
        site.sh(0, &format!("docker run -d --name {name} --network {network} nginx"))?;
        let container = site.engine(0)?.containers(0, &format!("name={name}"))?.pop();
        let bind = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT));
        anyhow::Ok(inside(&container.context("the container does not run")?.netns, bind)??)
    };
    let is_delivered = |[sender, listener]: &[UdpSocket; 2]| {
        sender.send_to(b"hello", (GROUP, PORT))?;
        anyhow::Ok(listener.receive_from(&mut [0; 8]).is_ok())
    };
    let pair = |network: &str| {
        let pair = [socket(&format!("from-{network}"), network)?, socket(&format!("to-{network}"), network)?];
        pair[1].join_multicast_v4(&GROUP, &Ipv4Addr::UNSPECIFIED)?;
        pair[1].set_read_timeout(Some(CLIENT_PAUSE))?;
        anyhow::Ok(pair)
    };
    for network in ["control", "remedy"] {
        let pair = pair(network)?;
        until(&format!("a datagram arrives in {network}"), CONVERGE_TIMEOUT, || {
            ensure!(is_delivered(&pair)?, "none has arrived");
            Ok(())
        })?;
    }
    // A program that sends through each interface loses nothing.
    let everywhere = socket("everywhere", "other")?;
    site.prints(0, &format!("NAME=everywhere; {FUNCTIONS}; enter nft list tables"), "overlay-gateway")?;
    let on_eth0 = format!("NAME=everywhere; {FUNCTIONS}; enter ip route add 239.255.0.2 dev eth0");
    site.sh(0, &on_eth0)?;
    everywhere.send_to(b"hello", (Ipv4Addr::new(239, 255, 0, 2), PORT))?;
    everywhere.send_to(b"hello", (GROUP, PORT))?;
    has_no_notes(site)?;
    let pair = pair("subnet")?;
    until("the sender is noted", CONVERGE_TIMEOUT, || {
        let (is_delivered, notes) = (is_delivered(&pair)?, status_field(site.engine(0)?, "notes")?);
        ensure!(
            notes.contains("from-subnet") && notes.contains("uses multicast"),
            "delivered: {is_delivered}; {notes}"
        );
        Ok(())
    })?;
    // That multicast reaches the host, as with earlier releases. A route through `eth0` would end that.
    let bridge: Ipv4Addr = site
        .sh(0, "ip -4 -o address show docker_gwbridge | awk -F '[ /]+' '{ print $4 }'")?
        .trim()
        .parse()?;
    let on_host = site.engine(0)?.netns.bind_udp((Ipv4Addr::UNSPECIFIED, PORT))?;
    on_host.join_multicast_v4(&GROUP, &bridge)?;
    on_host.set_read_timeout(Some(CLIENT_PAUSE))?;
    let [sender, _] = pair;
    let to_host = [sender, on_host];
    until("a datagram arrives at the host", CONVERGE_TIMEOUT, || {
        ensure!(is_delivered(&to_host)?, "none has arrived");
        Ok(())
    })
}
