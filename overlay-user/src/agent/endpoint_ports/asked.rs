//! What ports of this host are asked for an endpoint, and which one comes of it.

use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
};

use serde::{Deserialize, Serialize};

use crate::{
    api::{
        server::{Answer, Refusal},
        types::{PortPublish, PublishedPort},
    },
    cluster::Protocol,
    kernel::firewall::Translation,
};

/// What any free port is chosen of: those that nobody has by agreement (RFC 6335 section 6).
const FREE: RangeInclusive<u16> = 49_152..=65_535;

/// A port of this host that leads to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::agent) struct EndpointPort {
    pub(in crate::agent) protocol: Protocol,
    /// The address that it is at: unspecified for all of a family, none for both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::agent) address: Option<IpAddr>,
    pub(in crate::agent) port: u16,
    /// The endpoint's port.
    pub(in crate::agent) target: u16,
}

/// What leads to an endpoint, once one of the ports is chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Asked {
    protocol: Protocol,
    address: Option<IpAddr>,
    ports: RangeInclusive<u16>,
    target: u16,
}

impl Asked {
    /// Reads what is asked for an endpoint with these addresses.
    pub(super) fn read(asked: &PortPublish, ips: &[IpAddr]) -> Answer<Self> {
        let protocol =
            asked.protocol.parse::<Protocol>().map_err(|error| Refusal::invalid(error.to_string()))?;
        let address = asked.address.as_ref().map(|text| {
            text.parse::<IpAddr>().map_err(|_| {
                Refusal::invalid(format!("{text:?} is no address of this host; write it like 192.0.2.1"))
            })
        });
        let address = address.transpose()?;
        if let Some(ip) = address.filter(IpAddr::is_loopback) {
            return Err(Refusal::invalid(format!(
                "containers are not reached by {ip}; publish port {} at another address of this host, or at all",
                asked.target
            )));
        }
        if let Some(ip) = address.filter(|at| !ips.iter().any(|ip| ip.is_ipv4() == at.is_ipv4())) {
            let family = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
            return Err(Refusal::invalid(format!(
                "the container has no {family} address that port {} at {ip} could lead to; leave {ip} out",
                asked.port
            )));
        }
        let ports = match (asked.port, asked.last.unwrap_or(asked.port)) {
            (0, 0) => FREE,
            (first, last) => first..=last,
        };
        if ports.is_empty() || *ports.start() == 0 || asked.target == 0 {
            return Err(Refusal::invalid(format!(
                "ports {} to {} do not lead to port {}; choose numbers of 1 to 65535, the lower one first",
                ports.start(),
                ports.end(),
                asked.target
            )));
        }
        Ok(Self { protocol, address, ports, target: asked.target })
    }

    /// Whether one of several will do.
    pub(super) fn is_range(&self) -> bool {
        self.ports.len() > 1
    }

    /// The ports of which any will do.
    pub(super) fn ports(&self) -> impl Iterator<Item = EndpointPort> + '_ {
        let Self { protocol, address, target, .. } = *self;
        self.ports.clone().map(move |port| EndpointPort { protocol, address, port, target })
    }
}

impl EndpointPort {
    /// What the packet filter does: a translation for each family that the endpoint has an address of.
    pub(in crate::agent) fn translations(&self, ips: &[IpAddr]) -> impl Iterator<Item = Translation> {
        let Self { protocol, address, port, target } = *self;
        let first = |is_ipv4| ips.iter().copied().find(move |ip: &IpAddr| ip.is_ipv4() == is_ipv4);
        let families = [first(true), first(false)].into_iter().flatten();
        families.filter(move |ip| address.is_none_or(|at| at.is_ipv4() == ip.is_ipv4())).map(move |ip| {
            let address = address.filter(|at| !at.is_unspecified());
            Translation { protocol, address, port, to: SocketAddr::new(ip, target), from: None }
        })
    }
}

impl From<&EndpointPort> for PublishedPort {
    fn from(EndpointPort { protocol, address, port, target }: &EndpointPort) -> Self {
        let address = address.map(|ip| ip.to_string());
        Self { protocol: protocol.to_string(), address, port: *port, target: *target }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    const IPS: [IpAddr; 2] =
        [IpAddr::V4(Ipv4Addr::new(10, 1, 0, 2)), IpAddr::V6(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 2))];

    fn asked(address: &str, port: u16, last: Option<u16>) -> PortPublish {
        let address = Some(address.to_owned()).filter(|address| !address.is_empty());
        PortPublish { protocol: "tcp".into(), address, port, last, target: 80 }
    }

    #[test]
    fn a_port_leads_to_an_address_of_each_family_that_it_is_of() {
        for (address, port, expected) in [
            ("", 8080, vec!["10.1.0.2:80", "[fd00::2]:80"]),
            ("0.0.0.0", 8080, vec!["10.1.0.2:80"]),
            ("::", 8080, vec!["[fd00::2]:80"]),
            ("192.0.2.1", 8080, vec!["10.1.0.2:80"]),
        ] {
            let asked = Asked::read(&asked(address, port, None), &IPS).expect("sound");
            let translations: Vec<_> = asked.ports().next().expect("one").translations(&IPS).collect();
            assert_eq!(
                translations.iter().map(|one| one.to.to_string()).collect::<Vec<_>>(),
                expected,
                "{address}"
            );
            assert_eq!(translations[0].address.is_some(), address == "192.0.2.1");
        }
        let ports = |port, last| Asked::read(&asked("", port, last), &IPS).expect("sound").ports().count();
        assert_eq!((ports(8000, Some(8009)), ports(8000, None), ports(0, Some(0))), (10, 1, FREE.len()));
    }

    #[test]
    fn what_cannot_be_published_is_refused_with_what_can() {
        let refused =
            |asked: &PortPublish, ips: &[IpAddr]| Asked::read(asked, ips).expect_err("refused").message;
        assert!(refused(&asked("127.0.0.1", 80, None), &IPS).contains("another address"));
        assert!(refused(&asked("::1", 80, None), &IPS).contains("another address"));
        assert!(refused(&asked("x", 80, None), &IPS).contains("192.0.2.1"));
        assert!(refused(&asked("::", 80, None), &IPS[..1]).contains("no IPv6 address"));
        assert!(refused(&asked("", 9, Some(8)), &IPS).contains("lower one first"));
        assert!(refused(&PortPublish { target: 0, ..asked("", 9, None) }, &IPS).contains("1 to 65535"));
        assert!(
            refused(&PortPublish { protocol: "icmp".into(), ..asked("", 9, None) }, &IPS).contains("sctp")
        );
    }
}
