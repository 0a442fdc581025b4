//! Keeps packets for the containers of other networks from following a network's default route, unencrypted.
//!
//! A LAN or a VPN may overlap the subnet of another network, so only single addresses become unreachable:
//!
//! - The addresses that a local container could reach through a route, for as long as that container runs.
//! - From an encrypted network, the addresses in the other encrypted networks, unless the host has its own route to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::State;
use crate::{
    cluster::{Cluster, Network},
    tables::Ifindex,
};

/// Maximum number of addresses of each kind, which the networks share equally. Beyond its share, a network gets whole subnets.
const MAX_ADDRESSES: usize = 16384;
/// A shorter prefix stands for a default route, as the 0.0.0.0/1 of a VPN does.
const MIN_PREFIX_LEN: u8 = 7;

/// Prefixes by the name of the source network.
pub(super) type Destinations = BTreeMap<String, BTreeSet<IpNet>>;

/// The addresses to which each network has or had a route. Each has the index of the newest local port that could use the
/// route; the kernel gives later ports higher indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedAddresses(BTreeMap<String, BTreeMap<IpNet, u32>>);

impl RoutedAddresses {
    /// Adds the addresses that are routed now, and forgets those whose possible clients have all stopped.
    #[must_use]
    pub fn updated(&self, state: &State) -> Self {
        let Some(cluster) = state.cluster() else { return self.clone() };
        let sources = state.egress_sources();
        let mut all = BTreeMap::new();
        for (network, ports) in &sources {
            let limit = MAX_ADDRESSES / sources.len();
            let peers: Vec<_> =
                state.routed(&network.name).filter_map(|name| cluster.networks.get(name)).collect();
            let mut known = self.0.get(&network.name).cloned().unwrap_or_default();
            known.retain(|_, newest| *newest >= ports.start().0);
            known.extend(addresses(cluster, &peers).take(limit + 1).map(|ip| (ip, ports.end().0)));
            if known.len() > limit {
                known.retain(|ip, _| !subnets(&peers).any(|subnet| subnet.contains(ip)));
                known.extend(subnets(&peers).map(|subnet| (subnet, ports.end().0)));
            }
            if !known.is_empty() {
                all.insert(network.name.clone(), known);
            }
        }
        Self(all)
    }

    /// Sets the unreachable destinations, and returns whether the tables change. `host_routes` returns the destinations of the
    /// host's routes, and is called only if they matter.
    pub fn apply(&self, state: &mut State, mut host_routes: impl FnMut() -> Vec<IpNet>) -> bool {
        let mut all: Destinations =
            self.0.iter().map(|(name, known)| (name.clone(), known.keys().copied().collect())).collect();
        let Some(cluster) = state.cluster() else {
            state.unreachable = all;
            return false;
        };
        let sources = state.egress_sources();
        for (network, _) in sources.iter().filter(|(network, _)| network.encrypted) {
            let is_unrouted = |other: &&Network| {
                other.encrypted
                    && other.gateway_mac().is_some()
                    && state.reached(&network.name).all(|name| name != other.name)
            };
            let others: Vec<_> = cluster.networks.values().filter(is_unrouted).collect();
            let limit = MAX_ADDRESSES / sources.len();
            let mut found: Vec<_> = addresses(cluster, &others).take(limit + 1).collect();
            if found.len() > limit {
                found = subnets(&others).collect();
            }
            if !found.is_empty() {
                let mut routes = host_routes();
                routes.retain(|route| {
                    route.prefix_len() >= MIN_PREFIX_LEN
                        && others.iter().any(|other| other.overlapping(route).is_some())
                });
                found.retain(|to| !routes.iter().any(|route| route.contains(to)));
                all.entry(network.name.clone()).or_default().extend(found);
            }
        }
        if all == state.unreachable {
            return false;
        }
        let in_tables = |state: &State| -> Vec<Vec<IpNet>> {
            state.networks().map(|network| state.unreachable_from(network).collect()).collect()
        };
        let before = in_tables(state);
        state.unreachable = all;
        in_tables(state) != before
    }
}

impl State {
    /// The destinations that a network must not reach by egress, and to which it has no route.
    pub(super) fn unreachable_from(&self, network: &Network) -> impl Iterator<Item = IpNet> {
        let reached = self.reached(&network.name).filter_map(|name| self.cluster()?.networks.get(name));
        let routed: Vec<IpNet> = subnets(&reached.collect::<Vec<_>>()).collect();
        let all = self.unreachable.get(&network.name).into_iter().flatten().copied();
        all.filter(move |to| !routed.iter().any(|subnet| subnet.contains(to)))
    }

    /// The networks with egress and local containers, each with its oldest and its newest port.
    fn egress_sources(&self) -> Vec<(&Network, RangeInclusive<Ifindex>)> {
        let mut ports = BTreeMap::new();
        for (id, side) in self.ports.iter().filter(|(_, side)| !side.peer.is_host()) {
            let [oldest, newest] = ports.entry(id.network()).or_insert([side.ifindex; 2]);
            *oldest = side.ifindex.min(*oldest);
            *newest = side.ifindex.max(*newest);
        }
        let source = |(name, [oldest, newest]): (&str, [Ifindex; 2])| {
            Some((self.cluster()?.networks.get(name).filter(|network| network.egress)?, oldest..=newest))
        };
        ports.into_iter().filter_map(source).collect()
    }
}

fn subnets(networks: &[&Network]) -> impl Iterator<Item = IpNet> {
    networks.iter().flat_map(|network| &network.subnets).map(IpNet::trunc)
}

/// The addresses of the endpoints and services in some networks, including floating addresses.
fn addresses(cluster: &Cluster, networks: &[&Network]) -> impl Iterator<Item = IpNet> {
    networks.iter().flat_map(|network| {
        let endpoints = cluster.endpoints_of(&network.name).flat_map(|(_, endpoint)| {
            let is_inside = |prefix: &IpNet| network.subnets.iter().any(|subnet| subnet.contains(prefix));
            let floating = endpoint.allowed_ips.iter().map(IpNet::trunc).filter(is_inside);
            endpoint.ips.iter().copied().map(IpNet::from).chain(floating)
        });
        let services = cluster.services.iter().filter(|(id, _)| id.network() == network.name);
        endpoints.chain(services.flat_map(|(_, service)| &service.vips).copied().map(IpNet::from))
    })
}

#[cfg(test)]
mod tests;
