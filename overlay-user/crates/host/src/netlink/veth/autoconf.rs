//! Turns off IPv6 address autoconfiguration (SLAAC) in containers, and router advertisements on the host.
//!
//! The kernel would prefer an autoconfigured address as the source, and the anti-spoofing check would drop it. Netlink
//! cannot change the setting, so the client that attaches the container does, from inside its namespace, or else the agent's helper.

use std::{error::Error, fs, io, net::IpAddr, path::Path};

use ipnet::{IpNet, Ipv6Net};
use netlink_packet_route::{RouteNetlinkMessage, address::AddressHeaderFlags};
use overlay_common::MacAddr;
use overlay_model::tables::Ifindex;

use super::super::{
    links::{Link, addresses, link_by_index, link_by_name},
    socket::{Rtnl, Verb},
};
use crate::netns::{self, NamespaceFds};

/// The length of a prefix for autoconfiguration (RFC 4862 section 5.5.3).
const PREFIX_LENGTH: u8 = 64;

/// Turns autoconfiguration off on a container's new interface, unless the endpoint's `allowed_ips` can cover such an
/// address. A failure is only logged: it matters only in a network with a router that advertises a prefix.
pub async fn disable_autoconf(netns: &Path, ifname: &str, allowed_ips: &[String]) {
    if let Err(error) = disable(netns, ifname, allowed_ips).await {
        tracing::warn!(ifname, %error, "cannot turn off IPv6 address autoconfiguration in the container");
    }
}

async fn disable(netns: &Path, ifname: &str, allowed_ips: &[String]) -> Result<(), Box<dyn Error>> {
    let namespace = netns::open(netns)?;
    let Some(link) = link_by_name(&namespace.connect()?, ifname).await? else { return Ok(()) };
    let allowed = allowed_ips
        .iter()
        .filter_map(|allowed| allowed.parse().or_else(|_| allowed.parse::<IpAddr>().map(IpNet::from)).ok());
    if link.mac.is_some_and(|mac| may_autoconfigure(mac, allowed)) {
        return Ok(());
    }
    disable_on(&namespace, &link).await
}

/// Finds the peer of one of the host's devices among all namespaces, and turns its autoconfiguration off.
pub(crate) async fn disable_on_peer(port: Ifindex) -> Result<NamespaceFds, Box<dyn Error>> {
    let peer = link_by_index(&Rtnl::open()?, port).await?.and_then(|port| port.peer);
    let (peer, namespace) = (peer.ok_or("its interface is gone")?, netns::of_peer(port)?);
    let link = link_by_index(&namespace.connect()?, peer).await?.ok_or("its interface is gone")?;
    disable_on(&namespace, &link).await.map(|()| namespace)
}

async fn disable_on(namespace: &NamespaceFds, link: &Link) -> Result<(), Box<dyn Error>> {
    let rtnl = namespace.connect()?;
    match namespace.enter(|| turn_off(&link.name, "autoconf")) {
        // The interface has no IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    }
    // The interface is up, so a router may have replied to its solicitation already.
    for address in addresses(&rtnl).await? {
        let is_permanent = address.message.header.flags.contains(AddressHeaderFlags::Permanent);
        if address.ifindex == link.ifindex && address.ip.is_ipv6() && !is_permanent {
            rtnl.request(RouteNetlinkMessage::DelAddress(address.message), Verb::Plain).await?;
        }
    }
    Ok(())
}

/// Makes the host's interface in a network ignore router advertisements, which would also change the host's routes.
pub(super) fn ignore_advertisements(ifname: &str) {
    if let Err(error) = turn_off(ifname, "accept_ra") {
        // The DaemonSet has a read-only /proc/sys, but no pod may send them.
        tracing::debug!(ifname, %error, "cannot turn off accept_ra");
    }
}

/// Turns off an IPv6 setting of a device in the calling thread's namespace.
fn turn_off(ifname: &str, setting: &str) -> io::Result<()> {
    fs::write(format!("/proc/sys/net/ipv6/conf/{ifname}/{setting}"), "0")
}

/// Whether an allowed prefix contains the address that this MAC address gets in some advertised prefix.
pub fn may_autoconfigure(mac: MacAddr, allowed: impl IntoIterator<Item = IpNet>) -> bool {
    allowed.into_iter().any(|prefix| {
        let IpNet::V6(prefix) = prefix else { return false };
        let advertised = Ipv6Net::new_assert(prefix.addr(), PREFIX_LENGTH);
        prefix.contains(&(advertised.network() | (mac.link_local() & advertised.hostmask())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_allowed_autoconfigured_address_keeps_autoconfiguration() {
        let covers = |allowed: &str| {
            may_autoconfigure(MacAddr::new([2, 0x42, 10, 1, 0, 2]), [allowed.parse().expect(allowed)])
        };
        for allowed in ["::/0", "fd00:9::/64", "fd00:9::42:aff:fe01:2/128"] {
            assert!(covers(allowed), "{allowed}");
        }
        for allowed in ["0.0.0.0/0", "fd00:1::100/128", "fd00:1::100/120"] {
            assert!(!covers(allowed), "{allowed}");
        }
    }
}
