//! The pools and addresses that the IPAM driver has allocated to its engine in a swarm.
//!
//! Two parts of an engine request the same addresses independently: the swarm allocator on the leader, and libnetwork
//! on a task's host. Each pool request therefore gets its own owner ID, under which its addresses are released, and an
//! address is free only when every owner has released it. An allocator that loses leadership releases nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The current allocations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Allocations(BTreeMap<IpNet, Pool>);

/// Reference count of each address.
type Counts = BTreeMap<IpAddr, u32>;

/// A pool, with reference counts for itself and its addresses across all owners.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Pool {
    #[serde(rename = "asked")]
    requests: u32,
    addresses: Counts,
    /// The owners and their shares of the counts. The remainder belongs to unnamed owners: an earlier version, or an
    /// earlier run of the engine.
    #[serde(rename = "askers", default, skip_serializing_if = "BTreeMap::is_empty")]
    owners: BTreeMap<String, Owner>,
}

/// The requester of a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Owner {
    /// The network that the allocator requested it for, empty until known; `None` if the owner is libnetwork.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    allocates: Option<String>,
    /// The `--ip-range` in the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    range: Option<IpNet>,
    addresses: Counts,
}

impl Allocations {
    /// Allocates a pool to an owner.
    pub(super) fn request_pool(&mut self, pool: IpNet, owner: &str) {
        let state = self.0.entry(pool).or_default();
        state.requests += 1;
        state.owners.insert(owner.to_owned(), Owner::default());
    }

    /// Releases a pool and its owner's remaining addresses. A manager that removes a network before its tasks never
    /// releases their addresses.
    pub(super) fn release_pool(&mut self, pool: IpNet, owner: &str) {
        let Some(state) = self.0.get_mut(&pool) else { return };
        match state.owners.remove(owner) {
            Some(gone) => {
                for (ip, count) in gone.addresses {
                    decrement(&mut state.addresses, ip, count);
                }
            }
            None if state.requests > 0 && state.is_all_named() => return,
            None => {}
        }
        state.requests = state.requests.saturating_sub(1);
        if state.requests == 0 {
            self.0.remove(&pool);
        }
    }

    /// Allocates an address from a pool, to the allocator or to libnetwork.
    pub(super) fn request(&mut self, pool: IpNet, owner: &str, ip: IpAddr, is_allocator: bool) {
        let state = self.0.entry(pool).or_default();
        *state.addresses.entry(ip).or_default() += 1;
        if let Some(owner) = state.owners.get_mut(owner) {
            *owner.addresses.entry(ip).or_default() += 1;
            if is_allocator {
                owner.allocates.get_or_insert_default();
            }
        }
    }

    /// Releases an address to the pool that it was allocated from.
    pub(super) fn release(&mut self, pool: IpNet, owner: &str, ip: IpAddr) {
        let Some(state) = self.0.get_mut(&pool) else { return };
        let is_named = state.is_named(ip);
        match state.owners.get_mut(owner) {
            Some(owner) if owner.addresses.contains_key(&ip) => decrement(&mut owner.addresses, ip, 1),
            Some(_) => return,
            None if is_named => return,
            None => {}
        }
        decrement(&mut state.addresses, ip, 1);
    }

    /// Whether an address is allocated, from this pool or through another pool of its network.
    pub(super) fn has(&self, pool: IpNet, ip: IpAddr) -> bool {
        let may_be_of = |other: &IpNet| *other == pool || !other.contains(&ip);
        self.0.iter().any(|(other, state)| may_be_of(other) && state.addresses.contains_key(&ip))
    }

    /// Finds the pool that contains `ip` in the network that the allocator requested `pool` for, or in any network if
    /// that is unknown.
    pub(super) fn pool_with(&self, ip: IpAddr, pool: IpNet, owner: &str) -> Option<IpNet> {
        let network = self.0.get(&pool).and_then(|state| state.owners.get(owner)?.allocates.as_ref());
        let is_of_it = |state: &Pool| state.owners.values().any(|other| other.allocates.as_ref() == network);
        let mut around = self.0.iter().filter(|(other, _)| other.contains(&ip));
        around.find(|(_, state)| network.is_none() || is_of_it(state)).map(|(other, _)| *other)
    }
}

