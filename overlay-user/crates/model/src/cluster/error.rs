//! Errors for rejected cluster changes. Each message states the fault and the remedy.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_common::{MacAddr, Vni};

use crate::cluster::{
    EndpointId, MAX_IPS, NodePort, PublishError, Route, RouteError, ServiceId, policy::InvalidPolicy,
};

/// Maximum number of subnets, of gateways and of reserved prefixes in a network.
pub const MAX_PREFIXES: usize = 8;
/// Maximum size of a policy's record in bytes.
pub const MAX_POLICY_BYTES: usize = 8 << 10;

/// The reason for rejecting a change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Another network has the name.
    #[error(
        "network {name:?} already exists, with VNI {vni} and a different definition; delete it first, or choose another name"
    )]
    NetworkExists {
        /// The name.
        name: String,
        /// Its VNI.
        vni: Vni,
    },
    /// Another network has the VNI.
    #[error("VNI {vni} belongs to network {network:?}; choose another, or leave it out")]
    VniTaken {
        /// The VNI.
        vni: Vni,
        /// The network.
        network: String,
    },
    /// All VNIs are taken.
    #[error("no VNI is free; delete a network")]
    NoVni,
    /// There is no such network.
    #[error("there is no network {0:?}; `overlay network list` shows them")]
    NoNetwork(String),
    /// A network has endpoints.
    #[error("network {name:?} has endpoint {id} on node {node:?}; delete its endpoints first")]
    NetworkInUse {
        /// The network.
        name: String,
        /// One of its endpoints.
        id: EndpointId,
        /// Its node.
        node: String,
    },
    /// An address is not valid for an endpoint or a service.
    #[error("{0}")]
    Address(String),
    /// An endpoint has too many addresses.
    #[error("an endpoint has at most {MAX_IPS} addresses, not {0}; leave some out")]
    TooManyAddresses(usize),
    /// An endpoint has too many additional source prefixes.
    #[error(
        "an endpoint has at most {MAX_IPS} addresses and allowed prefixes together; use fewer, shorter prefixes"
    )]
    TooManyAllowedIps,
    /// A MAC address is not unicast.
    #[error("{0} is not a valid unicast MAC address; choose one whose first byte is even")]
    MacNotUnicast(MacAddr),
    /// The subnets of a network are invalid.
    #[error("the subnets are invalid; give 1 to {MAX_PREFIXES} unicast subnets that do not overlap")]
    NoSubnets,
    /// Only other nodes can revoke or restore a node's keys.
    #[error("a node cannot revoke or restore its own keys; run this on another node")]
    OwnKeys,
    /// The keys of a node are not revoked.
    #[error("the keys of node {0:?} are not revoked; `overlay key status` shows which are")]
    NotRevoked(String),
    /// The Lamport clock has reached its maximum.
    #[error(
        "the cluster accepts no more changes because a node has set the logical clock to its maximum; create a new cluster, and find out who has the old key"
    )]
    ClockExhausted,
    /// Another endpoint has the address.
    #[error("{ip} is the address of endpoint {id} on node {node:?}; choose another address")]
    AddressTaken {
        /// The address.
        ip: IpAddr,
        /// The endpoint that has it.
        id: EndpointId,
        /// Its node.
        node: String,
    },
    /// A service has the address, or the MAC address derived from it.
    #[error("{ip} is the VIP of service {id}; choose another address")]
    AddressOfService {
        /// The address.
        ip: IpAddr,
        /// The service.
        id: ServiceId,
    },
    /// The MAC address belongs to a service's VIP.
    #[error("service {id} uses the MAC address {mac}; choose another")]
    MacOfService {
        /// The MAC address.
        mac: MacAddr,
        /// The service.
        id: ServiceId,
    },
    /// An endpoint has the MAC address that a VIP would use.
    #[error("{vip} would use {mac}, the MAC address of an endpoint on node {node:?}; choose another address")]
    VipMacTaken {
        /// The VIP.
        vip: IpAddr,
        /// The MAC address.
        mac: MacAddr,
        /// The node.
        node: String,
    },
    /// A service is invalid.
    #[error("{0}")]
    Service(String),
    /// A change cannot be made in place.
    #[error("{0}")]
    Immutable(String),
    /// A service of that name exists.
    #[error("service {0} already exists; use --replace, or delete it first: overlay service delete {0}")]
    ServiceExists(ServiceId),
    /// There is no such service.
    #[error("there is no service {0}; `overlay service list` shows them")]
    NoService(ServiceId),
    /// The cluster has reached its service limit.
    #[error("the cluster has {0} services, which is the limit; delete some")]
    ServiceLimit(usize),
    /// Two networks cannot be routed.
    #[error(transparent)]
    Unroutable(RouteError),
    /// The route exists.
    #[error("a route between networks {:?} and {:?} already exists; --replace accepts that, and `overlay route list` shows all routes", .0.names()[0], .0.names()[1])]
    RouteExists(Route),
    /// The route does not exist.
    #[error("there is no route between networks {:?} and {:?}; `overlay route list` shows all routes", .0.names()[0], .0.names()[1])]
    NoRoute(Route),
    /// The cluster has reached its route limit.
    #[error("the cluster has {0} routes, which is the limit; delete some")]
    RouteLimit(usize),
    /// The service cannot be published on the port.
    #[error(transparent)]
    Unpublishable(PublishError),
    /// The port is published for another service.
    #[error(
        "port {0} forwards to service {1}; choose another, or unpublish it first: overlay publish delete {0}"
    )]
    PortPublished(NodePort, ServiceId),
    /// The port is not published.
    #[error("port {0} is not published; `overlay publish list` shows which are")]
    NotPublished(NodePort),
    /// The cluster has reached its limit of published ports.
    #[error("the cluster has {0} published ports, which is the limit; delete some")]
    PublishedLimit(usize),
    /// A policy is invalid.
    #[error("--{}: {}", .0.key.replace('_', "-"), .0.message)]
    Policy(InvalidPolicy),
    /// Another policy has the name.
    #[error("policy {0:?} already exists, with different rules; use --replace, or choose another name")]
    PolicyExists(String),
    /// There is no such policy.
    #[error("there is no policy {0:?}; `overlay policy list` shows them")]
    NoPolicy(String),
    /// The cluster has reached its policy limit.
    #[error("the cluster has {0} policies, which is the limit; delete some")]
    PolicyLimit(usize),
    /// A policy does not fit into a record.
    #[error("the policy is longer than {MAX_POLICY_BYTES} bytes, which is the limit; split it into several")]
    PolicyTooLong,
    /// A node would ignore a policy.
    #[error("node {0:?} runs a version that enforces no network policy; upgrade it first")]
    NotEnforcing(String),
    /// A node would ignore a feature.
    #[error("node {0:?} runs a version without {1}; upgrade it first")]
    NotSupported(String, &'static str),
    /// A prefix to be reserved contains a VIP.
    #[error("{ip} in {prefix} is the VIP of service {id}; delete it first")]
    PrefixOfService {
        /// The prefix.
        prefix: IpNet,
        /// The address.
        ip: IpAddr,
        /// The service.
        id: ServiceId,
    },
    /// Another endpoint has the MAC address.
    #[error("{mac} is the MAC address of an endpoint on node {node:?}; choose another")]
    MacTaken {
        /// The MAC address.
        mac: MacAddr,
        /// The node.
        node: String,
    },
    /// Every block is leased and has no address left for this node.
    #[error(
        "network {0:?} has no address left for this node; add a subnet, specify an address with --ip, or free those of a dead node with `overlay node forget`"
    )]
    Exhausted(String),
    /// A block has been claimed and is waiting for competing claims.
    #[error("addresses of the network are being leased; try again in two seconds")]
    Settling,
    /// The node has reached its endpoint limit.
    #[error("this node has reached its endpoint limit; delete some")]
    TooManyEndpoints,
    /// The cluster has reached its endpoint limit.
    #[error("the cluster has {0} endpoints, which is the limit; delete some")]
    EndpointLimit(usize),
    /// The cluster has reached its network limit.
    #[error("the cluster has {0} networks, which is the limit; delete some")]
    NetworkLimit(usize),
    /// A prefix is outside the network's subnets.
    #[error("{prefix} is not within a subnet of network {network:?}; `overlay network list` shows them")]
    PrefixOutsideNetwork {
        /// The prefix.
        prefix: IpNet,
        /// The network.
        network: String,
    },
    /// A prefix to be reserved contains an endpoint's address.
    #[error("{ip} in {prefix} is the address of endpoint {id} on node {node:?}; delete it first")]
    PrefixInUse {
        /// The prefix.
        prefix: IpNet,
        /// The address.
        ip: IpAddr,
        /// The endpoint.
        id: EndpointId,
        /// Its node.
        node: String,
    },
    /// A network has reached its limit of reserved prefixes.
    #[error(
        "network {0:?} has reached its limit of reserved prefixes; reserve a larger one that covers several"
    )]
    TooManyReserved(String),
    /// A prefix is not reserved.
    #[error("{prefix} is not reserved in network {network:?}; name the prefix as it was reserved")]
    NotReserved {
        /// The prefix.
        prefix: IpNet,
        /// The network.
        network: String,
    },
    /// The node to be removed is up.
    #[error(
        "node {0:?} is up; run `overlay cluster leave` there, or try again when `overlay node list` shows it dead"
    )]
    NodeUp(String),
    /// There is no such node.
    #[error("there is no node {0:?}; `overlay node list` shows them")]
    NoNode(String),
    /// The endpoint belongs to another node.
    #[error("endpoint {id} is on node {node:?}; delete it there")]
    RemoteEndpoint {
        /// The endpoint.
        id: EndpointId,
        /// Its node.
        node: String,
    },
    /// There is no such endpoint.
    #[error("there is no endpoint {0}; `overlay endpoint list` shows them")]
    NoEndpoint(EndpointId),
}

impl MembershipError {
    /// The node that has the conflicting endpoint.
    pub fn holder(&self) -> Option<&str> {
        if let Self::AddressTaken { node, .. }
        | Self::MacTaken { node, .. }
        | Self::NetworkInUse { node, .. } = self
        {
            Some(node)
        } else {
            None
        }
    }
}
