//! Docker's usual address range, 172.16.0.0/12, which applications list as that of trusted proxies or allowed clients.
//!
//! Our first pool is outside that range, because many LANs use the only part of the range that Docker's bridges leave free. A project
//! whose settings name the range gets its subnets from that part.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::{IpNet, Ipv4Net};
use overlay_api::types::AddressPool;

use super::POOLS;

const RANGE: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12));
/// The pool is small. With larger subnets, two networks that two hosts create at once would often collide.
const SUBNET_LENGTH: u8 = 23;

/// The IPv4 prefixes and addresses in some settings.
pub(crate) fn ipv4_prefixes<'t>(texts: impl Iterator<Item = &'t str>) -> BTreeSet<IpNet> {
    let words = texts.flat_map(|text| text.split(|c: char| !c.is_ascii_digit() && c != '.' && c != '/'));
    words.filter_map(|word| word.parse().or_else(|_| word.parse::<IpAddr>().map(IpNet::from)).ok()).collect()
}

/// Whether these prefixes have Docker's range, but not our first pool. The prefix 0.0.0.0/0 usually belongs to another setting.
pub(crate) fn expects_dockers_range(prefixes: &BTreeSet<IpNet>) -> bool {
    let has = |range| prefixes.iter().any(|prefix| prefix.prefix_len() > 0 && prefix.contains(&range));
    has(RANGE) && !has(POOLS[0].into())
}

pub(crate) fn pool_in_dockers_range() -> AddressPool {
    AddressPool::new(POOLS[1].to_string(), SUBNET_LENGTH)
}
