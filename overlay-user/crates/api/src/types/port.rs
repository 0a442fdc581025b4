//! Host ports that forward to local endpoints.

use overlay_model::cluster::EndpointPort;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A host port that forwards to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PublishedPort {
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
    /// The host address; `null` means all addresses except loopback.
    #[serde(default)]
    pub address: Option<String>,
    /// The host port.
    pub port: u16,
    /// The endpoint's port.
    pub target: u16,
}

/// `POST /v1/endpoints/ID/ports`: replaces the host ports of an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PortsPublish {
    /// The ports; an empty list removes all.
    pub ports: Vec<PortPublish>,
    /// Whether to respond only once egress works for the endpoint, if its network has egress. Also accepted as
    /// `wait_for_egress`.
    #[serde(
        default,
        rename = "when_out",
        alias = "wait_for_egress",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub wait_for_egress: bool,
}

impl PortsPublish {
    /// The most host ports of one endpoint. The agent keeps a socket for each.
    pub const MAX_PORTS: usize = 4096;

    /// Refuses more. A client checks too, because the agent does not read a much larger request.
    pub fn check_count(ports: &[PortPublish]) -> Result<(), String> {
        if ports.len() > Self::MAX_PORTS {
            return Err(format!("a container has at most {} host ports; publish fewer", Self::MAX_PORTS));
        }
        Ok(())
    }
}

/// A request for a host port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PortPublish {
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
    /// The host address: `0.0.0.0` for all IPv4 addresses, `::` for all IPv6 addresses, omitted for both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The host port, or the start of a range to choose from; 0 for any free port.
    #[serde(default)]
    pub port: u16,
    /// The end of the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<u16>,
    /// The endpoint's port.
    pub target: u16,
}

impl From<&EndpointPort> for PublishedPort {
    fn from(EndpointPort { protocol, address, port, target }: &EndpointPort) -> Self {
        let address = address.map(|ip| ip.to_string());
        Self { protocol: protocol.to_string(), address, port: *port, target: *target }
    }
}
