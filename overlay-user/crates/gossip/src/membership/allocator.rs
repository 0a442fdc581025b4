//! Address allocation. A node leases a block by claiming it. When all blocks are leased, it borrows single unused
//! addresses from the blocks of other nodes.

pub(crate) mod freed;
mod report;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use ipnet::IpNet;
use overlay_model::cluster::{EndpointRequest, Network, error::MembershipError, prefixes_overlap};

use self::freed::Freed;
pub(super) use self::report::check;
use super::{
    blocks::{blocks_for, free_in, size},
    liveness::Alive,
    local::LocalState,
    record::{BlockRecord, Key, Record},
    resolve,
};

/// Time to wait for competing claims before allocating from a newly claimed block.
const SETTLE: Duration = Duration::from_millis(1500);

/// Interval of the scan for unused blocks. A block that is unused in two consecutive scans is released.
const IDLE: Duration = Duration::from_mins(5);

/// How long an address allocated to an external IPAM client stays reserved for its endpoint.
const PENDING_TTL: Duration = Duration::from_mins(1);

/// The blocks of a node may include the subnet's first and last address, and its gateway.
const UNUSABLE: u128 = 3;

/// Allocates this node's addresses. Its leases are records, so only `freed` is saved separately.
#[derive(Clone, Debug, Default)]
pub(super) struct Allocator {
    /// Claim times of blocks that may still be settling.
    unsettled: BTreeMap<(String, IpNet), Duration>,
    /// Addresses allocated to an external IPAM client that have no endpoint yet, with the time of allocation.
    pending_ips: BTreeMap<(String, IpAddr), Duration>,
    /// The names of the containers for which an external IPAM client has leased addresses.
    lessees: BTreeMap<(String, IpAddr), String>,
    /// The time of the last scan for unused blocks.
    scanned: Duration,
    /// The unused blocks that the last scan found.
    idle: BTreeSet<(String, IpNet)>,
    freed: Freed,
}

impl Allocator {
    /// Allocates an address for an external IPAM client, and reserves it for `PENDING_TTL`. `name` is the container's.
    pub(super) fn allocate_address_for(
        &mut self,
        local: &mut LocalState,
        name: Option<&str>,
        network: &str,
        subnet: IpNet,
    ) -> Result<IpAddr, MembershipError> {
        let request = EndpointRequest { name: name.map(str::to_owned), ..EndpointRequest::default() };
        let network = local.network(network)?;
        let now = local.now();
        self.pending_ips.retain(|_, since| now.saturating_sub(*since) < PENDING_TTL);
        let ip = self.lease_from(local, &network, &[subnet], &request)?.ok_or(MembershipError::Settling)?;
        self.lessees
            .retain(|key, _| self.pending_ips.contains_key(key) || local.ip_owner(&key.0, key.1).is_some());
        self.lessees.extend(request.name.map(|name| ((network.name.clone(), ip), name)));
        self.pending_ips.insert((network.name, ip), now);
        Ok(ip)
    }

    /// Ends the reservation of addresses that an endpoint or a service now has.
    pub(super) fn confirm(&mut self, network: &str, ips: &[IpAddr]) {
        for ip in ips {
            self.pending_ips.remove(&(network.to_owned(), *ip));
        }
    }

    /// Allocates one address for each address family of a network that the request has none of.
    pub(super) fn lease(
        &mut self,
        local: &mut LocalState,
        network: &Network,
        request: &EndpointRequest,
    ) -> Result<Vec<IpAddr>, MembershipError> {
        let mut found = Vec::new();
        for is_v4 in [true, false] {
            let family = network.subnets.iter().filter(|subnet| subnet.network().is_ipv4() == is_v4);
            let family: Vec<IpNet> = family.copied().collect();
            if !family.is_empty() && !request.ips.iter().any(|ip| ip.is_ipv4() == is_v4) {
                found.push(self.lease_from(local, network, &family, request)?);
            }
        }
        // Try both families before failing, so that their claims settle concurrently.
        found.into_iter().collect::<Option<Vec<IpAddr>>>().ok_or(MembershipError::Settling)
    }

