//! The IPAM driver: allocates addresses that are unique across hosts, with or without a swarm.
//!
//! Every host leases IPv4 addresses from the cluster. In a swarm, the manager allocates one address for a task, of
//! either family, and the task's host allocates the other. Allocations stay in the store until released, since a task
//! may start much later. In a swarm each host picks IPv6 addresses at random.

#[cfg(test)]
mod tests;
mod wire;

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use overlay_api::types::{FreeSubnetRequest, NetworkInfo};
use overlay_util::words::{list, quoted};
use rustix::rand::{GetRandomFlags, getrandom};

pub(super) use self::wire::{Address, Pool, PoolId, PoolRequest, RequestPool};
use super::{
    agent::{AgentApi, AgentError},
    compose_file::Addresses,
    driver::{Driver, DriverError, Scope, driver_error, is_placeholder, placeholder},
    identity::shortened,
    store::Network,
    subnets::unique_local,
};

/// The pool option that names the cluster network.
const NETWORK: &str = "network";
/// The option that marks a request for a gateway address.
const TYPE: (&str, &str) = ("RequestAddressType", "com.docker.network.gateway");
/// An option that the swarm allocator sets on every address request and libnetwork never does (swarmkit
/// `setIPAMSerialAlloc`).
const ALLOCATOR: &str = "com.docker.network.ipam.serial";
/// The option in which Docker 29 names the container.
const CONTAINER: &str = "com.docker.network.endpoint.name";
/// Maximum number of leases to try when looking for a free address.
const MAX_ATTEMPTS: usize = 1024;
/// Maximum number of fixed addresses that one request skips. Each new block of addresses takes time to claim.
pub(crate) const MAX_AVOIDED: usize = 64;
/// Minimum number of random bits in an IPv6 address: a million addresses then collide once in four thousand times.
const MIN_RANDOM_BITS: u8 = 52;

impl<A: AgentApi> Driver<A> {
    /// Returns the requested pool, or the cluster network's subnet.
    pub(super) async fn request_pool(&self, request: RequestPool) -> Result<Pool, DriverError> {
        let pool = prefix(&request.pool)?;
        let range = prefix(&request.sub_pool)?;
        if let (Some(range), Some(pool)) = (range, pool)
            && !pool.contains(&range)
        {
            return Err(DriverError::Refused(format!(
                "--ip-range {range} is not within {pool}; choose a range inside it"
            )));
        }
        let id = match (self.scope(), request.options.get(NETWORK)) {
            (Scope::Swarm, _) => PoolId { owner: new_owner_id()?, pool: pool.ok_or_else(no_subnet)?, range },
            (Scope::Cluster, Some(name)) => {
                let pool = self.pool_of(name, pool, request.v6).await?;
                self.set_pool_name(pool, name);
                PoolId { owner: name.clone(), pool, range }
            }
            (Scope::Cluster, None) => match pool {
                Some(pool) if !is_placeholder(pool) => {
                    // An earlier network with this subnet has not used its name if it had the option `network`, or was refused.
                    self.take_pool_name(pool);
                    PoolId { owner: self.network_with(pool).await?, pool, range }
                }
                _ => {
                    let (pool, gateway) = placeholder(request.v6, u32::from_be_bytes(random()?));
                    PoolId { owner: gateway.to_string(), pool, range: None }
                }
            },
        };
        if self.scope() == Scope::Swarm {
            self.update(|content| {
                content.allocations.request_pool(id.pool, &id.owner);
                content.allocations.set_range(id.pool, &id.owner, id.range);
            })?;
        }
        tracing::debug!(pool = id.text(), "pool requested");
        Ok(Pool { pool_id: id.text(), pool: id.pool.to_string() })
    }

    /// Releases a pool.
    pub(super) fn release_pool(&self, request: &PoolRequest) -> Result<(), DriverError> {
        tracing::debug!(pool = request.pool_id, "pool released");
        let Some(id) = PoolId::read(&request.pool_id) else { return Ok(()) };
        self.update(|content| content.allocations.release_pool(id.pool, &id.owner))
    }

