//! The path of a probe through the kernel's network stack, outside our programs.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Problem;

/// `POST /v1/traces`: follow a client's packets through netfilter and the routing tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TraceStart {
    /// The node that is to trace; by default this one.
    #[serde(default)]
    pub node: Option<String>,
    /// A random number that names the trace. Repeating a request starts no second one.
    pub id: u32,
    /// The IP protocol: 6, 17, or 1 for ICMP and ICMPv6.
    pub protocol: u8,
    /// The client's address. It takes precedence over `client_ports`.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub client_ip: Option<IpAddr>,
    /// The first and the last of the client's ports or echo identifiers.
    #[serde(default)]
    pub client_ports: [u16; 2],
    /// Report only the requests that reach the host at this port, and their replies. With ICMP, an endpoint repeats its echo
    /// reply as a TCP segment from this port, with the identifier as its length; `retransmits` reports its loss.
    #[serde(default)]
    pub port: Option<u16>,
    /// The IDs of local endpoints whose namespaces are traced too.
    #[serde(default)]
    pub endpoints: Vec<String>,
    /// The trace ends by itself when no report is requested for this time.
    pub seconds: u64,
}

impl TraceStart {
    /// The largest value of `seconds`.
    pub const MAX_SECONDS: u64 = 600;
    /// The most `endpoints`.
    pub const MAX_ENDPOINTS: usize = 8;
}

/// `POST /v1/traces/report`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TraceQuery {
    /// The node that traces; by default this one.
    #[serde(default)]
    pub node: Option<String>,
    /// The trace.
    pub id: u32,
    /// Whether to end it.
    #[serde(default)]
    pub stop: bool,
}

/// What a trace has seen so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceReport {
    /// The first packet of each flow in each namespace.
    pub packets: Vec<TracedPacket>,
    /// The namespaces that could not be traced, each with the reason.
    pub untraced: Vec<String>,
    /// The addresses of the traced endpoints that their containers do not have.
    #[schema(value_type = Vec<String>)]
    pub missing_ips: Vec<IpAddr>,
}

/// A packet in one network namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TracedPacket {
    /// The name of the node or the container.
    pub place: String,
    /// Whether that is a node.
    pub is_host: bool,
    /// Whether the packet goes to the client.
    pub is_reply: bool,
    /// The client's address and port.
    #[schema(value_type = String)]
    pub client: SocketAddr,
    /// The server's address: the destination of a request after DNAT, or the source of a reply.
    #[schema(value_type = String)]
    pub server: IpAddr,
    /// The device on which it arrived; null if it was sent from here.
    pub input: Option<String>,
    /// The device through which it left.
    pub output: Option<String>,
    /// Whether it passed the input hook.
    pub is_delivered: bool,
    /// The routing rule that chose its output device, unless the main table did.
    pub routed_by: Option<TracedRoute>,
    /// The DNAT rule that changed its destination, unless that is one of the agent's.
    pub translated_by: Option<TracedDnat>,
    /// What stopped it here.
    pub fault: Option<Problem>,
    /// What may have stopped it after netfilter has let it leave.
    pub suspects: Vec<String>,
    /// What the server keeps sending again on this connection, without an acknowledgement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retransmits: Option<Retransmitted>,
}

/// The segments that a client does not acknowledge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Retransmitted {
    /// The SYN-ACK.
    Handshake,
    /// Those after the handshake.
    Data,
}

/// A rule of policy routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TracedRoute {
    /// The routing table.
    pub table: u32,
    /// The priority of the first rule that selects it.
    pub priority: u32,
}

/// A DNAT rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TracedDnat {
    /// Its position, chain and table, in words.
    pub rule: String,
    /// The new destination.
    #[schema(value_type = String)]
    pub to: SocketAddr,
    /// How to delete it.
    pub removal: String,
}
