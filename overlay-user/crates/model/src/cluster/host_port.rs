//! The host ports of a container.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::Protocol;

/// Maximum number of an endpoint's host ports that other nodes learn.
pub const MAX_ANNOUNCED_PORTS: usize = 1024;
/// RFC 2131 section 4.1, and RFC 8415 section 7.2.
const DHCP_SERVER_PORTS: [u16; 2] = [67, 547];

/// A host port that is forwarded to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EndpointPort {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The host address: unspecified for all addresses of one family, `None` for both families.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// The host's port.
    pub port: u16,
    /// The endpoint's port.
    pub target: u16,
}

impl EndpointPort {
    /// Its destination in each address family, given the endpoint's addresses.
    pub fn targets(self, ips: &[IpAddr]) -> impl Iterator<Item = SocketAddr> {
        let families = [true, false]
            .into_iter()
            .filter(move |is_ipv4| self.address.is_none_or(|at| at.is_ipv4() == *is_ipv4));
        let first = move |is_ipv4| ips.iter().find(|ip| ip.is_ipv4() == is_ipv4);
        families.filter_map(first).map(move |ip| SocketAddr::new(*ip, self.target))
    }

    /// The only host address at which it is open, if it has one.
    pub fn bound_address(self) -> Option<IpAddr> {
        self.address.filter(|at| !at.is_unspecified())
    }

    fn shifted(self, by: u16) -> Option<Self> {
        Some(Self { port: self.port.checked_add(by)?, target: self.target.checked_add(by)?, ..self })
    }
}

/// The host ports that containers can reach, as ranges: the first port of each, and its length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRanges(Vec<(EndpointPort, u16)>);

impl PortRanges {
    /// Leaves out the ports on the host's loopback.
    pub fn of(ports: &[EndpointPort]) -> Self {
        let mut ports = ports.to_vec();
        ports.retain(|port| port.address.is_none_or(|ip| !ip.is_loopback()));
        ports.sort_unstable();
        let ranges = ports.chunk_by(|port, next| port.shifted(1) == Some(*next));
        Self(ranges.map(|range| (range[0], range.len().try_into().unwrap_or(u16::MAX))).collect())
    }

    /// The number of ports.
    pub fn len(&self) -> usize {
        self.0.iter().map(|(_, len)| usize::from(*len)).sum()
    }

    /// Whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ports, up to the limit.
    pub fn ports(&self) -> impl Iterator<Item = EndpointPort> {
        self.0
            .iter()
            .flat_map(|(first, len)| (0..*len).map_while(|by| first.shifted(by)))
            .take(MAX_ANNOUNCED_PORTS)
    }

    /// Whether one of the ports leads to a DHCP server.
    pub(crate) fn has_dhcp_server(&self) -> bool {
        self.ports().any(|port| port.protocol == Protocol::Udp && DHCP_SERVER_PORTS.contains(&port.target))
    }

    /// Removes the last range, and returns whether there was one.
    pub fn pop(&mut self) -> bool {
        self.0.pop().is_some()
    }
}

/// Where containers might reach the endpoints of a dead node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadNode {
    /// All of its addresses.
    pub addresses: Vec<IpAddr>,
    /// The host ports of each endpoint, with the name of its network.
    pub host_ports: Vec<(String, PortRanges)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_ports_form_a_range() {
        let port = |(port, target)| EndpointPort { protocol: Protocol::Tcp, address: None, port, target };
        let open = [(80, 80), (81, 81), (82, 90), (u16::MAX, 1)].map(port);
        let local = EndpointPort { address: Some([127, 0, 0, 1].into()), ..open[0] };
        let ranges = PortRanges::of(&[open[3], open[1], local, open[0], open[2]]);
        assert_eq!((ranges.0.len(), ranges.len()), (3, 4));
        assert!(ranges.ports().eq(open));
        let excessive = PortRanges(vec![(open[3], 9), (open[0], u16::MAX)]);
        assert_eq!(excessive.ports().count(), MAX_ANNOUNCED_PORTS);
    }
}