    /// The pool of a network of the cluster.
    pub(super) async fn pool_of(
        &self,
        name: &str,
        pool: Option<IpNet>,
        v6: bool,
    ) -> Result<IpNet, DriverError> {
        let network = match self.agent().network(name).await {
            Ok(network) => network,
            Err(AgentError::Missing(_)) => {
                return match pool {
                    Some(pool) => Ok(pool),
                    None if v6 => Ok(unique_local(name)),
                    None => {
                        let request = FreeSubnetRequest::new(self.engine.daemon_config().address_pools);
                        self.agent().free_subnet(name, &request).await.map_err(driver_error)
                    }
                };
            }
            Err(error) => return Err(driver_error(error)),
        };
        let subnets: Vec<IpNet> = network.subnets.iter().filter_map(|subnet| subnet.parse().ok()).collect();
        let found = match pool {
            Some(pool) => subnets.iter().find(|subnet| **subnet == pool),
            None => subnets.iter().find(|subnet| subnet.addr().is_ipv6() == v6),
        };
        found.copied().ok_or_else(|| {
            let requested = match (pool, v6) {
                (Some(pool), _) => pool.to_string(),
                (None, true) => "IPv6 subnet".to_owned(),
                (None, false) => "IPv4 subnet".to_owned(),
            };
            let shown = quoted(name);
            DriverError::Refused(format!(
                "network {shown} of the cluster has no {requested}; its subnets are {}",
                list(&subnets)
            ))
        })
    }

    /// The cluster networks that have this subnet.
    async fn networks_with(&self, pool: IpNet) -> Result<Vec<NetworkInfo>, DriverError> {
        let mut networks = self.agent().networks().await.map_err(driver_error)?;
        networks.retain(|network| network.subnets.iter().any(|subnet| subnet.parse() == Ok(pool)));
        Ok(networks)
    }

