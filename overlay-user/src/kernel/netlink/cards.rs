//! Cards: the devices by which packets of other hosts may come to this node's VTEP.
//!
//! A host takes in what is for one of its addresses on any device (RFC 1122 section 3.3.4.2, the weak model), and other hosts
//! may have a route to the address that leads to another card of this one.

use std::collections::BTreeMap;

use ipnet::IpNet;
use netlink_packet_route::link::LinkLayerType;

use super::{
    links::{Address, Link},
    veth::is_ours,
};
use crate::tables::{Ifindex, event::Framing};

/// Virtual devices that stand for cards.
const OVER_CARDS: [&str; 5] = ["bond", "ipvlan", "macvlan", "team", "vlan"];

/// The types of devices without link-layer headers, as far as they lead to other hosts (`dev_is_mac_header_xmit`).
const BARE: [LinkLayerType; 8] = [
    LinkLayerType::None,
    LinkLayerType::Rawip,
    LinkLayerType::Tunnel,
    LinkLayerType::Tunnel6,
    LinkLayerType::Sit,
    LinkLayerType::Ipgre,
    LinkLayerType::Ip6gre,
    LinkLayerType::Ppp,
];

/// What the packets of a device of that type begin with; none where that is a header that we do not know.
pub(super) fn framing(layer: LinkLayerType) -> Option<Framing> {
    if layer == LinkLayerType::Ether {
        return Some(Framing::Ethernet);
    }
    BARE.contains(&layer).then_some(Framing::Ip)
}

/// The underlay device, and the other cards that are in use.
///
/// Not every device that has an address: by those of containers and virtual machines comes what these make up. Where the
/// underlay device is of a virtual kind itself, as in a container, others of its kind are cards.
pub(super) fn cards(
    links: &BTreeMap<Ifindex, Link>,
    addresses: &[Address],
    underlay: &Link,
) -> BTreeMap<Ifindex, Framing> {
    let is_card = |link: &Link| {
        let is_kind = match link.kind.as_deref() {
            None => true,
            kind => kind == underlay.kind.as_deref() || kind.is_some_and(|kind| OVER_CARDS.contains(&kind)),
        };
        let has_address = || addresses.iter().any(|own| own.ifindex == link.ifindex && own.primary);
        // The host's interface in one of our networks.
        let is_inside = link.peer_among(links).is_some_and(is_ours);
        link.up && is_kind && !is_inside && link.controller.is_none() && has_address()
    };
    let cards = links.values().filter(|link| link.ifindex == underlay.ifindex || is_card(link));
    cards.filter_map(|link| Some((link.ifindex, link.framing?))).collect()
}

/// The subnets that the addresses of cards are in.
pub(super) fn lans(cards: &BTreeMap<Ifindex, Framing>, addresses: &[Address]) -> Vec<IpNet> {
    let of_cards = addresses.iter().filter(|own| cards.contains_key(&own.ifindex) && own.primary);
    let subnets = of_cards.filter_map(|own| IpNet::new(own.ip, own.message.header.prefix_len).ok());
    // One of a single address, as clouds give it, tells nothing of who else is there.
    subnets
        .filter(|subnet| subnet.prefix_len() < subnet.max_prefix_len())
        .map(|subnet| subnet.trunc())
        .collect()
}