/// Bookkeeping for the swarm allocator.
impl Allocations {
    /// Records which network the allocator's new pools belong to. The allocator does this once per leadership term. It
    /// requests its earlier allocations again and never releases the old ones, so those are dropped here.
    pub(super) fn allocated(&mut self, network: &str, pools: &[IpNet]) {
        let former = self.allocators(|of| of == network);
        let mut is_new = false;
        for (_, state) in self.0.iter_mut().filter(|(pool, _)| pools.contains(pool)) {
            for of in state.owners.values_mut().filter_map(|owner| owner.allocates.as_mut()) {
                if of.is_empty() {
                    network.clone_into(of);
                    is_new = true;
                }
            }
        }
        // An engine that got no response repeats the call.
        if is_new {
            self.forget(&former);
        }
    }

    /// Records the part of a pool from which an owner's addresses are picked.
    pub(super) fn set_range(&mut self, pool: IpNet, owner: &str, range: Option<IpNet>) {
        if let Some(owner) = self.0.get_mut(&pool).and_then(|state| state.owners.get_mut(owner)) {
            owner.range = range;
        }
    }

    /// The network that the allocator requested a pool for, and its IPv4 pools, each with its range.
    pub(super) fn ipv4_pools(&self, pool: IpNet, owner: &str) -> Option<(String, Vec<(IpNet, IpNet)>)> {
        let network = self.0.get(&pool)?.owners.get(owner)?.allocates.as_ref()?;
        let pools = self.0.iter().filter(|(pool, _)| pool.addr().is_ipv4()).filter_map(|(pool, state)| {
            let owner = state.owners.values().find(|owner| owner.allocates.as_ref() == Some(network))?;
            Some((*pool, owner.range.unwrap_or(*pool)))
        });
        Some((network.clone(), pools.collect()))
    }

    /// The allocator's pools and owner IDs for the networks that match.
    pub(super) fn allocators(&self, is_of: impl Fn(&str) -> bool) -> BTreeSet<(IpNet, String)> {
        let owners = self.0.iter().flat_map(|(pool, state)| state.owners.iter().map(|of| (*pool, of)));
        let matching = owners.filter(|(_, (_, owner))| owner.allocates.as_deref().is_some_and(&is_of));
        matching.map(|(pool, (name, _))| (pool, name.clone())).collect()
    }

    /// Releases the allocations of owners that will never release them.
    pub(super) fn forget(&mut self, owners: &BTreeSet<(IpNet, String)>) {
        for (pool, owner) in owners {
            if self.0.get(pool).is_some_and(|state| state.owners.contains_key(owner)) {
                self.release_pool(*pool, owner);
            }
        }
    }
}

impl Pool {
    /// Whether every request for this pool has a named owner.
    fn is_all_named(&self) -> bool {
        usize::try_from(self.requests).is_ok_and(|request_count| request_count <= self.owners.len())
    }

    /// Whether every reference to an address has a named owner.
    fn is_named(&self, ip: IpAddr) -> bool {
        let named: u32 = self.owners.values().filter_map(|owner| owner.addresses.get(&ip)).sum();
        self.addresses.get(&ip).is_none_or(|count| *count <= named)
    }
}

