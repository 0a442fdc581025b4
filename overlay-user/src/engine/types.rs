//! The values that the agent and an engine exchange.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use overlay_api::types::NodeState;
use overlay_common::probe::NodeId;
use overlay_model::{
    cluster::{EndpointId, NodePort, Published, Route, Service, ServiceId, Vteps},
    wireguard::NodeKey,
};
use overlay_probe::Probes;

/// What an engine needs from this node to start.
pub(crate) struct LocalNode {
    pub(crate) id: NodeId,
    pub(crate) status: NodeStatus,
    /// The names of the host's network devices.
    pub(crate) devices: BTreeSet<String>,
    /// The path probes. A remote kernel replies to them even while its agent is down.
    pub(crate) probes: Probes,
}

/// What this node announces about itself.
pub(crate) struct NodeStatus {
    pub(crate) vteps: Vteps,
    pub(crate) vxlan_port: u16,
    /// The WireGuard public keys, the sending key first.
    pub(crate) keys: Vec<NodeKey>,
    /// Whether the host's interface in the pod network, the firewall and the programs are in place.
    pub(crate) is_up: bool,
}

/// A node as the engine's failure detector sees it.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) vteps: Vteps,
    /// Its VXLAN port, if its version announces it.
    pub(crate) vxlan_port: Option<u16>,
    /// The node's state, unless its agent is up.
    pub(crate) outage: Option<NodeState>,
    /// Whether traffic is forwarded to its endpoints. That continues while only its agent is down.
    pub(crate) is_forwarded_to: bool,
    /// Whether its version replies to path probes.
    pub(crate) replies_to_probes: bool,
    pub(crate) version: String,
    /// The source address of its engine's messages, once one has been received.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) rtt: Option<Duration>,
    /// The time since its last heartbeat.
    pub(crate) silence: Option<Duration>,
}

/// The objects that are stored but not in effect, usually because they lost a conflict.
#[derive(Default)]
pub(crate) struct Rejected {
    pub(crate) endpoints: Vec<Rejection<EndpointId, RejectedEndpoint>>,
    pub(crate) services: Vec<Rejection<ServiceId, Service>>,
    pub(crate) routes: Vec<Rejection<Route, ()>>,
    pub(crate) ports: Vec<Rejection<NodePort, Published>>,
}

/// One rejected object.
pub(crate) struct Rejection<K, V> {
    pub(crate) key: K,
    pub(crate) value: V,
    pub(crate) reason: String,
}

/// A quarantined endpoint.
pub(crate) struct RejectedEndpoint {
    pub(crate) node: String,
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) name: Option<String>,
    pub(crate) service: Option<String>,
    pub(crate) labels: Vec<String>,
}
