//! The engine's networks.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use bollard::models::{Ipam, IpamConfig, Network, NetworkCreateRequest};
use ipnet::IpNet;

use overlay_host::firewall::GATEWAY_BRIDGE;

use super::{Dockerd, EngineError, containers::PROJECT_LABEL, specs::STACK_LABEL};
use crate::options::{DOCKER_VNIS, Options};

/// The networks by ID. A worker has only those that its containers use.
pub(crate) type Networks = BTreeMap<String, NetworkSpec>;

/// A network. None of this changes once it is allocated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NetworkSpec {
    pub(crate) name: String,
    /// Its options, if it is ours; `internal` includes `--internal`.
    pub(crate) options: Options,
    /// Whether it is not allocated yet. Until then, the engine lists it without its driver and options.
    pub(crate) is_pending: bool,
    /// Whether it is of Docker's overlay driver, which gives containers no gateway.
    pub(crate) is_builtin: bool,
    /// Its VNI, if it is the ingress network.
    pub(crate) mesh_vni: Option<u32>,
    pub(crate) subnets: Vec<IpNet>,
    /// The stack that created it.
    pub(crate) stack: Option<String>,
    /// The Compose project that created it.
    pub(crate) project: Option<String>,
    /// Its driver, unless it is a swarm's.
    pub(crate) local_driver: Option<String>,
    /// Its options and those of its IPAM driver, as they were given.
    pub(crate) given: BTreeMap<String, String>,
    pub(crate) ipam_options: BTreeMap<String, String>,
}

impl From<Network> for NetworkSpec {
    fn from(network: Network) -> Self {
        let given: BTreeMap<_, _> = network.options.into_iter().flatten().collect();
        let mut options =
            Options::read(given.iter().map(|(key, value)| (&**key, &**value))).unwrap_or_default();
        options.internal |= network.internal == Some(true);
        let (driver, ipam) = (network.driver.unwrap_or_default(), network.ipam.unwrap_or_default());
        let mut labels = network.labels.unwrap_or_default();
        Self {
            name: network.name.unwrap_or_default(),
            is_pending: driver.is_empty(),
            is_builtin: driver == "overlay",
            mesh_vni: if network.ingress == Some(true) { vnis(&given).next() } else { None },
            subnets: ipam.config.into_iter().flatten().filter_map(|pool| pool.subnet?.parse().ok()).collect(),
            stack: labels.remove(STACK_LABEL),
            project: labels.remove(PROJECT_LABEL),
            local_driver: (network.scope.as_deref() == Some("local")).then_some(driver),
            ipam_options: ipam.options.into_iter().flatten().collect(),
            options,
            given,
        }
    }
}

fn vnis(options: &BTreeMap<String, String>) -> impl Iterator<Item = u32> {
    options.get(DOCKER_VNIS).into_iter().flat_map(|list| list.split(',')).filter_map(|vni| vni.parse().ok())
}

/// The names of the networks of Docker's own overlay driver, by VNI.
pub(crate) fn builtin_vnis(networks: &Networks) -> BTreeMap<u32, String> {
    let builtin = networks.values().filter(|network| network.is_builtin);
    builtin.flat_map(|network| vnis(&network.given).map(|vni| (vni, network.name.clone()))).collect()
}

/// Of a container's networks with a gateway, the least has its default route (libnetwork `Endpoint.Less`).
pub(crate) fn gateway_rank(priority: i64, has_ipv6: bool, name: impl Ord) -> impl Ord {
    (Reverse(priority), !has_ipv6, name)
}

impl Dockerd {
    pub(crate) async fn networks(&self) -> Result<Networks, EngineError> {
        let networks = self.connect().await?.list_networks().await?;
        Ok(networks.into_iter().filter_map(|network| Some((network.id.clone()?, network.into()))).collect())
    }

    /// Creates the gateway bridge with Docker's own options (libnetwork `createGWNetwork`).
    pub(crate) async fn create_gateway_bridge(&self, subnet: IpNet) -> Result<(), EngineError> {
        let options = [("name", GATEWAY_BRIDGE), ("enable_icc", "false"), ("enable_ip_masquerade", "true")];
        let options =
            options.map(|(key, value)| (format!("com.docker.network.bridge.{key}"), value.to_owned()));
        let pool = IpamConfig { subnet: Some(subnet.to_string()), ..IpamConfig::default() };
        let network = NetworkCreateRequest {
            name: GATEWAY_BRIDGE.to_owned(),
            driver: Some("bridge".to_owned()),
            ipam: Some(Ipam { config: Some(vec![pool]), ..Ipam::default() }),
            enable_ipv6: Some(false),
            options: Some(options.into()),
            ..NetworkCreateRequest::default()
        };
        Ok(self.connect().await?.create_network(network).await?)
    }

    /// The identifiers of a network's endpoints, including those without a running container.
    pub(crate) async fn endpoints(&self, network: &str) -> Result<BTreeSet<String>, EngineError> {
        let network = self.connect().await?.inspect_network(network).await?;
        Ok(network.containers.into_iter().flatten().filter_map(|(_, it)| it.endpoint_id).collect())
    }
}
