//! The subnets of a network that was given none. They follow from its name, so that hosts which create it at the same time agree.

mod dockers_range;
mod request;

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};
use overlay_api::types::AddressPool;
use overlay_common::hash::fnv1a;
use overlay_model::cluster::prefixes_overlap;

pub(crate) use self::dockers_range::{expects_dockers_range, ipv4_prefixes, pool_in_dockers_range};
pub use self::request::request_subnet;

/// 10.192.0.0/11, and for hosts that route all of that 172.16.0.0/16, which Docker's bridges do not use.
const POOLS: [Ipv4Net; 2] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 192, 0, 0), 11),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 16),
];
const SUBNET_LENGTH: u8 = 20;
/// Docker's pools without `default-address-pools` (libnetwork `ipamutils`).
const BUILTIN_POOLS: [(&str, u8); 5] = [
    ("172.17.0.0/16", 16),
    ("172.18.0.0/15", 16),
    ("172.20.0.0/14", 16),
    ("172.24.0.0/13", 16),
    ("192.168.0.0/16", 20),
];
/// Maximum number of subnets that are tried in Docker's pools.
const MAX_CANDIDATES: usize = 4096;
/// The number of subnets at the start of Docker's pools that are left to the bridges of each host, which take them in order.
const BRIDGE_SUBNETS: usize = 32;
/// The number of subnets from which the name selects. As in Docker, later pools are used only when earlier ones are full.
const PREFERRED_SUBNETS: usize = 256;

/// An IPv4 subnet that overlaps none of the `taken` ones. It comes from Docker's `default-address-pools`, or else from our pools.
/// The error message includes the remedy.
pub fn free_subnet(name: &str, pools: &[AddressPool], taken: &[IpNet]) -> Result<IpNet, &'static str> {
    let hash = fnv1a(name.bytes()) as u32 as usize;
    let is_free = |subnet: &IpNet| !taken.iter().any(|other| prefixes_overlap(*other, *subnet));
    let configured = subnets_in(pools);
    if configured.is_empty() {
        let in_pool = |pool| starting_at(subnets_of(pool, SUBNET_LENGTH).collect(), hash).find(is_free);
        return POOLS
            .into_iter()
            .find_map(in_pool)
            .ok_or("networks or routes use all default subnets; give one with --subnet");
    }
    let preferred = configured.len().min(PREFERRED_SUBNETS);
    let skipped = BRIDGE_SUBNETS.min(preferred / 2);
    starting_at(configured, skipped + hash % (preferred - skipped))
        .find(is_free)
        .ok_or("networks or routes use all subnets of Docker's default-address-pools; add a pool, or give a subnet with --subnet")
}

/// The IPv4 subnets that Docker gives to its bridges, in the order in which it tries them.
pub(crate) fn bridge_subnets(pools: &[AddressPool]) -> Vec<IpNet> {
    if pools.is_empty() {
        let builtin = BUILTIN_POOLS.map(|(base, size)| AddressPool::new(base.to_owned(), size));
        return subnets_in(&builtin);
    }
    subnets_in(pools)
}

fn subnets_in(pools: &[AddressPool]) -> Vec<IpNet> {
    let each = pools.iter().filter_map(|pool| Some(subnets_of(pool.base.parse().ok()?, pool.size)));
    each.flatten().take(MAX_CANDIDATES).collect()
}

fn subnets_of(pool: Ipv4Net, length: u8) -> impl Iterator<Item = IpNet> {
    pool.subnets(length).into_iter().flatten().map(IpNet::V4)
}

/// All subnets, from an index that wraps around.
fn starting_at(mut subnets: Vec<IpNet>, index: usize) -> impl Iterator<Item = IpNet> {
    let first = index % subnets.len().max(1);
    subnets.rotate_left(first);
    subnets.into_iter()
}

/// A unique local IPv6 subnet: fd and 40 bits (RFC 4193 section 3.1).
pub fn unique_local(name: &str) -> IpNet {
    let prefix = Ipv6Addr::from_bits((0xfd << 120) | (u128::from(fnv1a(name.bytes()) >> 24) << 80));
    IpNet::new_assert(prefix.into(), 64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(text: &str) -> IpNet {
        text.parse().expect("a prefix")
    }

    #[test]
    fn without_dockers_pools_the_name_selects_a_subnet_of_ours() {
        let only_ipv6 = [AddressPool::new("fd00::/48".to_owned(), 64)];
        assert_eq!(free_subnet("blue", &[], &[]), Ok(prefix("10.196.208.0/20")));
        assert_eq!(free_subnet("blue", &only_ipv6, &[]), Ok(prefix("10.196.208.0/20")));
        assert_eq!(free_subnet("blue", &[], &[prefix("10.196.208.7/32")]), Ok(prefix("10.196.224.0/20")));
        assert_eq!(free_subnet("blue", &[], &[prefix("10.0.0.0/8")]), Ok(prefix("172.16.208.0/20")));
        assert!(free_subnet("blue", &[], &[prefix("10.0.0.0/8"), prefix("172.16.0.0/12")]).is_err());
    }

    #[test]
    fn dockers_pools_are_used_up_and_their_start_is_left_to_bridges() {
        let pools = [("172.80.0.1/16", 24), ("172.90.0.0/23", 24)];
        let pools = pools.map(|(base, size)| AddressPool::new(base.to_owned(), size));
        for name in (0..500).map(|number| format!("project{number}_default")) {
            let subnet = free_subnet(&name, &pools, &[]).expect("a subnet");
            assert!(
                prefix("172.80.0.0/16").contains(&subnet) && subnet >= prefix("172.80.32.0/24"),
                "{subnet}"
            );
        }
        let mut taken = Vec::new();
        while let Ok(subnet) = free_subnet("shop_default", &pools, &taken) {
            taken.push(subnet);
        }
        assert_eq!(IpNet::aggregate(&taken), [prefix("172.80.0.0/16"), prefix("172.90.0.0/23")]);
        assert_eq!(taken.len(), 258);
    }
}
