//! The cluster model, and the watcher of `cluster.toml`.

#![allow(deprecated, reason = "the names of earlier releases stay exported")]

mod file;

pub use self::file::{FILE_LIMIT, FileChange, FileSource};
#[doc(hidden)]
pub use crate::deprecated::cluster::*;

#[cfg(feature = "as-tests")]
pub use overlay_model::cluster::sample;
pub use overlay_model::cluster::{
    BackendIdentity, Backends, Cluster, ComposeService, DeadNode, Endpoint, EndpointChanges, EndpointId,
    EndpointPort, EndpointRequest, Frontend, Identity, InvalidAddress, InvalidEndpointId, InvalidPodCidr,
    InvalidPort, InvalidRoute, InvalidServiceId, LabelHash, MAX_ALIASES, MAX_ANNOUNCED_PORTS, MAX_BACKENDS,
    MAX_IPS, MAX_LABELS, MAX_NAME_LENGTH, MAX_NODE_ADDRESSES, MAX_PORTS, MAX_SELECTORS, Network, Node,
    NodeKind, NodePort, PUBLISH_LABEL, PodCidr, PodCidrs, PortRanges, Protocol, PublishError, Published,
    Route, RouteError, RouteGraph, Routing, Service, ServiceChanges, ServiceEdit, ServiceId, ServicePort,
    SourceError, UNHEALTHY_LABEL, Vteps, check_dns_name, check_name, check_prefix, check_published,
    derived_mac, endpoint_block, endpoint_name, host_name, network_block, not_unicast, parse_allowed_ip,
    policy_block, publish_line, routes_line, service_block, vip_mac,
};

/// Errors for rejected cluster changes.
pub mod error {
    pub use overlay_model::cluster::error::{MAX_POLICY_BYTES, MAX_PREFIXES, MembershipError};
}

/// Incremental parser for a cluster.toml with many endpoints: it parses each `[[endpoint]]` separately and, after an
/// edit, only those that changed.
pub mod incremental {
    pub use overlay_model::cluster::incremental::{IncrementalParser, read};
}

/// Network policies, as every front end expresses them.
pub mod policy {
    pub use overlay_model::cluster::policy::{
        Bypass, Direction, InvalidPolicy, Labels, Peer, Pod, PodChanges, PodSelector, Policy, PolicyChanges,
        PolicyText, Ports, RECOVERED_LABEL, Requirement, Rule, Rules, STARTING_LABEL, Selector, stack_label,
    };
}
