//! The host's firewalls, which the agent changes from inside its unit's sandbox.

use anyhow::{Result, ensure};

use crate::{pings::Pings, site::BootedLab};

/// Debian's /etc/nftables.conf starts with `flush ruleset`.
pub(crate) fn nftables(site: &mut BootedLab) -> Result<()> {
    let pings = Pings::start(site)?;
    site.guest.sh("nft add table inet control; systemctl restart nftables")?;
    let tables = site.guest.sh("nft list tables")?;
    ensure!(!tables.contains("control"), "the ruleset was not flushed: {tables}");
    site.wait_working()?;
    pings.finish_without_loss(site, "restart of nftables.service")
}

/// Checks that a firewall blocks the host port while the agent is stopped, and that the agent opens it.
fn is_opened(site: &BootedLab, enable: &str, disable: &str) -> Result<()> {
    site.guest.sh(&format!("systemctl stop overlay; {enable}"))?;
    let blocked = site.check_host_port();
    site.guest.sh("systemctl start overlay")?;
    let opened = site.wait_working();
    site.guest.sh(disable)?;
    ensure!(blocked.is_err(), "control: the firewall does not block the host port");
    opened.and_then(|()| site.wait_working())
}

pub(crate) fn iptables_legacy(site: &mut BootedLab) -> Result<()> {
    is_opened(site, "iptables-legacy -P FORWARD DROP", "iptables-legacy -P FORWARD ACCEPT")
}

pub(crate) fn firewalld(site: &mut BootedLab) -> Result<()> {
    // Docker creates its zone when it starts beside firewalld.
    site.guest.sh("firewall-offline-cmd --add-port={4789/udp,7950/udp,7950/tcp}
         systemctl start firewalld; systemctl restart docker")?;
    let opened = site.wait_working().and_then(|()| {
        site.guest.sh("firewall-cmd --reload")?;
        site.wait_working()?;
        site.wait(|site| site.guest.sh("firewall-cmd --zone=docker --list-interfaces | grep ov-"))
    });
    site.guest.sh("systemctl stop firewalld")?;
    opened.and_then(|_| site.wait_working())
}
