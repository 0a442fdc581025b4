//! Finds the NICs on which packets for this node's VTEP may arrive.
//!
//! A host accepts packets for any of its addresses on any device (the weak host model, RFC 1122 section 3.3.4.2), and
//! other hosts may route the VTEP address to a different NIC.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::{
    RouteNetlinkMessage,
    link::{InfoKind, LinkAttribute, LinkInfo, LinkLayerType, LinkMessage},
};
use netlink_sys::protocols::NETLINK_ROUTE;
use overlay_model::{
    cluster::Vteps,
    tables::{Ifindex, event::Framing},
};

use super::{
    links::{Address, Link, local_ips},
    veth::is_ours,
};

/// Kinds of virtual devices that count as NICs.
const NIC_KINDS: [&str; 5] = ["bond", "ipvlan", "macvlan", "team", "vlan"];

/// Device types that reach other hosts but have no link-layer header (`dev_is_mac_header_xmit`).
const L3_TYPES: [LinkLayerType; 8] = [
    LinkLayerType::None,
    LinkLayerType::Rawip,
    LinkLayerType::Tunnel,
    LinkLayerType::Tunnel6,
    LinkLayerType::Sit,
    LinkLayerType::Ipgre,
    LinkLayerType::Ip6gre,
    LinkLayerType::Ppp,
];

/// The framing of a device type; `None` if its header is unknown.
pub(super) fn framing(layer: LinkLayerType) -> Option<Framing> {
    if layer == LinkLayerType::Ether {
        return Some(Framing::Ethernet);
    }
    L3_TYPES.contains(&layer).then_some(Framing::Ip)
}

/// The underlay device and the other NICs in use.
///
/// Devices of containers and VMs are excluded, because those can forge packets. If the underlay device is itself
/// virtual, as in a container, other devices of its kind count as NICs; a bridge only if it has a NIC as a port.
pub(super) fn nics(
    links: &BTreeMap<Ifindex, Link>,
    addresses: &[Address],
    underlay: &Link,
) -> BTreeMap<Ifindex, Framing> {
    let is_nic = |link: &Link| {
        let has_nic =
            || links.values().any(|port| port.controller == Some(link.ifindex) && is_nic_kind(port));
        let is_like_underlay = (&link.kind, link.framing) == (&underlay.kind, underlay.framing);
        let is_kind = is_nic_kind(link) || is_like_underlay && (!is_bridge(link) || has_nic());
        let has_address = || addresses.iter().any(|own| own.ifindex == link.ifindex && own.primary);
        // The host's interface in one of our networks.
        let is_overlay = link.peer_among(links).is_some_and(is_ours);
        link.up && is_kind && !is_overlay && link.controller.is_none() && has_address()
    };
    let nics = links.values().filter(|link| link.ifindex == underlay.ifindex || is_nic(link));
    nics.filter_map(|link| Some((link.ifindex, link.framing?))).collect()
}

/// See `Underlay::other_ips`.
pub(super) fn other_ips(
    links: &BTreeMap<Ifindex, Link>,
    nics: &BTreeMap<Ifindex, Framing>,
    addresses: &[Address],
    vteps: Vteps,
) -> Vec<IpAddr> {
    let is_reachable = |own: &&Address| {
        nics.contains_key(&own.ifindex) || links.get(&own.ifindex).is_some_and(Link::only_holds_addresses)
    };
    let is_routable = |ip: IpAddr| !ip.is_loopback() && !matches!(ip, IpAddr::V4(ip) if ip.is_link_local());
    let ips = local_ips(links, addresses.iter().filter(is_reachable));
    ips.into_iter().filter(|ip| is_routable(*ip) && !vteps.contains(*ip)).collect()
}

fn is_nic_kind(link: &Link) -> bool {
    link.kind.as_deref().is_none_or(|kind| NIC_KINDS.contains(&kind))
}

fn is_bridge(link: &Link) -> bool {
    link.kind.as_deref() == Some("bridge")
}

/// The names of all bridges.
pub(crate) fn bridge_names() -> std::io::Result<Vec<String>> {
    let mut filter = LinkMessage::default();
    filter.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge)]));
    let replies =
        super::generic::request_over(NETLINK_ROUTE, &RouteNetlinkMessage::GetLink(filter), NLM_F_DUMP)?;
    let links = replies.into_iter().filter_map(super::links::link_of_reply);
    Ok(links.filter(is_bridge).map(|link| link.name).collect())
}

/// The bridges that have the names which Docker and podman give theirs.
pub(super) fn container_bridges(
    links: &BTreeMap<Ifindex, Link>,
    nics: &BTreeMap<Ifindex, Framing>,
) -> BTreeSet<String> {
    let is_network_id = |text: &str| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_named = |name: &&String| {
        ["docker", "podman", "cni-podman"].iter().any(|prefix| name.starts_with(prefix))
            || name.strip_prefix("br-").is_some_and(is_network_id)
    };
    let bridges = links.values().filter(|link| is_bridge(link) && !nics.contains_key(&link.ifindex));
    bridges.map(|link| &link.name).filter(is_named).cloned().collect()
}

/// The device that stands in for one that only holds the VTEP address: the uplink with the smallest MTU. While no node is
/// routed, the `previous` choice stays, so that the containers keep their MTU.
pub(super) fn stand_in<'a>(
    links: &'a BTreeMap<Ifindex, Link>,
    uplinks: &[&'a Link],
    previous: Option<Ifindex>,
) -> Option<&'a Link> {
    let is_candidate = |link: &&Link| {
        let is_overlay = is_ours(link) || link.peer_among(links).is_some_and(is_ours) || link.vxlan.is_some();
        link.up
            && link.framing.is_some()
            && link.controller.is_none()
            && !link.only_holds_addresses()
            && !is_overlay
    };
    let routed = uplinks.iter().copied().min_by_key(|link| (link.mtu, Some(link.ifindex) != previous));
    routed.or_else(|| links.get(&previous?).filter(is_candidate)).or_else(|| {
        links
            .values()
            .filter(is_candidate)
            .min_by_key(|link| (!is_nic_kind(link), !link.operational, link.mtu))
    })
}

/// The subnets of the NICs' addresses.
pub(super) fn lans(nics: &BTreeMap<Ifindex, Framing>, addresses: &[Address]) -> Vec<IpNet> {
    let of_nics = addresses.iter().filter(|own| nics.contains_key(&own.ifindex) && own.primary);
    let subnets = of_nics.filter_map(|own| IpNet::new(own.ip, own.message.header.prefix_len).ok());
    // A single-address prefix, as clouds assign, does not identify a LAN.
    subnets
        .filter(|subnet| subnet.prefix_len() < subnet.max_prefix_len())
        .map(|subnet| subnet.trunc())
        .collect()
}
