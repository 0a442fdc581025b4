//! The optional parts of an engine.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use overlay_api::{
    server::{ApiResult, Edit, EditOptions},
    types::{IpamFault, IpamInfo, KeyInfo, KeyInstall, KeyInstalled, Lease, Leased, PolicyInfo, Reserve},
};
use overlay_model::cluster::{EndpointId, EndpointRequest, Network, ServiceId};

use super::Rejected;

/// Properties of an engine that change what the agent does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capabilities {
    /// Each agent announces its own addresses and keys. Otherwise an administrator declares them.
    pub(crate) announces_nodes: bool,
    /// The nodes can rotate their WireGuard keys together.
    pub(crate) rotates_keys: bool,
    /// Only this node stores and deletes its endpoints, so one that is missing from the cluster was lost.
    pub(crate) stores_endpoints: bool,
    /// The network with a pod CIDR per node. The host needs routes and NAT rules to reach its remote pods and
    /// VIPs.
    pub(crate) pod_network: Option<&'static str>,
}

/// Something that the API offers and an engine may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    Store,
    Ipam,
    Keyring,
    KeyRotation,
    AcceptDeletions,
    Leave,
}

impl Feature {
    pub(super) const fn description(self) -> &'static str {
        match self {
            Self::Store => "changes through the API",
            Self::Ipam => "address leases",
            Self::Keyring => "cluster keys",
            Self::KeyRotation => "key rotation",
            Self::AcceptDeletions => "confirming deletions",
            Self::Leave => "leaving the cluster",
        }
    }
}

/// A cluster store that the API can write to.
#[async_trait]
pub(crate) trait Store: Sync {
    /// Validates and stores an edit whose names the agent has resolved. The agent sees the result in
    /// [`Engine::changes`](super::Engine::changes).
    async fn apply(&self, edit: Edit, options: EditOptions) -> ApiResult<()>;

    /// Whether a network is translated although nobody has chosen its routing mode.
    async fn is_translated_by_default(&self, network: &str) -> bool;

    /// The networks whose gateway may stand for the host. Those of earlier versions keep their behaviour.
    async fn with_host_gateway(&self) -> BTreeSet<String>;

    /// The objects that are stored but not in effect.
    async fn rejected(&self) -> Rejected;

    /// The revision of each service, as set by [`Edit::PutService`].
    async fn service_revisions(&self) -> BTreeMap<ServiceId, u64>;

    /// The policies as they were written, including those that are not in effect.
    async fn policies(&self) -> Vec<PolicyInfo>;
}

/// How a new container gets its endpoint.
pub(crate) enum EndpointSource<'a> {
    /// The cluster declares all endpoints, and a request selects one.
    Declared,
    /// The node allocates from its own address range.
    Local(&'a dyn LocalAllocator),
    /// The node allocates from subnets that it shares with other nodes.
    Cluster(&'a dyn ClusterAllocator),
}

/// Allocates endpoints without waiting, so `allocate` is called under the agent's lock.
#[async_trait]
pub(crate) trait LocalAllocator: Sync {
    /// Waits, without that lock, for what `allocate` needs to know about the container with this endpoint name.
    async fn prepare(&self, name: Option<&str>);

    /// Creates an endpoint, or returns the host's own.
    fn allocate(&self, requested: &EndpointRequest) -> ApiResult<EndpointId>;

    /// Waits briefly, without the agent's lock, until the other nodes can know a new endpoint.
    async fn wait_announced(&self, id: &EndpointId);
}

/// Allocates endpoints and may wait for other nodes, so `allocate` is called without the agent's lock.
#[async_trait]
pub(crate) trait ClusterAllocator: Sync {
    /// The engine's copy of a network, which may be newer than the agent's.
    async fn network(&self, name: &str) -> ApiResult<Network>;

    /// Creates an endpoint. `leased` means that its addresses came from [`Ipam::lease`].
    async fn allocate(&self, requested: EndpointRequest, leased: bool) -> ApiResult<EndpointId>;

    /// Publishes a lost endpoint again, as the peers remember it or else as `installed` describes it. Does not wait.
    async fn recover(&self, id: &EndpointId, installed: EndpointRequest) -> ApiResult<()>;

    /// Clears the identity of an endpoint that is given to a container which is not known yet.
    async fn reset(&self, id: &EndpointId) -> ApiResult<()>;

    /// Deletes an endpoint. Fails if it belongs to another node.
    async fn delete(&self, id: &EndpointId) -> ApiResult<()>;
}

/// IP address management.
#[async_trait]
pub(crate) trait Ipam: Sync {
    /// Address usage of every network.
    async fn usage(&self) -> Vec<IpamInfo>;

    /// Finds inconsistent allocations.
    async fn check(&self) -> Vec<IpamFault>;

    /// Adds or removes a reserved prefix.
    async fn reserve(&self, network: &str, reserve: &Reserve) -> ApiResult<IpamInfo>;

    /// Leases an address to an external allocator, such as Docker's.
    async fn lease(&self, container: Option<&str>, network: &str, lease: &Lease) -> ApiResult<Leased>;
}

/// The keys that protect the engine's own traffic.
#[async_trait]
pub(crate) trait Keyring: Sync {
    /// This node's keys, and the nodes that have each.
    async fn list(&self) -> ApiResult<Vec<KeyInfo>>;

    /// Installs the given key, or a new one.
    async fn install(&self, install: KeyInstall) -> ApiResult<KeyInstalled>;

    /// Encrypts with this key from now on. Every live node must have it.
    async fn activate(&self, id: &str) -> ApiResult<Vec<KeyInfo>>;

    /// Removes a key. Fails while a node that could rejoin still encrypts with it.
    async fn remove(&self, id: &str) -> ApiResult<()>;
}