    /// The name of the only cluster network with this subnet; empty if there is none yet.
    pub(super) async fn network_with(&self, pool: IpNet) -> Result<String, DriverError> {
        let mut found = self.networks_with(pool).await?.into_iter();
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only.name),
            (None, _) => Ok(String::new()),
            (Some(one), Some(other)) => Err(DriverError::Refused(format!(
                "{pool} belongs to both networks {} and {}; choose one: --ipam-opt network=NAME",
                quoted(&one.name),
                quoted(&other.name)
            ))),
        }
    }

    /// Allocates an address from a pool: the requested one, the gateway's, or a free one.
    pub(super) async fn request_address(&self, request: PoolRequest) -> Result<Address, DriverError> {
        let mut id = PoolId::read(&request.pool_id).ok_or_else(|| unknown_pool(&request.pool_id))?;
        let is_gateway = request.options.get(TYPE.0).is_some_and(|kind| kind == TYPE.1);
        if self.scope() == Scope::Cluster && is_placeholder(id.pool) {
            if is_gateway {
                return Ok(Address { address: format!("{}/{}", id.owner, id.pool.prefix_len()) });
            }
            (id.owner, id.pool) = self.resolve_placeholder(&id.owner).await?;
        }
        let is_allocator = request.options.contains_key(ALLOCATOR);
        if request.address.is_empty() && !is_gateway {
            // An address is leased from its network.
            self.create_allocated().await;
        }
        let ip = match (request.address.as_str(), is_gateway) {
            ("", true) => self.gateway_of(&id.owner, id.pool).await?,
            ("", false) if is_allocator => self.allocator_address(&id).await?,
            ("", false) => self.free_address(&id, request.options.get(CONTAINER).cloned()).await?,
            (given, _) => given
                .parse()
                .map_err(|_| DriverError::Refused(format!("{} is not a valid address", quoted(given))))?,
        };
        let subnet = if id.pool.contains(&ip) {
            Some(id.pool)
        } else if is_allocator && !is_gateway {
            self.other_pool(&id, ip)
        } else {
            None
        };
        let subnet = subnet.ok_or_else(|| {
            DriverError::Refused(format!("{ip} lies outside {}; choose an address in it", id.pool))
        })?;
        if self.scope() == Scope::Swarm {
            self.update(|content| content.allocations.request(id.pool, &id.owner, ip, is_allocator))?;
        }
        tracing::debug!(pool = request.pool_id, given = request.address, options = ?request.options, %ip, "address requested");
        Ok(Address { address: format!("{ip}/{}", subnet.prefix_len()) })
    }

    /// Finds the right pool for an address that was requested from another pool of its network.
    ///
    /// The allocator tries a network's pools in arbitrary order and takes the first response. An error aborts it, and a
    /// driver has no way to reply "not in this pool". So every pool responds as the right one would, with an identical
    /// string, by which the allocator later recognises the address. An address in no pool must be rejected here: if
    /// only libnetwork rejects it, the engine never releases it.
    fn other_pool(&self, id: &PoolId, ip: IpAddr) -> Option<IpNet> {
        self.read(|content| content.allocations.pool_with(ip, id.pool, &id.owner))
    }

    /// The gateway that a cluster network has or will get.
    pub(super) async fn gateway_of(&self, network: &str, pool: IpNet) -> Result<IpAddr, DriverError> {
        let network = match (self.scope(), network) {
            (Scope::Swarm, _) | (Scope::Cluster, "") => None,
            (Scope::Cluster, name) => self.agent().network(name).await.ok(),
        };
        let gateways = network.into_iter().flat_map(|network| network.gateways);
        let known = gateways.filter_map(|ip| ip.parse().ok()).find(|ip| pool.contains(ip));
        // The first address of an IPv6 subnet is the subnet-router anycast address (RFC 4291 section 2.6.1).
        let first = pool.hosts().find(|ip| ip.is_ipv4() || *ip != pool.network());
        known.or(first).ok_or_else(|| exhausted(pool))
    }

    /// Like `free_address`, but IPv4 in a network with the option `publish`, whichever pool the allocator tries first. A
    /// service has one VIP, and the routing mesh that it replaces is IPv4.
    async fn allocator_address(&self, id: &PoolId) -> Result<IpAddr, DriverError> {
        let siblings = self.read(|content| content.allocations.ipv4_pools(id.pool, &id.owner));
        if let Some((network, pools)) = siblings.filter(|_| id.pool.addr().is_ipv6())
            && let Some((pool, range)) = pools.first()
            && self.agent().network(&network).await.is_ok_and(|network| network.publish)
        {
            return self.unallocated_address(*pool, *range).await;
        }
        self.free_address(id, None).await
    }

    async fn free_address(&self, id: &PoolId, container: Option<String>) -> Result<IpAddr, DriverError> {
        let pool = id.range.unwrap_or(id.pool);
        match (self.scope(), pool) {
            (Scope::Cluster, _) => {
                let container = if container.is_some() { container } else { self.requester(id.pool).await };
                let container = container.map(|name| shortened(&name));
                let leased = self.leased_address(id, container.as_deref()).await;
                let is_owner = |network: &&Network| {
                    (id.owner.is_empty() || id.owner == network.create.name)
                        && network.create.subnets.contains(&id.pool.to_string())
                };
                if leased.is_err()
                    && let Some(network) =
                        self.read(|content| content.networks.values().find(is_owner).cloned())
                    && self.restore(&network).await?
                {
                    return self.leased_address(id, container.as_deref()).await;
                }
                leased
            }
            (Scope::Swarm, IpNet::V4(_)) => self.unallocated_address(id.pool, pool).await,
            (Scope::Swarm, IpNet::V6(pool)) => random_of(pool).map(IpAddr::V6),
        }
    }

    async fn leased_address(&self, id: &PoolId, container: Option<&str>) -> Result<IpAddr, DriverError> {
        let pool = id.range.unwrap_or(id.pool);
        let name = match id.owner.as_str() {
            "" => self.network_with(id.pool).await?,
            known => known.to_owned(),
        };
        let fixed =
            if pool.addr().is_ipv4() { self.fixed_addresses(&name).await } else { Addresses::default() };
        self.lease_avoiding(&name, pool, container, |ip| fixed.contains(ip)).await
    }

    /// Leases an address that is not fixed for another container, if the pool has such an address.
    pub(crate) async fn lease_avoiding(
        &self,
        name: &str,
        pool: IpNet,
        mut container: Option<&str>,
        is_fixed: impl Fn(IpAddr) -> bool,
    ) -> Result<IpAddr, DriverError> {
        let mut avoided = Vec::new();
        loop {
            // A skipped address is not leased again for a while.
            let ip = match (self.agent().lease(name, pool, container.take()).await, avoided.first()) {
                // The pool is full, and the files may name an address that no container has.
                (Err(AgentError::Refused(_)), Some(first)) => return Ok(*first),
                (leased, _) => leased.map_err(driver_error)?,
            };
            let is_auxiliary =
                |network: &Network| network.create.name == name && network.auxiliary.contains(&ip);
            if self.read(|content| content.networks.values().any(is_auxiliary)) || self.is_mac_kept(name, ip)
            {
                continue;
            }
            if !is_fixed(ip) || avoided.len() == MAX_AVOIDED {
                return Ok(ip);
            }
            avoided.push(ip);
        }
    }

    /// Leases an address in a range of a pool that is not already allocated to the engine.
    async fn unallocated_address(&self, pool: IpNet, range: IpNet) -> Result<IpAddr, DriverError> {
        // Any network with this subnet will do: no other host gets the same lease from it.
        let network = self.networks_with(pool).await?.into_iter().next().ok_or_else(|| exhausted(pool))?;
        for _ in 0..MAX_ATTEMPTS {
            let ip = self.agent().lease(&network.name, pool, None).await;
            let ip = ip.map_err(driver_error)?;
            // A skipped address is not leased again for a while.
            if range.contains(&ip) && !self.read(|content| content.allocations.has(pool, ip)) {
                return Ok(ip);
            }
        }
        Err(exhausted(range))
    }

    /// Releases an address.
    pub(super) fn release_address(&self, request: &PoolRequest) -> Result<(), DriverError> {
        let (Some(id), Ok(ip)) = (PoolId::read(&request.pool_id), request.address.parse::<IpAddr>()) else {
            return Ok(());
        };
        tracing::debug!(pool = request.pool_id, %ip, "address released");
        self.update(|content| content.allocations.release(id.pool, &id.owner, ip))
    }
}

