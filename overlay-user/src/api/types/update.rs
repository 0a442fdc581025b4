//! Requests that change an object in place. A key that is omitted leaves its setting unchanged.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster::Routing;

use super::PortInfo;

/// `PATCH /v1/services/ID`. A list is replaced first, then entries are removed, then added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceUpdate {
    /// Its network, which cannot change.
    pub network: Option<String>,
    /// Its VIPs. One of a second IP family can be added, but none can be removed.
    pub vips: Option<Vec<String>>,
    /// Its ports; empty means all ports.
    pub ports: Option<Vec<PortInfo>>,
    /// Ports to add, or to give another target.
    pub add_ports: Vec<PortInfo>,
    /// Ports to remove, whatever their target.
    pub remove_ports: Vec<PortInfo>,
    /// Its listed backends, each by endpoint ID, name or address.
    pub endpoints: Option<Vec<String>>,
    /// Backends to add to the list.
    pub add_endpoints: Vec<String>,
    /// Backends to remove from the list.
    pub remove_endpoints: Vec<String>,
    /// The label that selects further backends; empty for none.
    pub label: Option<String>,
}

/// `PATCH /v1/networks/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkUpdate {
    /// Its VXLAN network identifier, which cannot change.
    pub vni: Option<u32>,
    /// Its subnets. While it has containers, subnets can only be added.
    pub subnets: Option<Vec<String>>,
    /// Its gateway addresses. While it has containers, only a new subnet can get one.
    pub gateways: Option<Vec<String>>,
    /// The MTU of its endpoints; 0 derives it from the underlay.
    pub mtu: Option<u16>,
    /// Whether to encrypt traffic between nodes. Changes only while it has no containers.
    pub encrypted: Option<bool>,
    /// How its packets cross the underlay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing: Option<Routing>,
    /// Whether to disable its gateway. With a gateway, changes only while it has no containers.
    pub internal: Option<bool>,
    /// Whether each node has an address in it.
    pub host: Option<bool>,
    /// Whether egress is enabled. Requires a gateway.
    pub egress: Option<bool>,
    /// Whether broadcast and multicast are forwarded.
    pub multicast: Option<bool>,
}
