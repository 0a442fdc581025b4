//! The subnets of a network that was given none. They follow from its name, so that hosts which create it at the same time agree.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use overlay_common::hash::fnv1a;

/// Each pool's first address and number of subnets: 10.192.0.0/11, and for hosts that route all of that 172.16.0.0/16, which
/// Docker's bridges do not use.
const POOLS: [(Ipv4Addr, u32); 2] = [(Ipv4Addr::new(10, 192, 0, 0), 512), (Ipv4Addr::new(172, 16, 0, 0), 16)];
const SUBNET_LENGTH: u8 = 20;

/// An IPv4 subnet that overlaps none of the `taken` ones. The error message includes the remedy.
pub fn free_subnet(name: &str, taken: &[IpNet]) -> Result<IpNet, &'static str> {
    let mut candidates = POOLS.into_iter().flat_map(|(first, count)| {
        (0..count).map(move |step| {
            let offset = ((fnv1a(name.bytes()) as u32).wrapping_add(step) % count) << (32 - SUBNET_LENGTH);
            IpNet::new_assert(Ipv4Addr::from_bits(first.to_bits() + offset).into(), SUBNET_LENGTH)
        })
    });
    candidates
        .find(|subnet| !taken.iter().any(|other| other.contains(subnet) || subnet.contains(other)))
        .ok_or("networks or routes use all default subnets; give one with --subnet")
}

/// A unique local IPv6 subnet: fd and 40 bits (RFC 4193 section 3.1).
pub fn unique_local(name: &str) -> IpNet {
    let prefix = Ipv6Addr::from_bits((0xfd << 120) | (u128::from(fnv1a(name.bytes()) >> 24) << 80));
    IpNet::new_assert(prefix.into(), 64)
}
