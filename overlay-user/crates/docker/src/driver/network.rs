//! Creating and deleting networks on this host.

use std::{net::IpAddr, time::Duration};

use ipnet::IpNet;
use overlay_api::types::{NetworkCreate, NetworkInfo, NewNetwork};
use overlay_util::words::{list, quoted};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Driver, DriverError, DriverResult, Scope, driver_error};
use crate::{
    agent::{AgentApi, AgentError},
    ipam::no_subnet,
    options::Options,
    requests::honoured,
    store::{Network, PendingDelete},
    wire::{ADDRESS_SPACE, CreateNetwork, ENABLE_IPV6, NetworkRequest, Pool},
};

/// How long a node waits to learn of a network that the manager has just allocated.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl<A: AgentApi> Driver<A> {
    pub(super) async fn find_network(&self, name: &str) -> DriverResult<Option<NetworkInfo>> {
        match self.agent.network(name).await {
            Ok(network) => Ok(Some(network)),
            Err(AgentError::Missing(_)) => Ok(None),
            Err(error) => Err(driver_error(error)),
        }
    }

    /// Removes the IPv6 pools that the manager did not allocate. For `--ipv6` without a subnet, each engine picks a pool
    /// of its own.
    async fn remove_local_pools(&self, request: &mut CreateNetwork) -> DriverResult<()> {
        let deadline = Instant::now() + GOSSIP_TIMEOUT;
        while !request.ipv6_data.is_empty() && Instant::now() < deadline {
            if let Some(network) = self.find_network(&request.network_id).await? {
                request.ipv6_data.retain(|pool| network.subnets.contains(&pool.pool));
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) fn options_of(&self, request: &CreateNetwork) -> DriverResult<Options> {
        Options::from_network_options(&request.options)
            .and_then(
                |options| if self.scope == Scope::Swarm { Ok(options) } else { options.outside_swarm() },
            )
            .map_err(|refusal| DriverError::Refused(refusal.message))
    }

    /// Sets up a network that local containers are about to join.
    pub(crate) async fn create_network(&self, mut request: CreateNetwork) -> DriverResult<()> {
        let options = self.options_of(&request)?;
        if self.scope == Scope::Swarm {
            self.remove_local_pools(&mut request).await?;
        }
        let mut pools = request.ipv4_data.iter().chain(&request.ipv6_data);
        let is_ipv6_requested = request.options.get(ENABLE_IPV6).is_some_and(|enabled| *enabled == true);
        if self.scope == Scope::Cluster && is_ipv6_requested && !pools.any(|pool| pool.pool.contains(':')) {
            return Err(DriverError::Refused(
                "--ipv6 requires an IPv6 subnet; add one, such as --subnet fd00:1::/64".into(),
            ));
        }
        if self.scope == Scope::Cluster && self.defer(&request)? {
            return Ok(());
        }
        let (name, is_named) = &match (self.scope, &options.network) {
            (Scope::Swarm, _) => (request.network_id.clone(), true),
            (Scope::Cluster, Some(name)) => (name.clone(), true),
            (Scope::Cluster, None) => self.name_for(&request).await?,
        };
        let is_foreign = |pool: &Pool| pool.address_space != ADDRESS_SPACE;
        if self.scope == Scope::Cluster && request.ipv4_data.iter().chain(&request.ipv6_data).any(is_foreign)
        {
            return Err(DriverError::Refused(format!(
                "network {} must get its addresses from the cluster; add --ipam-driver with the name of this driver",
                quoted(name)
            )));
        }
        if self.scope == Scope::Swarm && options.vni.is_none() {
            // Each host would pick a different VNI.
            return Err(DriverError::Refused(
                "the swarm's manager gave this network no VNI; enable the plugin on all managers, and create it again".into(),
            ));
        }
        let mut create = network_of(name, &options, &request.ipv4_data, &request.ipv6_data)?;
        create.endpoint_routes &= self.scope == Scope::Swarm;
        if !is_named
            && !request.has_option("dns")
            && self.establish_with_dns(&request, create.clone()).await?
        {
            return Ok(());
        }
        self.establish(&request, create).await
    }

    /// Returns false if the cluster refuses DNS, because it has that network without DNS, or has nodes before 0.3.0.
    async fn establish_with_dns(
        &self,
        request: &CreateNetwork,
        mut create: NewNetwork,
    ) -> DriverResult<bool> {
        create.dns = true;
        match self.establish(request, create).await {
            Err(DriverError::Refused(_)) => Ok(false),
            result => result.and_then(|()| {
                self.update(|content| {
                    content.networks.entry(request.network_id.clone()).and_modify(|it| it.adds_names = true);
                })
                .map(|()| true)
            }),
        }
    }

    /// Creates or joins the cluster network of a request, and stores it. The agent chooses a subnet if none is given.
    pub(super) async fn establish(
        &self,
        request: &CreateNetwork,
        mut create: NewNetwork,
    ) -> DriverResult<()> {
        let name = &create.name.clone();
        let is_new = self.scope == Scope::Cluster && self.find_network(name).await?.is_none();
        if is_new {
            self.check_vni(create.vni).await?;
        }
        let ensured = self.ensure(&create).await?;
        self.hold(name, is_new).await?;
        if create.subnets.is_empty() {
            create.subnets = ensured.subnets;
            create.gateways = ensured.gateways;
        }
        // If the network disappears, it must not return unencrypted.
        let encrypted = ensured.encrypted.then_some(true).or(create.encrypted);
        // After a downgrade, the store would be unreadable with `endpoint_routes`.
        (create.vni, create.encrypted, create.endpoint_routes) = (Some(ensured.vni), encrypted, false);
        let auxiliary =
            request.ipv4_data.iter().chain(&request.ipv6_data).flat_map(|pool| pool.aux_addresses.values());
        let auxiliary = auxiliary.filter_map(|ip| ip.split('/').next()?.parse().ok()).collect();
        let is_guarded = is_new && create.policy;
        let mut network =
            Network { internal: create.internal, create, auxiliary, is_guarded, ..Network::default() };
        if self.scope == Scope::Cluster {
            network.honoured = honoured(&request.options, network.create.egress, ensured.container_labels);
        }
        self.update(|content| _ = content.networks.insert(request.network_id.clone(), network))?;
        if self.scope == Scope::Swarm {
            let at = self.rejoins().join(&request.network_id, Instant::now());
            sleep_until(at).await;
        }
        Ok(())
    }

    /// The cluster network of a request without the option `network`: the one that the IPAM options name, or else the one with its
    /// subnet. Also returns whether an option has named it. Docker does not tell a driver its own name for a network.
    async fn name_for(&self, request: &CreateNetwork) -> DriverResult<(String, bool)> {
        let pool = request
            .ipv4_data
            .iter()
            .chain(&request.ipv6_data)
            .find_map(|pool| pool.pool.parse::<IpNet>().ok());
        let pool = pool.ok_or_else(no_subnet)?;
        if let Some(name) = self.take_pool_name(pool) {
            return Ok((name, true));
        }
        let name = Some(self.network_with(pool).await?).filter(|name| !name.is_empty());
        Ok((name.unwrap_or_else(|| format!("net-{}", pool.to_string().replace(['.', ':', '/'], "-"))), false))
    }

    /// Removes a network that no local container uses any more.
    pub(crate) async fn delete_network(&self, request: NetworkRequest) -> DriverResult<()> {
        self.rejoins().leave(&request.network_id, Instant::now());
        self.update(|content| _ = content.deferred.remove(&request.network_id))?;
        let known = self.read(|content| content.networks.get(&request.network_id).cloned());
        let Some(network) = known else { return Ok(()) };
        self.update(|content| {
            content.networks.remove(&request.network_id);
            // The driver has missed the deletion of these.
            let left = content.endpoints.extract_if(.., |_, endpoint| endpoint.network == request.network_id);
            content.pending_deletes.extend(left.map(|(_, endpoint)| PendingDelete::Endpoint(endpoint.id)));
        })?;
        self.delete_pending().await;
        let is_same = |other: &Network| other.create.name == network.create.name;
        if self.scope == Scope::Cluster && !self.read(|content| content.networks.values().any(is_same)) {
            match self.agent.release_network(&network.create.name).await {
                Ok(()) | Err(AgentError::Missing(_) | AgentError::Refused(_)) => {}
                Err(AgentError::Unavailable(why)) => {
                    tracing::warn!(network = network.create.name, why, "cannot release the network");
                }
            }
        }
        Ok(())
    }

    /// Creates a network of this engine again if the cluster lacks it, and returns whether it did. Another engine deletes
    /// it if that removes its own before it has learned of this one's hold.
    pub(crate) async fn restore(&self, network: &Network) -> DriverResult<bool> {
        let name = &network.create.name;
        let is_missing = self.find_network(name).await?.is_none();
        if is_missing {
            self.ensure(&network.create).await?;
            self.hold(name, true).await?;
        }
        Ok(is_missing)
    }

    async fn hold(&self, name: &str, is_creator: bool) -> DriverResult<()> {
        // The engine `file` refuses a hold, and deletes no network either.
        if self.scope == Scope::Cluster
            && let Err(AgentError::Unavailable(why)) = self.agent.hold_network(name, is_creator).await
        {
            return Err(DriverError::Unavailable(why));
        }
        Ok(())
    }

    /// Creates a network in the cluster, or checks that the existing one of that name is compatible.
    pub(super) async fn ensure(&self, create: &NewNetwork) -> DriverResult<NetworkInfo> {
        match self.agent.network(&create.name).await {
            Ok(existing) => check_compatible(&existing, create),
            Err(AgentError::Missing(_)) => match self.agent.create_network(create).await {
                Ok(created) => Ok(created),
                // Another node may have created it meanwhile.
                Err(AgentError::Refused(why)) => match self.agent.network(&create.name).await {
                    Ok(existing) => check_compatible(&existing, create),
                    Err(_) => Err(DriverError::Refused(why)),
                },
                Err(error) => Err(driver_error(error)),
            },
            Err(error) => Err(driver_error(error)),
        }
    }
}

/// Builds the cluster network for the engine's pools and options.
pub(crate) fn network_of(
    name: &str,
    options: &Options,
    ipv4: &[Pool],
    ipv6: &[Pool],
) -> DriverResult<NewNetwork> {
    let pools = || ipv4.iter().chain(ipv6);
    let subnets: Vec<String> =
        pools().map(|pool| pool.pool.clone()).filter(|pool| !pool.is_empty()).collect();
    if subnets.is_empty() {
        return Err(no_subnet());
    }
    let gateways = pools().filter_map(|pool| pool.gateway.split('/').next()).filter(|ip| !ip.is_empty());
    Ok(with_options(name, options, subnets, gateways.map(str::to_owned).collect()))
}

pub(super) fn with_options(
    name: &str,
    options: &Options,
    subnets: Vec<String>,
    gateways: Vec<String>,
) -> NewNetwork {
    let settings = NetworkCreate {
        name: name.to_owned(),
        vni: options.vni.map(overlay_common::Vni::get),
        subnets,
        gateways,
        mtu: options.mtu,
        encrypted: options.encrypted,
        internal: options.internal,
        egress: options.egress,
        publish: options.publish,
        // A swarm picks subnets without a look at the hosts' networks.
        endpoint_routes: options.egress,
        policy: options.policy,
        no_multicast: options.no_multicast,
        reserves_gateway: !options.egress,
        dns: options.dns,
        ..NetworkCreate::default()
    };
    NewNetwork::new(settings, options.routing)
}

/// Returns the existing network if it satisfies the request.
pub(super) fn check_compatible(existing: &NetworkInfo, desired: &NetworkCreate) -> DriverResult<NetworkInfo> {
    let read = |ips: &[String]| -> Vec<IpAddr> { ips.iter().filter_map(|ip| ip.parse().ok()).collect() };
    let (known, request) = (read(&existing.gateways), read(&desired.gateways));
    // An engine may request only some subnets, as on a host without IPv6.
    if let Some(subnet) = desired.subnets.iter().find(|subnet| !existing.subnets.contains(subnet)) {
        return Err(DriverError::Refused(format!(
            "network {} of the cluster has {}, not {subnet}; use the same settings, or first remove it on every host",
            quoted(&existing.name),
            list(&existing.subnets)
        )));
    }
    if desired.egress && !(existing.egress && request.iter().all(|gateway| known.contains(gateway))) {
        return Err(DriverError::Refused(format!(
            "network {} of the cluster has no egress through {}; leave out -o egress and -o publish, or delete it and create it again",
            quoted(&existing.name),
            list(&request)
        )));
    }
    if desired.publish && !existing.publish {
        return Err(DriverError::Refused(format!(
            "network {} of the cluster was created without -o publish; leave that out, or delete it and create it again",
            quoted(&existing.name)
        )));
    }
    if desired.dns && !existing.dns {
        return Err(DriverError::Refused(format!(
            "network {} of the cluster has no DNS; run `overlay network update {} --dns`, or leave out -o dns",
            quoted(&existing.name),
            existing.name
        )));
    }
    if desired.vni.is_none_or(|vni| vni == existing.vni)
        && (existing.encrypted || desired.encrypted != Some(true))
    {
        return Ok(existing.clone());
    }
    Err(DriverError::Refused(format!(
        "network {} of the cluster has VNI {}, {} and {}; use the same settings, or choose another name",
        quoted(&existing.name),
        existing.vni,
        if existing.encrypted { "encryption" } else { "no encryption" },
        existing.subnets.join(", ")
    )))
}