fn prefix(text: &str) -> Result<Option<IpNet>, DriverError> {
    if text.is_empty() {
        return Ok(None);
    }
    let wrong =
        || DriverError::Refused(format!("{} is not a valid subnet; write it like 10.1.0.0/24", quoted(text)));
    let pool: IpNet = text.parse().map_err(|_| wrong())?;
    Ok(Some(pool.trunc()))
}

pub(super) fn no_subnet() -> DriverError {
    DriverError::Refused("the network has no subnet; give it one, such as --subnet 10.1.0.0/24".into())
}

fn unknown_pool(id: &str) -> DriverError {
    DriverError::Refused(format!("{} is not a pool of this driver; create the network again", quoted(id)))
}

fn exhausted(pool: IpNet) -> DriverError {
    DriverError::Refused(format!(
        "{pool} has no free address; remove containers, or use a network with a larger subnet"
    ))
}

/// A random owner ID for a pool request. It must be unique, since an engine may remember IDs from earlier runs.
fn new_owner_id() -> Result<String, DriverError> {
    Ok(format!("{:016x}", u64::from_be_bytes(random()?)))
}

fn random<const LENGTH: usize>() -> Result<[u8; LENGTH], DriverError> {
    let mut bytes = [0; LENGTH];
    getrandom(&mut bytes, GetRandomFlags::empty())
        .map_err(|errno| DriverError::Refused(format!("cannot get random bytes from the kernel: {errno}")))?;
    Ok(bytes)
}

/// A random address in a prefix.
fn random_of(pool: ipnet::Ipv6Net) -> Result<Ipv6Addr, DriverError> {
    if 128 - pool.prefix_len() < MIN_RANDOM_BITS {
        return Err(DriverError::Refused(format!(
            "{pool} is too small: every host of a swarm chooses IPv6 addresses for itself; use a /64"
        )));
    }
    let host = u128::from_be_bytes(random()?) & u128::from(pool.hostmask());
    Ok(Ipv6Addr::from(u128::from(pool.network()) | host))
}
