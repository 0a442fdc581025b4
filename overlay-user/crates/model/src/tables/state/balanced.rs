//! The entries of the frontends that XDP or TC balances. They admit the same packets as the DNAT rules.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use overlay_common::header::protocol;

use super::State;
use crate::{
    cluster::{Protocol, Translation},
    tables::{PublishedMatch, PublishedPorts, PublishedTarget},
};

impl State {
    /// The entries for these rules. The programs balance the ports of services in unencrypted networks, unless netfilter must
    /// uphold a deny rule or masquerade all clients.
    pub fn balanced_ports(&self, translations: &[Translation]) -> PublishedPorts {
        let Some(cluster) = self.cluster() else { return PublishedPorts::new() };
        let networks: BTreeMap<_, _> = self
            .ports
            .iter()
            .filter(|(_, side)| side.peer.is_host())
            .filter(|(id, _)| cluster.networks.get(id.network()).is_some_and(|network| !network.encrypted))
            .filter_map(|(id, side)| Some((id.network(), (side.ifindex, self.mtu(id.network())?))))
            .collect();
        let services = cluster
            .services
            .iter()
            .filter(|(_, service)| !service.masquerades)
            .filter_map(|(id, service)| Some((service, networks.get(id.network())?)));
        let vips: BTreeMap<IpAddr, _> =
            services.flat_map(|(service, network)| service.vips.iter().map(|vip| (*vip, *network))).collect();
        let exemptions: Vec<_> = (networks.iter())
            .filter_map(|(name, (host_port, _))| Some((*host_port, self.deny_exemptions(name)?.destinations)))
            .collect();
        let is_exempt = |vip: IpAddr, port| {
            exemptions.iter().all(|(of, exempt)| *of != port || exempt.iter().any(|net| net.contains(&vip)))
        };
        entries(translations, |vip| {
            vips.get(&vip.ip())
                .filter(|(host_port, _)| is_exempt(vip.ip(), *host_port))
                .map(|&(host_port, mtu)| PublishedTarget { vip, host_port, mtu, vni: None })
        })
    }
}

/// Only the first target of an address and port gets entries. An entry without a target leaves the other clients to netfilter.
fn entries(
    translations: &[Translation],
    target: impl Fn(SocketAddr) -> Option<PublishedTarget>,
) -> PublishedPorts {
    let (mut ports, mut first) = (PublishedPorts::new(), BTreeMap::new());
    for &Translation { protocol, address, port, to, from } in translations {
        let protocol = match protocol {
            Protocol::Tcp => protocol::TCP,
            Protocol::Udp => protocol::UDP,
            Protocol::Sctp => continue,
        };
        let is_unreachable =
            |ip: IpAddr| ip.is_ipv4() != to.is_ipv4() || ip.is_unspecified() || ip.is_loopback();
        if address.is_some_and(is_unreachable) {
            continue;
        }
        let any = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let all = PublishedMatch { protocol, port, address: address.unwrap_or(any), clients: None };
        if *first.entry(all).or_insert(to) != to {
            continue;
        }
        ports.entry(all).or_insert(None);
        let clients = match from {
            Some(range) if address.is_none() || range.addr().is_ipv4() != to.is_ipv4() => continue,
            range => range.filter(|range| range.prefix_len() > 0).map(|range| range.trunc()),
        };
        ports.insert(PublishedMatch { clients, ..all }, target(to));
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::Ifindex;

    /// The entries for rules of TCP port 80, each given as its address, source range and target.
    fn balanced(rules: &[[&str; 3]]) -> Vec<String> {
        let rule = |[address, from, to]: &[&str; 3]| Translation {
            protocol: Protocol::Tcp,
            address: address.parse().ok(),
            port: 80,
            to: SocketAddr::new(to.parse().expect("an address"), 80),
            from: from.parse().ok(),
        };
        let target = |vip: SocketAddr| {
            vip.to_string().starts_with("10.96.").then_some(PublishedTarget {
                vip,
                host_port: Ifindex(7),
                mtu: 1450,
                vni: None,
            })
        };
        let ports = entries(&rules.iter().map(rule).collect::<Vec<_>>(), target);
        let line = |(at, to): (&PublishedMatch, &Option<PublishedTarget>)| {
            let to = to.map_or_else(|| "netfilter".to_owned(), |to| to.vip.ip().to_string());
            format!("{at}: {to}").replace(":80 protocol 6", "")
        };
        ports.iter().map(line).collect()
    }

    #[test]
    fn clients_outside_the_source_ranges_are_left_to_netfilter() {
        let ranges = ["198.51.100.7/24", "::/0"].map(|range| ["192.0.2.1", range, "10.96.0.1"]);
        assert_eq!(balanced(&ranges), ["192.0.2.1: netfilter", "192.0.2.1 from 198.51.100.0/24: 10.96.0.1"]);
        assert_eq!(balanced(&[["192.0.2.1", "0.0.0.0/0", "10.96.0.1"]]), ["192.0.2.1: 10.96.0.1"]);
    }

    #[test]
    fn the_first_rule_of_an_address_and_port_wins() {
        let rules = [["192.0.2.1", "", "10.96.0.1"], ["192.0.2.1", "198.51.100.0/24", "10.96.0.2"]];
        assert_eq!(balanced(&rules), ["192.0.2.1: 10.96.0.1"]);
        let to_container = [["10.88.0.1", "", "10.1.0.2"], ["", "", "10.96.0.1"]];
        assert_eq!(balanced(&to_container), ["0.0.0.0: 10.96.0.1", "10.88.0.1: netfilter"]);
    }
}
