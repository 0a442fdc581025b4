//! Address usage reports, consistency checks and reserved prefixes.

#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use ipnet::IpNet;
use overlay_model::cluster::{EndpointId, Network, error::MembershipError};

use super::Machine;
use crate::membership::{
    index::NetworkIndex,
    ipam::{BlockState, BlockUse, Holder, Ipam, IpamProblem, SubnetUse},
    liveness::Alive,
    record::{Definition, EndpointRecord, Key, MAX_PREFIXES, Record},
    resolve,
};

impl Machine {
    /// The address usage of a network.
    pub fn ipam(&self, network: &str) -> Option<Ipam> {
        let definition = self.known.index().definitions.get(network)?;
        let empty = NetworkIndex::default();
        let index = self.known.index().network(network).unwrap_or(&empty);
        // Count each address once, even if several endpoints claim it.
        let live = index.ips.iter().filter(|(_, holders)| self.is_any_live(holders)).map(|(ip, _)| *ip);
        let vips = self.vips(network).map(|(_, vip)| vip);
        let used: Vec<IpAddr> = live.chain(vips).collect::<BTreeSet<_>>().into_iter().collect();
        let subnets = definition.subnets.iter().map(|subnet| {
            let blocks: Vec<BlockUse> = index
                .blocks
                .iter()
                .filter(|(block, _)| subnet.contains(*block))
                .filter_map(|(block, claims)| {
                    let is_in = |ip: &&IpAddr| {
                        block.contains(*ip) && !index.blocks_in(block).any(|inner| inner.contains(*ip))
                    };
                    self.block_use(network, block, claims, used.iter().filter(is_in).count())
                })
                .collect();
            let in_none =
                |ip: &&IpAddr| subnet.contains(*ip) && !blocks.iter().any(|usage| usage.block.contains(*ip));
            SubnetUse {
                subnet: *subnet,
                size: size(subnet),
                reserved: definition
                    .reserved
                    .iter()
                    .filter(|prefix| subnet.contains(*prefix))
                    .copied()
                    .collect(),
                gateways: definition.gateways.iter().filter(|ip| subnet.contains(*ip)).copied().collect(),
                used_outside_blocks: used.iter().filter(in_none).count(),
                blocks,
            }
        });
        Some(Ipam { network: network.to_owned(), subnets: subnets.collect() })
    }

    fn is_any_live(&self, holders: &[(Arc<str>, EndpointId)]) -> bool {
        holders.iter().any(|(node, _)| self.alive(node) < Alive::Gone)
    }

    fn block_use(
        &self,
        network: &str,
        block: &IpNet,
        claims: &[(u64, Arc<str>)],
        used: usize,
    ) -> Option<BlockUse> {
        let holder = resolve::holder(&self.known, &|node| self.alive(node), network, block);
        let (node, state) = match holder {
            Some((_, node)) if node == self.name && !self.is_settled(network, *block) => {
                (node, BlockState::Settling)
            }
            Some((_, node)) => (node, BlockState::Held),
            None => (&*claims.iter().max()?.1, BlockState::Reclaimable),
        };
        Some(BlockUse { block: *block, node: node.to_owned(), state, used, size: size(block) })
    }

    /// Checks all address allocations of the cluster, ignoring the endpoints of nodes that are gone.
    pub fn ipam_check(&self) -> Vec<IpamProblem> {
        let mut problems = Vec::new();
        for (name, index) in self.known.index().networks() {
            self.check_addresses(name, index, &mut problems);
            self.check_blocks(name, index, &mut problems);
        }
        let networks = resolve::networks(&self.known, self.limits).0;
        for (node, set) in self.known.record_sets().filter(|(node, _)| self.alive(node) < Alive::Gone) {
            for (key, record) in set.records() {
                if let (Key::Endpoint(id), Record::Endpoint(record)) = (key, record) {
                    problems.extend(check_endpoint(id, node, record, networks.get(id.network())));
                }
            }
        }
        problems.sort_unstable();
        problems
    }

    fn check_addresses(&self, network: &str, index: &NetworkIndex, problems: &mut Vec<IpamProblem>) {
        let is_live = |node: &Arc<str>| self.alive(node) < Alive::Gone;
        for (ip, holders) in index.ips.iter().filter(|(_, holders)| holders.len() > 1) {
            let live = holders.iter().filter(|(node, _)| is_live(node));
            let mut live: Vec<Holder> =
                live.map(|(node, id)| Holder { id: id.clone(), node: node.to_string() }).collect();
            live.sort_unstable_by(|one, other| (&one.node, &one.id).cmp(&(&other.node, &other.id)));
            let [first, second, ..] = live.as_slice() else { continue };
            let holders = [first.clone(), second.clone()];
            problems.push(IpamProblem::AddressTwice { network: network.to_owned(), ip: *ip, holders });
            let alive: resolve::AliveOf<'_> = &|node| self.alive(node);
            let block = index.blocks.keys().rfind(|block| block.contains(ip));
            let owner =
                block.and_then(|block| Some((block, resolve::holder(&self.known, alive, network, block)?.1)));
            let Some((block, owner)) = owner else { continue };
            if live.iter().any(|holder| holder.node == owner) {
                problems.extend(live.iter().filter(|holder| holder.node != owner).map(|holder| {
                    let (holder, owner) = (holder.clone(), owner.to_owned());
                    IpamProblem::ForeignAddress { ip: *ip, holder, block: *block, owner }
                }));
            }
        }
        for (id, nodes) in index.ids.iter().filter(|(_, nodes)| nodes.len() > 1) {
            let mut live: Vec<String> =
                nodes.iter().filter(|node| is_live(node)).map(ToString::to_string).collect();
            live.sort_unstable();
            if let [first, second, ..] = live.as_slice() {
                let nodes = [first.clone(), second.clone()];
                problems.push(IpamProblem::MacTwice { id: id.clone(), nodes });
            }
        }
    }

