//! Parses a request to publish one port of a container.

use std::{net::IpAddr, ops::RangeInclusive};

use overlay_api::{
    server::{ApiError, ApiResult},
    types::PortPublish,
};
use overlay_model::cluster::{EndpointPort, Protocol};

/// The range for "any free port": the dynamic ports of RFC 6335 section 6.
const DYNAMIC_PORTS: RangeInclusive<u16> = 49_152..=65_535;

/// A container port, and the host ports that are acceptable for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PortRequest {
    protocol: Protocol,
    address: Option<IpAddr>,
    ports: RangeInclusive<u16>,
    target: u16,
}

impl PortRequest {
    pub(super) fn parse(request: &PortPublish) -> ApiResult<Self> {
        let protocol =
            request.protocol.parse::<Protocol>().map_err(|error| ApiError::invalid(error.to_string()))?;
        let address = request.address.as_ref().map(|text| {
            text.parse::<IpAddr>().map_err(|_| {
                ApiError::invalid(format!("{text:?} is not an IP address; write it like 192.0.2.1"))
            })
        });
        let address = address.transpose()?;
        let ports = match (request.port, request.last.unwrap_or(request.port)) {
            (0, 0) => DYNAMIC_PORTS,
            (first, last) => first..=last,
        };
        if ports.is_empty() || *ports.start() == 0 || request.target == 0 {
            return Err(ApiError::invalid(format!(
                "ports {} to {} cannot be forwarded to port {}; choose numbers from 1 to 65535, the lower one first",
                ports.start(),
                ports.end(),
                request.target
            )));
        }
        Ok(Self { protocol, address, ports, target: request.target })
    }

    /// Checks that any client at the host's address would reach an endpoint with these addresses.
    pub(super) fn check_address(&self, ips: &[IpAddr]) -> ApiResult<()> {
        // IPv6 has no `route_localnet`.
        if let Some(ip) = self.address.filter(|ip| ip.is_ipv6() && ip.is_loopback()) {
            return Err(ApiError::invalid(format!(
                "containers are not reachable through {ip}; publish port {} on another address of this host, or on all addresses",
                self.target
            )));
        }
        if let Some(ip) = self.address.filter(|at| !ips.iter().any(|ip| ip.is_ipv4() == at.is_ipv4())) {
            let family = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
            return Err(ApiError::invalid(format!(
                "the container has no {family} address that port {} at {ip} could be forwarded to; leave {ip} out",
                self.ports.start()
            )));
        }
        Ok(())
    }

    /// Whether more than one host port is acceptable.
    pub(super) fn is_range(&self) -> bool {
        self.ports.len() > 1
    }

    /// The acceptable ports, in order.
    pub(super) fn ports(&self) -> impl Iterator<Item = EndpointPort> + '_ {
        let Self { protocol, address, target, .. } = *self;
        self.ports.clone().map(move |port| EndpointPort { protocol, address, port, target })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    const IPS: [IpAddr; 2] =
        [IpAddr::V4(Ipv4Addr::new(10, 1, 0, 2)), IpAddr::V6(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 2))];

    fn request(address: &str, port: u16, last: Option<u16>) -> PortPublish {
        let address = Some(address.to_owned()).filter(|address| !address.is_empty());
        PortPublish { protocol: "tcp".into(), address, port, last, target: 80 }
    }

    #[test]
    fn a_port_is_forwarded_for_each_of_its_address_families() {
        for (address, port, expected) in [
            ("", 8080, vec!["10.1.0.2:80", "[fd00::2]:80"]),
            ("0.0.0.0", 8080, vec!["10.1.0.2:80"]),
            ("::", 8080, vec!["[fd00::2]:80"]),
            ("127.0.0.1", 8080, vec!["10.1.0.2:80"]),
            ("192.0.2.1", 8080, vec!["10.1.0.2:80"]),
        ] {
            let request = PortRequest::parse(&request(address, port, None)).expect("valid");
            let translations: Vec<_> = request.ports().next().expect("one").translations(&IPS).collect();
            assert_eq!(
                translations.iter().map(|one| one.to.to_string()).collect::<Vec<_>>(),
                expected,
                "{address}"
            );
            assert_eq!(translations[0].address.is_some(), address.ends_with(".1"));
        }
        let ports = |port, last| PortRequest::parse(&request("", port, last)).expect("valid").ports().count();
        assert_eq!(
            (ports(8000, Some(8009)), ports(8000, None), ports(0, Some(0))),
            (10, 1, DYNAMIC_PORTS.len())
        );
    }

    #[test]
    fn an_invalid_request_is_refused_with_a_remedy() {
        let refused = |request: &PortPublish, ips: &[IpAddr]| {
            PortRequest::parse(request).and_then(|port| port.check_address(ips)).expect_err("refused").message
        };
        assert!(refused(&request("::1", 80, None), &IPS).contains("another address"));
        assert!(refused(&request("x", 80, None), &IPS).contains("192.0.2.1"));
        assert!(refused(&request("::", 80, None), &IPS[..1]).contains("no IPv6 address"));
        assert!(refused(&request("", 9, Some(8)), &IPS).contains("lower one first"));
        assert!(refused(&PortPublish { target: 0, ..request("", 9, None) }, &IPS).contains("1 to 65535"));
        assert!(
            refused(&PortPublish { protocol: "icmp".into(), ..request("", 9, None) }, &IPS).contains("sctp")
        );
    }
}
