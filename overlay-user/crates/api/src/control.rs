//! `Control`: the interface between the API and the agent.

use overlay_host::netns::NamespaceFds;

use super::{
    deprecated,
    edit::{Edit, EditOptions, Edited},
    error::{ApiError, ApiResult},
    flows::FlowControl,
    policy::PolicyControl,
    runtime::RuntimeControl,
    types::{
        Accepted, Change, ConnectionList, ConnectionQuery, DropInfo, EndpointAdd, EndpointLabels, IpamFault,
        IpamInfo, KeyInfo, KeyInstall, KeyInstalled, LabelledEndpoint, Lease, Leased, NetworkCreate,
        NetworkInfo, NetworkLabel, NetworkUpdate, NodeInfo, NodeKey, Notes, PerfConnect, PerfResult,
        PerfServe, PerfServer, Ping, PortsPublish, PublishedCreate, PublishedInfo, Reserve, RouteCreate,
        RouteInfo, Row, ServiceCreate, ServiceInfo, ServicePut, ServiceUpdate, Status, Table,
    },
};
use std::future::{Future, ready};

/// The operations that the agent provides to the API.
///
/// A handler may be dropped at any await point when its client disconnects. Work that must run to completion belongs in
/// a task of its own.
pub trait Control: RuntimeControl + PolicyControl + FlowControl + Clone + Send + Sync + 'static {
    /// Changes the cluster, and returns the changed object. The default calls the deprecated method of the verb.
    fn edit(&self, edit: Edit) -> impl Future<Output = ApiResult<Edited>> + Send {
        deprecated::edit_by_method(self, edit)
    }
    /// Like `edit`, for a request that may have options. The default refuses any.
    fn edit_with(&self, edit: Edit, options: EditOptions) -> impl Future<Output = ApiResult<Edited>> + Send {
        async move {
            if (EditOptions { default_routing: false, ..options }) != EditOptions::default() {
                return Err(ApiError::conflict(
                    "this agent supports neither --publish nor --replace, nor port ranges",
                ));
            }
            self.edit(edit).await
        }
    }
    /// The number of live flows that the connection table has evicted.
    fn evicted_flows(&self) -> impl Future<Output = u64> + Send {
        async { 0 }
    }
    /// The node's status.
    fn status(&self) -> impl Future<Output = ApiResult<Status>> + Send;
    /// All networks.
    fn networks(&self) -> impl Future<Output = ApiResult<Vec<NetworkInfo>>> + Send;
    /// One network.
    fn network(&self, name: String) -> impl Future<Output = ApiResult<NetworkInfo>> + Send;
    /// All endpoints.
    fn endpoints(&self) -> impl Future<Output = ApiResult<Vec<LabelledEndpoint>>> + Send;
    /// One endpoint.
    fn endpoint(&self, id: String) -> impl Future<Output = ApiResult<LabelledEndpoint>> + Send;
    /// Attaches a container; returns once the endpoint can send and receive.
    fn endpoint_add(
        &self,
        add: EndpointAdd,
        namespace: NamespaceFds,
    ) -> impl Future<Output = ApiResult<LabelledEndpoint>> + Send;
    /// Sets the host ports that forward to an endpoint.
    fn ports_publish(
        &self,
        id: String,
        publish: PortsPublish,
    ) -> impl Future<Output = ApiResult<LabelledEndpoint>> + Send;
    /// Replaces the notes that `status` shows.
    fn notes(&self, notes: Notes) -> impl Future<Output = ApiResult<()>> + Send;
    /// Detaches a container.
    fn endpoint_delete(&self, id: String) -> impl Future<Output = ApiResult<()>> + Send;
    /// All services.
    fn services(&self) -> impl Future<Output = ApiResult<Vec<ServiceInfo>>> + Send;
    /// One service.
    fn service(&self, id: String) -> impl Future<Output = ApiResult<ServiceInfo>> + Send;
    /// All routes between networks.
    fn routes(&self) -> impl Future<Output = ApiResult<Vec<RouteInfo>>> + Send;
    /// All published ports.
    fn published(&self) -> impl Future<Output = ApiResult<Vec<PublishedInfo>>> + Send;
    /// All nodes.
    fn nodes(&self) -> impl Future<Output = ApiResult<Vec<NodeInfo>>> + Send;
    /// The nodes' WireGuard keys.
    fn node_keys(&self) -> impl Future<Output = ApiResult<Vec<NodeKey>>> + Send;
    /// Starts rotating the WireGuard keys of all nodes.
    fn node_keys_rotate(&self) -> impl Future<Output = ApiResult<Vec<NodeKey>>> + Send;
    /// Sends VXLAN probes to a node, or to the node of an endpoint.
    fn ping(&self, to: String) -> impl Future<Output = ApiResult<Ping>> + Send;
    /// Starts or stops the server of a throughput test. The default refuses.
    fn perf_serve(&self, _serve: PerfServe) -> impl Future<Output = ApiResult<PerfServer>> + Send {
        ready(Err(no_perf()))
    }
    /// Runs the client of a throughput test. The default refuses.
    fn perf_connect(&self, _connect: PerfConnect) -> impl Future<Output = ApiResult<PerfResult>> + Send {
        ready(Err(no_perf()))
    }
    /// Recent cluster events.
    fn events(&self) -> impl Future<Output = ApiResult<Vec<Change>>> + Send;
    /// The address usage of all networks.
    fn ipam(&self) -> impl Future<Output = ApiResult<Vec<IpamInfo>>> + Send;
    /// Errors in address allocations.
    fn ipam_check(&self) -> impl Future<Output = ApiResult<Vec<IpamFault>>> + Send;
    /// Reserves a prefix of a network, or removes the reservation.
    fn ipam_reserve(
        &self,
        network: String,
        reserve: Reserve,
    ) -> impl Future<Output = ApiResult<IpamInfo>> + Send;
    /// Leases an address to an external allocator.
    fn lease(&self, network: String, lease: Lease) -> impl Future<Output = ApiResult<Leased>> + Send;
    /// The same for the container with this name, if that is known.
    fn lease_for(
        &self,
        _container: Option<String>,
        network: String,
        lease: Lease,
    ) -> impl Future<Output = ApiResult<Leased>> + Send {
        self.lease(network, lease)
    }
    /// Confirms a mass deletion and returns the number of endpoints that were held back.
    fn accept(&self) -> impl Future<Output = ApiResult<Accepted>> + Send;
    /// Notifies the other nodes that this one leaves permanently.
    fn leave(&self) -> impl Future<Output = ApiResult<()>> + Send;
    /// The gossip keys.
    fn keys(&self) -> impl Future<Output = ApiResult<Vec<KeyInfo>>> + Send;
    /// Installs a key.
    fn key_install(&self, install: KeyInstall) -> impl Future<Output = ApiResult<KeyInstalled>> + Send;
    /// Encrypts gossip with this key from now on.
    fn key_use(&self, id: String) -> impl Future<Output = ApiResult<Vec<KeyInfo>>> + Send;
    /// Removes a key.
    fn key_remove(&self, id: String) -> impl Future<Output = ApiResult<()>> + Send;
    /// All drop counters, including those that are zero.
    fn drops(&self) -> impl Future<Output = ApiResult<Vec<DropInfo>>> + Send;
    /// The tracked connections that match a query.
    fn connections(&self, query: ConnectionQuery) -> impl Future<Output = ApiResult<ConnectionList>> + Send;
    /// The rows of a datapath table, read from the kernel.
    fn dump(&self, table: Table) -> impl Future<Output = ApiResult<Vec<Row>>> + Send;

    deprecated::edit_methods! {
        network_create(NetworkCreate) -> NetworkInfo;
        network_update(String, NetworkUpdate) -> NetworkInfo;
        network_label(String, NetworkLabel) -> NetworkInfo;
        network_delete(String) -> ();
        endpoint_labels(String, EndpointLabels) -> LabelledEndpoint;
        service_create(ServiceCreate) -> ServiceInfo;
        service_put(String, ServicePut) -> ServiceInfo;
        service_update(String, ServiceUpdate) -> ServiceInfo;
        service_delete(String) -> ();
        route_create(RouteCreate) -> RouteInfo;
        route_delete(String) -> ();
        published_create(PublishedCreate) -> PublishedInfo;
        published_delete(String) -> ();
        node_key_revoke(String, bool) -> ();
        node_forget(String) -> ();
    }
}

fn no_perf() -> ApiError {
    ApiError::conflict("this agent runs no throughput tests")
}
