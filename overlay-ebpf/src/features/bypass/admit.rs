//! Which packets may open a connection that bypasses netfilter, in XDP and in TC.

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    DropReason, Ip16,
    header::{Ports, protocol},
    map::{Connection, ConnectionKey, Published, PublishedKey},
    tcp,
};

use crate::{
    context::Tracking,
    maps,
    packet::{
        ETH,
        dhcp::{DHCP_V4, DHCP_V6},
        fib::{self, Device},
    },
    stage::Handle,
};

/// The published port of a tuple, if the programs balance it.
#[inline(always)]
pub(crate) fn published_port(key: &ConnectionKey, is_v6: bool) -> Option<&'static Published> {
    let lookup = PublishedKey::new(is_v6, key.protocol, key.dst_port, key.dst, key.src);
    maps::published(lookup).filter(|published| published.host_port != 0)
}

/// Whether a packet that TC has parsed is whole TCP or UDP, without IP options and without IPv4-mapped addresses.
#[inline(always)]
pub(super) fn is_plain(tracking: &Tracking) -> bool {
    let (key, headers) = (tracking.key(), &tracking.headers);
    let has_plain_header = if headers.is_v6() {
        headers.transport() == ETH + Ipv6Hdr::LEN && !key.src.is_v4() && !key.dst.is_v4()
    } else {
        headers.transport() == ETH + Ipv4Hdr::LEN
    };
    has_plain_header && matches!(key.protocol, protocol::TCP | protocol::UDP)
}

/// Whether the packet may open a connection.
#[inline(always)]
pub(crate) fn may_open(tracking: &Tracking, published: &Published) -> bool {
    let (key, is_v6) = (tracking.key(), tracking.headers.is_v6());
    let opens = if key.protocol == protocol::TCP {
        tcp::is_syn(tracking.headers.flags)
    } else {
        let ports = Ports { src: key.src_port, dst: published.vip_port };
        !if is_v6 { DHCP_V6.is_server_message(ports) } else { DHCP_V4.is_server_message(ports) }
    };
    // The route back to the client excludes the other martians.
    let is_unicast = if is_v6 {
        key.src != Ip16::ZERO && !key.src.is_v6_multicast()
    } else {
        matches!(key.src.to_v4()[0], 1..224)
    };
    let is_for_host = published.is_wildcard == 0
        || maps::published(PublishedKey::new(is_v6, 0, [0; 2], key.dst, key.src)).is_some();
    opens && is_unicast && is_for_host
}

/// Whether a UDP flow's port now leads to another service. A TCP connection keeps its backend, as with netfilter.
#[inline(always)]
pub(crate) fn is_republished(tracking: &Tracking, published: &Published) -> bool {
    let entry = tracking.connection();
    let is_same = entry.vip == published.vip
        && entry.vip_port == published.vip_port
        && (entry.host_port == published.host_port || entry.has(Connection::LOCAL));
    tracking.key().protocol == protocol::UDP && !is_same
}

/// Whether replies of up to `mtu` bytes can leave through an uplink, because `bypass::reply` cannot fragment them. This is
/// also a reverse path filter.
#[inline(always)]
pub(crate) fn has_return_route(
    packet: &impl Handle,
    key: &ConnectionKey,
    mtu: u16,
) -> Result<bool, DropReason> {
    let config = maps::config()?;
    let route = fib::lookup(packet, [key.dst, key.src], Device::Input(config.underlay), mtu);
    Ok(route.exists() && (route.ifindex == config.underlay || config.uplinks.contains(&route.ifindex)))
}