    fn check_blocks(&self, network: &str, index: &NetworkIndex, problems: &mut Vec<IpamProblem>) {
        for (block, claims) in &index.blocks {
            let (live, gone): (Vec<_>, Vec<_>) =
                claims.iter().map(|(_, node)| &**node).partition(|node| self.alive(node) < Alive::Gone);
            problems.extend(gone.iter().map(|node| IpamProblem::BlockOfGone {
                network: network.to_owned(),
                block: *block,
                node: (*node).to_owned(),
            }));
            let mut live: Vec<String> = live.into_iter().map(str::to_owned).collect();
            live.sort_unstable();
            if let [first, second, ..] = live.as_slice() {
                let nodes = [first.clone(), second.clone()];
                problems.push(IpamProblem::BlockTwice { network: network.to_owned(), block: *block, nodes });
            }
        }
    }

    /// Reserves a prefix of a network, which excludes it from allocation. Does nothing if it is already reserved.
    ///
    /// # Errors
    ///
    /// Fails if the prefix is outside the network's subnets, or an endpoint or service uses one of its addresses.
    pub fn reserve(&mut self, network: &str, prefix: IpNet) -> Result<(), MembershipError> {
        let (name, prefix) = (network, prefix.trunc());
        let mut definition = self.definition(name)?;
        if !definition.subnets.iter().any(|subnet| subnet.contains(&prefix)) {
            return Err(MembershipError::PrefixOutsideNetwork { prefix, network: name.to_owned() });
        }
        if definition.reserved.iter().any(|reserved| reserved.contains(&prefix)) {
            return Ok(());
        }
        let ips = self.known.index().network(name).into_iter().flat_map(|index| index.ips.keys());
        let in_use: Option<IpAddr> =
            ips.filter(|ip| prefix.contains(*ip) && self.ip_owner(name, **ip).is_some()).min().copied();
        if let Some((ip, (node, id))) = in_use.and_then(|ip| Some((ip, self.ip_owner(name, ip)?))) {
            return Err(MembershipError::PrefixInUse { prefix, ip, id: id.clone(), node: node.to_owned() });
        }
        if let Some((id, ip)) = self.vips(name).find(|(_, vip)| prefix.contains(vip)) {
            return Err(MembershipError::PrefixOfService { prefix, ip, id: id.clone() });
        }
        definition.reserved.retain(|reserved| !prefix.contains(reserved));
        if definition.reserved.len() >= MAX_PREFIXES {
            return Err(MembershipError::TooManyReserved(name.to_owned()));
        }
        definition.reserved.push(prefix);
        self.redefine(name, definition)
    }

    /// Removes a reservation.
    ///
    /// # Errors
    ///
    /// Fails if the prefix is not reserved.
    pub fn unreserve(&mut self, network: &str, prefix: IpNet) -> Result<(), MembershipError> {
        let mut definition = self.definition(network)?;
        let count = definition.reserved.len();
        definition.reserved.retain(|reserved| *reserved != prefix.trunc());
        if definition.reserved.len() == count {
            return Err(MembershipError::NotReserved { prefix, network: network.to_owned() });
        }
        self.redefine(network, definition)
    }

    /// The definition of an effective network.
    pub(super) fn definition(&mut self, network: &str) -> Result<Definition, MembershipError> {
        let is_effective = self.networks().contains_key(network);
        let definition = self.known.index().definitions.get(network).filter(|_| is_effective).cloned();
        definition.ok_or_else(|| MembershipError::NoNetwork(network.to_owned()))
    }
}

/// Number of addresses in a prefix.
pub(super) fn size(prefix: &IpNet) -> u128 {
    let bits = u32::from(prefix.max_prefix_len() - prefix.prefix_len());
    1_u128.checked_shl(bits).unwrap_or(u128::MAX)
}

fn check_endpoint(
    id: &EndpointId,
    node: &str,
    record: &EndpointRecord,
    network: Option<&Network>,
) -> Vec<IpamProblem> {
    let Some(network) = network.filter(|network| network.vni.get() == record.vni) else {
        return vec![IpamProblem::NoNetwork { id: id.clone(), node: node.to_owned(), vni: record.vni }];
    };
    let outside = record.ips.iter().filter_map(|ip| {
        let why = network.check_address(*ip).err()?;
        Some(IpamProblem::Outside { id: id.clone(), node: node.to_owned(), ip: *ip, why })
    });
    outside.collect()
}