/// Decrements an address's count, and removes it at zero.
fn decrement(addresses: &mut Counts, ip: IpAddr, by: u32) {
    if let Some(count) = addresses.get_mut(&ip) {
        *count = count.saturating_sub(by);
        if *count == 0 {
            addresses.remove(&ip);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Owner IDs for two leadership terms, and for a task's host.
    const ALLOCATOR: [&str; 2] = ["a1", "a2"];
    const HOST: &str = "h";

    fn pool() -> IpNet {
        "10.1.0.0/24".parse().expect("a prefix")
    }

    fn address(last: u8) -> IpAddr {
        [10, 1, 0, last].into()
    }

    fn allocated(allocations: &mut Allocations, owner: &str, network: &str) {
        allocations.request_pool(pool(), owner);
        allocations.request(pool(), owner, address(1), true);
        allocations.allocated(network, &[pool()]);
    }

    #[test]
    fn an_address_is_free_once_all_owners_release_it() {
        let mut allocations = Allocations::default();
        for owner in [ALLOCATOR[0], HOST] {
            allocations.request_pool(pool(), owner);
            allocations.request(pool(), owner, address(2), owner != HOST);
        }
        allocations.release(pool(), HOST, address(2));
        allocations.release(pool(), HOST, address(2));
        assert!(allocations.has(pool(), address(2)), "an owner releases only its own references");
        allocations.release(pool(), ALLOCATOR[0], address(2));
        assert!(!allocations.has(pool(), address(2)));
    }

    #[test]
    fn releasing_a_pool_releases_its_owners_addresses() {
        let mut allocations = Allocations::default();
        for (owner, last) in [(ALLOCATOR[0], 2), (HOST, 3)] {
            allocations.request_pool(pool(), owner);
            allocations.request(pool(), owner, address(last), false);
        }
        allocations.release_pool(pool(), ALLOCATOR[0]);
        assert!(!allocations.has(pool(), address(2)) && allocations.has(pool(), address(3)));
        allocations.release_pool(pool(), "of an earlier run of the engine");
        assert!(allocations.has(pool(), address(3)));
        allocations.release_pool(pool(), HOST);
        assert_eq!(allocations, Allocations::default());
        allocations.release_pool(pool(), HOST);
    }

    #[test]
    fn a_reelected_allocators_addresses_are_counted_once() {
        let mut allocations = Allocations::default();
        allocated(&mut allocations, ALLOCATOR[0], "n1");
        allocations.request(pool(), ALLOCATOR[0], address(2), true);
        allocations.request(pool(), ALLOCATOR[0], address(3), true);
        // Another network may have the same subnet.
        allocated(&mut allocations, "b", "n2");
        allocations.request(pool(), "b", address(4), true);
        // An engine that got no response repeats the call.
        allocations.allocated("n1", &[pool()]);
        assert!([2, 3, 4].iter().all(|last| allocations.has(pool(), address(*last))));
        // 10.1.0.3 was released while another manager was the leader.
        allocated(&mut allocations, ALLOCATOR[1], "n1");
        allocations.request(pool(), ALLOCATOR[1], address(2), true);
        assert_eq!([2, 3, 4].map(|last| allocations.has(pool(), address(last))), [true, false, true]);
        allocations.release(pool(), ALLOCATOR[1], address(2));
        assert!(!allocations.has(pool(), address(2)));
        allocations.release_pool(pool(), ALLOCATOR[1]);
        allocations.release_pool(pool(), "b");
        assert_eq!(allocations, Allocations::default());
    }

    #[test]
    fn losing_leadership_drops_only_the_allocators_addresses() {
        let mut allocations = Allocations::default();
        allocated(&mut allocations, ALLOCATOR[0], "n1");
        allocations.request_pool(pool(), HOST);
        allocations.request(pool(), HOST, address(2), false);
        let held = allocations.allocators(|_| true);
        allocations.request(pool(), ALLOCATOR[0], address(2), true);
        allocations.forget(&held);
        assert!(allocations.allocators(|_| true).is_empty() && allocations.has(pool(), address(2)));
        allocations.forget(&held);
        allocations.release(pool(), HOST, address(2));
        assert!(!allocations.has(pool(), address(2)));
        allocations.release_pool(pool(), HOST);
        assert_eq!(allocations, Allocations::default());
    }

    #[test]
    fn allocations_of_an_earlier_version_can_be_released() {
        let text = r#"{ "10.1.0.0/24": { "asked": 2, "addresses": { "10.1.0.1": 2, "10.1.0.2": 1 } } }"#;
        let mut allocations: Allocations = serde_json::from_str(text).expect("it is read");
        let as_it_was = serde_json::to_value(&allocations).expect("it is written");
        assert_eq!(as_it_was, serde_json::from_str::<serde_json::Value>(text).expect("JSON"));
        allocated(&mut allocations, ALLOCATOR[0], "n1");
        allocations.request(pool(), ALLOCATOR[0], address(2), true);
        // That version's pools had no owner ID.
        allocations.release(pool(), "", address(2));
        allocations.release(pool(), "", address(2));
        assert!(allocations.has(pool(), address(2)), "the allocator has it, too");
        allocations.release_pool(pool(), ALLOCATOR[0]);
        assert!(!allocations.has(pool(), address(2)) && allocations.has(pool(), address(1)));
        allocations.release_pool(pool(), "");
        allocations.release_pool(pool(), "");
        assert_eq!(allocations, Allocations::default());
    }
}