    /// Allocates an address from the given subnets or ranges; `None` while a block is settling. It skips floating addresses: the
    /// single addresses among the `allowed_ips` of the new endpoint and of all others.
    fn lease_from(
        &mut self,
        local: &mut LocalState,
        network: &Network,
        subnets: &[IpNet],
        request: &EndpointRequest,
    ) -> Result<Option<IpAddr>, MembershipError> {
        let name = network.name.as_str();
        let definition = local.known().index().definitions.get(name);
        let reserved = definition.map_or(&[][..], |definition| definition.reserved.as_slice());
        let is_used = |ip: IpAddr| {
            !subnets.iter().any(|subnet| subnet.contains(&ip))
                || local.ip_owner(name, ip).is_some()
                || request.allowed_ips.contains(&IpNet::from(ip))
                || local.known().index().network(name).is_some_and(|index| index.floating.contains_key(&ip))
                || local.check_not_vip(name, ip).is_err()
                || self.pending_ips.contains_key(&(name.to_owned(), ip))
        };
        let free_in = |block: &IpNet, skipped: &BTreeSet<IpAddr>| {
            let lent = lent(local, name, block);
            let is_lent = |ip: IpAddr| lent.iter().any(|lent| lent.contains(&ip));
            free_in(block, network, reserved, |ip| skipped.contains(&ip) || is_used(ip) || is_lent(ip))
        };
        let (own, none) = (own_blocks(local, name, subnets), BTreeSet::new());
        let (settled, settling): (Vec<IpNet>, Vec<IpNet>) =
            own.iter().partition(|block| self.is_settled(local, name, **block));
        let is_free = |ip: IpAddr| {
            settled.iter().any(|block| block.contains(&ip) && !lent(local, name, block).contains(&ip.into()))
                && free_in(&ip.into(), &none).is_some()
        };
        let freed = self.freed_in(name).map(|(ip, _)| ip).collect();
        let former = request.name.as_ref().and_then(|container| {
            let own = self.freed_in(name).rfind(|(ip, former)| former.name == request.name && is_free(*ip));
            own.or_else(|| {
                self.freed_in(name).rfind(|(ip, former)| former.is_replica_of(container) && is_free(*ip))
            })
        });
        let ip = former.map(|(ip, _)| ip).or_else(|| settled.iter().find_map(|block| free_in(block, &freed)));
        if ip.is_some() || settling.iter().any(|block| free_in(block, &none).is_some()) {
            return Ok(ip);
        }
        let held = resolve::blocks(local.known(), &|node| local.alive(node), name);
        let blocks = || {
            subnets.iter().flat_map(|range| {
                let subnet = network.subnets.iter().find(|subnet| subnet.contains(range));
                blocks_for(subnet.unwrap_or(range), range, local.name())
            })
        };
        let unleased = || blocks().filter(|block| !held.contains_key(block));
        let free = || unleased().find(|block| free_in(block, &none).is_some());
        if let Some((oldest, former)) = self.freed_in(name).find(|(ip, _)| is_free(*ip)) {
            // With twice the addresses that it has used, a node can restart all its containers at other ones.
            let addresses: u128 = own.iter().map(size).sum();
            let has_enough = addresses >= 2 * former.endpoints as u128 + UNUSABLE;
            // A quarter of the blocks is left to the nodes that have no free address.
            if has_enough || unleased().count() <= blocks().count() / 4 || free().is_none() {
                return Ok(Some(oldest));
            }
        }
        let block = free().or_else(|| {
            // Borrow only from a node that is up: only it can report that it has just allocated the address.
            let lends =
                |block: &IpNet| held.get(block).is_some_and(|(_, node)| local.alive(node) == Alive::Up);
            blocks().filter(lends).find_map(|block| free_in(&block, &none)).map(IpNet::from)
        });
        let block = block.ok_or_else(|| MembershipError::Exhausted(name.to_owned()))?;
        let record = Record::Block(BlockRecord { count: local.stamp()?.count });
        local.publish(Key::Block(name.to_owned(), block), Some(record));
        self.unsettled.insert((name.to_owned(), block), local.now());
        Ok(None)
    }

