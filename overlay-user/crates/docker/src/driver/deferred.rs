//! Networks that are given no subnet. They behave as Docker's bridges do: they have DNS, egress and published ports.
//!
//! Docker does not tell a driver the name of a network, and its API lists the network only after its creation. So the engine
//! gets a placeholder for the pool, and the first address request creates or joins the cluster network of that name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use overlay_common::hash::fnv1a;
use overlay_model::cluster::{MAX_NAME_LENGTH, check_name};
use overlay_util::words::quoted;
use tokio::time::timeout;

use super::{Driver, DriverError, DriverResult, engine_state::LIST_TIMEOUT, network::with_options};
use crate::{
    agent::AgentApi,
    options::Options,
    wire::{CreateNetwork, Pool},
};

/// Docker exempts this pool from its check for overlaps.
const PLACEHOLDER_V4: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
/// The discard prefix (RFC 6666) overlaps no real network.
const PLACEHOLDER_V6: IpNet = IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0)), 64);
/// The IPv4 placeholder's gateways are in the reserved prefix 240.0.0.0/5.
const GATEWAYS_V4: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 0);

/// A placeholder, and a gateway from random bits. That gateway identifies the pool in `CreateNetwork`.
pub(crate) fn placeholder(is_v6: bool, random: u32) -> (IpNet, IpAddr) {
    if is_v6 {
        (PLACEHOLDER_V6, Ipv6Addr::from_bits(0x100 << 112 | u128::from(random)).into())
    } else {
        (PLACEHOLDER_V4, (GATEWAYS_V4 | Ipv4Addr::from_bits(random >> 5)).into())
    }
}

pub(crate) fn is_placeholder(pool: IpNet) -> bool {
    [PLACEHOLDER_V4, PLACEHOLDER_V6].contains(&pool)
}

fn pools(request: &CreateNetwork) -> impl Iterator<Item = &Pool> {
    request.ipv4_data.iter().chain(&request.ipv6_data)
}

fn gateway(pool: &Pool) -> &str {
    pool.gateway.split('/').next().unwrap_or_default()
}

impl<A: AgentApi> Driver<A> {
    /// Stores a request that has placeholders, and returns whether it has any.
    pub(super) fn defer(&self, request: &CreateNetwork) -> DriverResult<bool> {
        match pools(request).position(|it| it.pool.parse().is_ok_and(is_placeholder)) {
            None => Ok(false),
            Some(0) => self.update(|content| _ = content.deferred.insert(request.network_id.clone(), request.clone())).map(|()| true),
            Some(_) => Err(DriverError::Refused(
                "the network has no IPv6 subnet; give it one with --subnet or, in a Compose file, under ipam.config".into(),
            )),
        }
    }

    /// The cluster network and the subnet for which the placeholder with this gateway stands.
    pub(crate) async fn resolve_placeholder(&self, dummy: &str) -> DriverResult<(String, IpNet)> {
        let _turn = self.creating.lock().await;
        let has_gateway = |request: &&CreateNetwork| pools(request).any(|pool| gateway(pool) == dummy);
        let unknown = || {
            DriverError::Refused(
                "the network is not known on this host; remove it and create it again".into(),
            )
        };
        let request =
            self.read(|content| content.deferred.values().find(has_gateway).cloned()).ok_or_else(unknown)?;
        let stored = || self.read(|content| content.networks.get(&request.network_id).cloned());
        if stored().is_none() {
            self.bind(&request).await?;
        }
        let network = stored().ok_or_else(unknown)?;
        let subnet = network.subnets().find(|subnet| subnet.addr().is_ipv6() == dummy.contains(':'));
        Ok((network.create.name.clone(), subnet.ok_or_else(unknown)?))
    }

    async fn bind(&self, request: &CreateNetwork) -> DriverResult<()> {
        let options = with_defaults(self.options_of(request)?, request);
        let name = match &options.network {
            Some(name) => name.clone(),
            None => cluster_name(&self.docker_name(&request.network_id).await?),
        };
        let existing = self.find_network(&name).await?;
        let expected =
            if existing.is_none() { self.expected_subnet(&name, &request.network_id).await } else { None };
        let (mut subnets, mut gateways) = (Vec::new(), Vec::new());
        // A request without subnets gets only IPv4, and only from our own pools.
        if !request.ipv6_data.is_empty()
            || expected.is_some()
            || !self.engine.daemon_config().address_pools.is_empty()
        {
            for pool in pools(request) {
                if pool.pool.parse().is_ok_and(is_placeholder) {
                    let is_v6 = pool.pool.contains(':');
                    let subnet = match expected.filter(|_| !is_v6) {
                        Some(subnet) => subnet,
                        None => self.pool_of(&name, None, is_v6).await?,
                    };
                    subnets.push(subnet.to_string());
                    gateways.push(self.gateway_of(&name, subnet).await?.to_string());
                } else {
                    subnets.push(pool.pool.clone());
                    gateways.push(gateway(pool).to_owned());
                }
            }
        }
        if let Some(existing) = existing.filter(|existing| options.publish && !existing.publish) {
            let quoted = quoted(&name);
            return Err(DriverError::Refused(if existing.internal {
                format!(
                    "the cluster's network {quoted} is internal; create the Docker network again with --internal, or choose another name"
                )
            } else {
                format!(
                    "the cluster has a network {quoted} without published ports; choose another name, or join it with --ipam-opt network={name}"
                )
            }));
        }
        let mut create = with_options(&name, &options, subnets, gateways);
        create.endpoint_routes = false;
        self.establish(request, create).await
    }

    async fn docker_name(&self, id: &str) -> DriverResult<String> {
        let listed = timeout(LIST_TIMEOUT, self.engine.networks()).await.ok().and_then(Result::ok);
        listed.and_then(|mut networks| networks.remove(id)).map(|network| network.name).ok_or_else(|| {
            DriverError::Unavailable(
                "Docker's API does not tell the network's name; try again, or name it with -o network=NAME"
                    .into(),
            )
        })
    }
}

/// Turns on what a bridge has, unless the request decides about it.
fn with_defaults(mut options: Options, request: &CreateNetwork) -> Options {
    options.dns |= !request.has_option("dns");
    options.publish |= !(options.internal || request.has_option("publish") || request.has_option("egress"));
    options.egress |= options.publish;
    options
}

/// Docker accepts more names than the cluster does. A hash keeps such names distinct.
fn cluster_name(docker_name: &str) -> String {
    if check_name(docker_name, false).is_ok() {
        return docker_name.to_owned();
    }
    let hash = format!("{:08x}", fnv1a(docker_name.bytes()) as u32);
    let words = docker_name.split(|it: char| !it.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let start: String =
        words.flat_map(|word| word.chars().chain(['-'])).take(MAX_NAME_LENGTH - hash.len()).collect();
    start + &hash
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_name_of_docker_has_a_valid_name_of_its_own() {
        let long = [0, 1, 2].map(|excess| "a".repeat(MAX_NAME_LENGTH + excess));
        let given = ["shop_default", &long[0], &long[1], &long[2], "a.b", "a b", "a-b", "_a", "ü"];
        let names = given.map(cluster_name);
        assert_eq!(names[..2], given[..2]);
        assert!(names.iter().all(|name| check_name(name, false).is_ok()), "{names:?}");
        assert_eq!(BTreeSet::from(names).len(), given.len());
    }
}
