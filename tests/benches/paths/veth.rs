//! Two host namespaces connected by a veth pair, or by the NICs of a VM.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use overlay_lab::{Netns, take_nic};
use serde_json::Value;

/// The hosts' addresses.
pub(crate) const HOSTS: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 88, 0, 1), Ipv4Addr::new(10, 88, 0, 2)];

/// Creates the namespaces `ovb-MODE-h1` and `ovb-MODE-h2` and connects their `eth0` devices: MTU 1500,
/// the addresses `HOSTS` in a /24, IPv6 disabled.
pub(crate) fn pair(mode: &str) -> Result<(Netns, Netns)> {
    let (first, second) = (host(mode, 1)?, host(mode, 2)?);
    if !(take_nic(&first, "eth0")? && take_nic(&second, "eth0")?) {
        first.ip(&format!(
            "link add eth0 mtu 1500 type veth peer name eth0 mtu 1500 netns {}",
            second.name()
        ))?;
    }
    for (netns, address) in [&first, &second].into_iter().zip(HOSTS) {
        netns.ip(&format!("address add {address}/24 dev eth0"))?;
        netns.ip("link set eth0 up")?;
    }
    Ok((first, second))
}

fn host(mode: &str, number: u8) -> Result<Netns> {
    let name = format!("ovb-{mode}-h{number}");
    let netns = Netns::recreate(&name)?;
    netns.sysctl("net/ipv6/conf/default/disable_ipv6", "1")?;
    Ok(netns)
}

/// Creates the container namespace `ovb-MODE-NAME`, whose `eth0` is the veth peer of `ifname` on the host.
pub(crate) fn container(mode: &str, name: &str, host: &Netns, ifname: &str, mtu: u32) -> Result<Netns> {
    let netns = Netns::recreate(&format!("ovb-{mode}-{name}"))?;
    netns.sysctl("net/ipv6/conf/default/disable_ipv6", "1")?;
    host.ip(&format!(
        "link add {ifname} mtu {mtu} type veth peer name eth0 mtu {mtu} netns {}",
        netns.name()
    ))?;
    host.ip(&format!("link set {ifname} up"))?;
    netns.ip("link set eth0 up")?;
    Ok(netns)
}

/// The TX packet count of a device in a namespace.
pub(crate) fn tx_packets(netns: &Netns, ifname: &str) -> Result<u64> {
    let text = netns.ip(&format!("-json -stats link show dev {ifname}"))?;
    parse_tx_packets(&text)
        .with_context(|| format!("`ip` printed no packet count for {ifname} in {}", netns.name()))
}

/// The TX packet count of the first device in the output of `ip -json -stats link`.
pub(crate) fn parse_tx_packets(text: &str) -> Result<u64> {
    let value: Value = serde_json::from_str(text).context("`ip` printed no JSON")?;
    value[0]["stats64"]["tx"]["packets"].as_u64().context("`ip` printed no count")
}