    /// Releases blocks that have been unused for a long time, since other nodes may need them.
    pub(super) fn release_idle_blocks(&mut self, local: &mut LocalState) {
        let now = local.now();
        if now.saturating_sub(self.scanned) < IDLE {
            return;
        }
        let (mut blocks, mut used) = (BTreeSet::new(), BTreeSet::new());
        for (key, record) in local.own() {
            match (key, record) {
                (Key::Block(network, block), _) => _ = blocks.insert((network.clone(), *block)),
                (Key::Endpoint(id), Record::Endpoint(record)) => {
                    used.extend(record.ips.iter().map(|ip| (id.network().to_owned(), *ip)));
                }
                _ => {}
            }
        }
        used.extend(self.pending_ips.keys().cloned());
        let is_used = |(network, block): &(String, IpNet)| {
            let first = (network.clone(), block.network());
            used.range(first..).next().is_some_and(|(entry, ip)| entry == network && block.contains(ip))
        };
        blocks.retain(|block| !is_used(block));
        for (network, block) in blocks.intersection(&self.idle).cloned().collect::<Vec<_>>() {
            local.publish(Key::Block(network, block), None);
        }
        self.scanned = now;
        self.idle = blocks;
    }

    /// Whether the settling time of a block claim has passed.
    fn is_settled(&self, local: &LocalState, network: &str, block: IpNet) -> bool {
        let since = self.unsettled.get(&(network.to_owned(), block));
        since.is_none_or(|since| local.now().saturating_sub(*since) >= SETTLE)
    }

    /// Releases blocks that were lost to a later claim, or whose network was deleted.
    pub(super) fn release_lost_blocks(&mut self, local: &mut LocalState) {
        let alive: resolve::AliveOf<'_> = &|node| local.alive(node);
        let is_lost = |network: &str, block: &IpNet| {
            let holder = resolve::holder(local.known(), alive, network, block);
            local.known().index().definitions.get(network).is_none()
                || holder.is_none_or(|(_, node)| node != local.name())
        };
        let own = local.own().filter_map(|(key, _)| key.block());
        let lost = own.filter(|(network, block)| is_lost(network, block));
        let lost: Vec<_> = lost.map(|(network, block)| (network.to_owned(), block)).collect();
        for (network, block) in lost {
            self.unsettled.remove(&(network.clone(), block));
            local.publish(Key::Block(network, block), None);
        }
    }
}

/// This node's blocks that overlap the given subnets of a network.
fn own_blocks(local: &LocalState, network: &str, subnets: &[IpNet]) -> Vec<IpNet> {
    let alive: resolve::AliveOf<'_> = &|node| local.alive(node);
    let holds = |block: &IpNet| {
        resolve::holder(local.known(), alive, network, block).is_some_and(|(_, node)| node == local.name())
    };
    let own = local.own().filter_map(|(key, _)| key.block());
    let own = own.filter(|(entry, _)| *entry == network).map(|(_, block)| block);
    own.filter(|block| subnets.iter().any(|subnet| prefixes_overlap(*subnet, *block)) && holds(block))
        .collect()
}

/// The parts of a block that other nodes have borrowed.
fn lent(local: &LocalState, network: &str, block: &IpNet) -> Vec<IpNet> {
    let alive: resolve::AliveOf<'_> = &|node| local.alive(node);
    let is_leased_by_peer = |inner: &&IpNet| {
        resolve::holder(local.known(), alive, network, inner).is_some_and(|(_, node)| node != local.name())
    };
    let entry = local.known().index().network(network).into_iter();
    entry.flat_map(|entry| entry.blocks_in(block)).filter(is_leased_by_peer).copied().collect()
}
