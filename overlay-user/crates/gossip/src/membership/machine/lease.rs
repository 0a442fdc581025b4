//! Address allocation. A node leases a block by claiming it. When all blocks are leased, it borrows single unused
//! addresses from the blocks of other nodes.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use ipnet::IpNet;
use overlay_model::cluster::{EndpointRequest, Network, error::MembershipError};

use super::{Machine, ipam::size};
use crate::membership::{
    blocks::{blocks_for, free_in},
    liveness::Alive,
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

impl Machine {
    /// Allocates an address of a subnet, or of a range in it, for an external IPAM client, and reserves it for a minute.
    ///
    /// # Errors
    ///
    /// Fails if no address is free. After `MembershipError::Settling`, retry shortly.
    pub fn allocate_address(&mut self, network: &str, subnet: IpNet) -> Result<IpAddr, MembershipError> {
        self.allocate_address_for(None, network, subnet)
    }

    /// The same for the container with this name, if that is known.
    pub(crate) fn allocate_address_for(
        &mut self,
        name: Option<&str>,
        network: &str,
        subnet: IpNet,
    ) -> Result<IpAddr, MembershipError> {
        let request = EndpointRequest { name: name.map(str::to_owned), ..EndpointRequest::default() };
        let found = self.networks().get(network).cloned();
        let network = found.ok_or_else(|| MembershipError::NoNetwork(network.to_owned()))?;
        let now = self.liveness.now();
        self.pending_ips.retain(|_, since| now.saturating_sub(*since) < PENDING_TTL);
        let ip = self.lease_from(&network, &[subnet], &request)?.ok_or(MembershipError::Settling)?;
        let mut lessees = std::mem::take(&mut self.lessees);
        lessees.retain(|key, _| self.pending_ips.contains_key(key) || self.ip_owner(&key.0, key.1).is_some());
        lessees.extend(request.name.map(|name| ((network.name.clone(), ip), name)));
        self.lessees = lessees;
        self.pending_ips.insert((network.name, ip), now);
        Ok(ip)
    }

    /// Allocates one address for each address family of a network that the request has none of.
    pub(super) fn lease(
        &mut self,
        network: &Network,
        request: &EndpointRequest,
    ) -> Result<Vec<IpAddr>, MembershipError> {
        let mut found = Vec::new();
        for is_v4 in [true, false] {
            let family = network.subnets.iter().filter(|subnet| subnet.network().is_ipv4() == is_v4);
            let family: Vec<IpNet> = family.copied().collect();
            if !family.is_empty() && !request.ips.iter().any(|ip| ip.is_ipv4() == is_v4) {
                found.push(self.lease_from(network, &family, request)?);
            }
        }
        // Try both families before failing, so that their claims settle concurrently.
        found.into_iter().collect::<Option<Vec<IpAddr>>>().ok_or(MembershipError::Settling)
    }

    /// Allocates an address from the given subnets or ranges; `None` while a block is settling. It skips floating addresses: the
    /// single addresses among the `allowed_ips` of the new endpoint and of all others.
    fn lease_from(
        &mut self,
        network: &Network,
        subnets: &[IpNet],
        request: &EndpointRequest,
    ) -> Result<Option<IpAddr>, MembershipError> {
        let name = network.name.as_str();
        let definition = self.known.index().definitions.get(name);
        let reserved = definition.map_or(&[][..], |definition| definition.reserved.as_slice());
        let is_used = |ip: IpAddr| {
            !subnets.iter().any(|subnet| subnet.contains(&ip))
                || self.ip_owner(name, ip).is_some()
                || request.allowed_ips.contains(&IpNet::from(ip))
                || self.known.index().network(name).is_some_and(|index| index.floating.contains_key(&ip))
                || self.check_not_vip(name, ip).is_err()
                || self.pending_ips.contains_key(&(name.to_owned(), ip))
        };
        let free_in = |block: &IpNet, skipped: &BTreeSet<IpAddr>| {
            let lent = self.lent(name, block);
            let is_lent = |ip: IpAddr| lent.iter().any(|lent| lent.contains(&ip));
            free_in(block, network, reserved, |ip| skipped.contains(&ip) || is_used(ip) || is_lent(ip))
        };
        let (own, none) = (self.own_blocks(name, subnets), BTreeSet::new());
        let (settled, settling): (Vec<IpNet>, Vec<IpNet>) =
            own.iter().partition(|block| self.is_settled(name, **block));
        let is_free = |ip: IpAddr| {
            settled.iter().any(|block| block.contains(&ip) && !self.lent(name, block).contains(&ip.into()))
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
        let held = resolve::blocks(&self.known, &|node| self.alive(node), name);
        let blocks = || {
            subnets.iter().flat_map(|range| {
                let subnet = network.subnets.iter().find(|subnet| subnet.contains(range));
                blocks_for(subnet.unwrap_or(range), range, &self.name)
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
                |block: &IpNet| held.get(block).is_some_and(|(_, node)| self.alive(node) == Alive::Up);
            blocks().filter(lends).find_map(|block| free_in(&block, &none)).map(IpNet::from)
        });
        let block = block.ok_or_else(|| MembershipError::Exhausted(name.to_owned()))?;
        let record = Record::Block(BlockRecord { count: self.stamp()?.count });
        self.publish(Key::Block(name.to_owned(), block), Some(record));
        self.unsettled.insert((name.to_owned(), block), self.liveness.now());
        Ok(None)
    }

    /// The parts of a block that other nodes have borrowed.
    fn lent(&self, network: &str, block: &IpNet) -> Vec<IpNet> {
        let alive: resolve::AliveOf<'_> = &|node| self.alive(node);
        let is_leased_by_peer = |inner: &&IpNet| {
            resolve::holder(&self.known, alive, network, inner).is_some_and(|(_, node)| node != self.name)
        };
        let entry = self.known.index().network(network).into_iter();
        entry.flat_map(|entry| entry.blocks_in(block)).filter(is_leased_by_peer).copied().collect()
    }

    /// Releases blocks that have been unused for a long time, since other nodes may need them.
    pub(super) fn release_idle_blocks(&mut self) {
        let now = self.liveness.now();
        if now.saturating_sub(self.idle.0) < IDLE {
            return;
        }
        let (mut blocks, mut used) = (BTreeSet::new(), BTreeSet::new());
        for (key, record) in self.own() {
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
        for (network, block) in blocks.intersection(&self.idle.1).cloned().collect::<Vec<_>>() {
            self.publish(Key::Block(network, block), None);
        }
        self.idle = (now, blocks);
    }

    /// This node's blocks that overlap the given subnets of a network.
    fn own_blocks(&self, network: &str, subnets: &[IpNet]) -> Vec<IpNet> {
        let alive: resolve::AliveOf<'_> = &|node| self.alive(node);
        let holds = |block: &IpNet| {
            resolve::holder(&self.known, alive, network, block).is_some_and(|(_, node)| node == self.name)
        };
        let own = self.own().filter_map(|(key, _)| key.block());
        let own = own.filter(|(entry, _)| *entry == network).map(|(_, block)| block);
        own.filter(|block| {
            subnets.iter().any(|subnet| subnet.contains(block) || block.contains(subnet)) && holds(block)
        })
        .collect()
    }

    /// Whether the settling time of a block claim has passed.
    pub(super) fn is_settled(&self, network: &str, block: IpNet) -> bool {
        let since = self.unsettled.get(&(network.to_owned(), block));
        since.is_none_or(|since| self.liveness.now().saturating_sub(*since) >= SETTLE)
    }

    /// Releases blocks that were lost to a later claim, or whose network was deleted.
    pub(super) fn release_lost_blocks(&mut self) {
        let alive: resolve::AliveOf<'_> = &|node| self.alive(node);
        let is_lost = |network: &str, block: &IpNet| {
            let holder = resolve::holder(&self.known, alive, network, block);
            self.known.index().definitions.get(network).is_none()
                || holder.is_none_or(|(_, node)| node != self.name)
        };
        let own = self.own().filter_map(|(key, _)| key.block());
        let lost = own.filter(|(network, block)| is_lost(network, block));
        let lost: Vec<_> = lost.map(|(network, block)| (network.to_owned(), block)).collect();
        for (network, block) in lost {
            self.unsettled.remove(&(network.clone(), block));
            self.publish(Key::Block(network, block), None);
        }
    }
}
