//! Networks.

use overlay_model::cluster::Routing;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{EndpointInfo, is_false};

/// A network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkInfo {
    /// Its name.
    pub name: String,
    /// Its VXLAN network identifier.
    pub vni: u32,
    /// Its subnets.
    pub subnets: Vec<String>,
    /// The addresses of its gateways.
    #[serde(default)]
    pub gateways: Vec<String>,
    /// The MTU of its endpoints, once it is known.
    pub mtu: Option<u16>,
    /// Whether its frames are encrypted between nodes.
    pub encrypted: bool,
    /// How its packets cross the underlay.
    #[serde(default)]
    pub routing: Routing,
    /// Whether egress is explicitly disabled.
    #[serde(default)]
    pub internal: bool,
    /// Whether each node has an address in it.
    #[serde(default)]
    pub host: bool,
    /// Whether egress is enabled.
    #[serde(default)]
    pub egress: bool,
    /// Whether it serves Docker's published ports.
    #[serde(default, skip_serializing_if = "is_false")]
    pub publish: bool,
    /// Whether broadcast and multicast are forwarded in it.
    #[serde(default)]
    pub multicast: bool,
    /// Whether its gateway answers DNS queries.
    #[serde(default)]
    pub dns: bool,
    /// Whether the labels of Docker's containers set policies and publish ports.
    #[serde(default, skip_serializing_if = "is_false")]
    pub container_labels: bool,
    /// Display name, if `name` is a Docker network ID.
    #[serde(default)]
    pub label: Option<String>,
    /// A warning about addresses that its containers cannot reach because its subnets are also used elsewhere. After an
    /// update, it also names the containers that must be attached again.
    #[serde(default)]
    pub note: Option<String>,
}

impl NetworkInfo {
    /// The addresses at which an endpoint reaches the DNS server: one gateway per IP family that it has, IPv4 first.
    pub fn dns_servers(&self, endpoint: &EndpointInfo) -> Vec<&str> {
        let is_v6 = |ip: &String| ip.contains(':');
        let families =
            [false, true].into_iter().filter(|v6| self.dns && endpoint.ips.iter().any(|ip| is_v6(ip) == *v6));
        families
            .filter_map(|v6| self.gateways.iter().find(|ip| is_v6(ip) == v6))
            .map(String::as_str)
            .collect()
    }
}

/// `POST /v1/networks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkCreate {
    /// Its name.
    pub name: String,
    /// Its VXLAN network identifier; without one the agent chooses.
    #[serde(default)]
    pub vni: Option<u32>,
    /// Its subnets; without any the agent chooses one.
    #[serde(default)]
    pub subnets: Vec<String>,
    /// Gateway addresses, at most eight. They are never assigned to endpoints.
    #[serde(default)]
    pub gateways: Vec<String>,
    /// The MTU of its endpoints.
    #[serde(default)]
    pub mtu: Option<u16>,
    /// Whether to encrypt traffic between nodes. The default comes from the node's configuration.
    #[serde(default)]
    pub encrypted: Option<bool>,
    /// How its packets cross the underlay. The default is `translated` for an unencrypted network in a cluster that 0.5.0 or
    /// later has founded, and otherwise `vxlan`.
    #[serde(default, skip_serializing_if = "Routing::is_vxlan")]
    pub routing: Routing,
    /// Whether to disable egress explicitly.
    #[serde(default)]
    pub internal: bool,
    /// Whether each node gets an address in the network, so that hosts and containers can reach each other.
    #[serde(default, skip_serializing_if = "is_false")]
    pub host: bool,
    /// Whether to enable egress through each endpoint's host. Without `gateways`, the agent chooses them.
    #[serde(default, skip_serializing_if = "is_false")]
    pub egress: bool,
    /// Whether to serve Docker's published ports, and open the host's firewall as Docker's own networks do. Applies only
    /// with `egress`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub publish: bool,
    /// Whether hosts have routes only to their own containers and to published VIPs, so that other hosts may use the
    /// subnets too.
    #[serde(default, skip_serializing_if = "is_false")]
    pub endpoint_routes: bool,
    /// Whether Docker's containers start isolated until their policy is known, even while the network has no policy.
    #[serde(default, skip_serializing_if = "is_false")]
    pub policy: bool,
    /// Whether to disable broadcast and multicast.
    #[serde(default, skip_serializing_if = "is_false")]
    pub no_multicast: bool,
    /// Whether the gateway addresses are only reserved, for a container engine that provides egress itself.
    #[serde(default, skip_serializing_if = "is_false")]
    pub reserves_gateway: bool,
    /// Whether its gateway answers DNS queries. Without `gateways`, the agent chooses them.
    #[serde(default, skip_serializing_if = "is_false")]
    pub dns: bool,
}

/// `PATCH /v1/networks/NAME`.
///
/// A key that is omitted leaves its setting unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkUpdate {
    /// Its VXLAN network identifier, which cannot change.
    pub vni: Option<u32>,
    /// Its subnets. While it has containers, subnets can only be added.
    pub subnets: Option<Vec<String>>,
    /// Its gateway addresses. While it has containers, gateways can only be added.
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
    /// Whether egress is enabled.
    pub egress: Option<bool>,
    /// Whether broadcast and multicast are forwarded.
    pub multicast: Option<bool>,
    /// Whether its gateway answers DNS queries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<bool>,
}
