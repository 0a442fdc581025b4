//! Remote ports: the host ports that a Compose project publishes on other nodes.
//!
//! A file that was written for one host lets a service reach another service at the host's address. The programs translate such
//! a connection to the server's address in the client's network. The client reaches that address anyway, so it gains no access.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
};

use ipnet::IpNet;

use super::{
    State,
    published::{from_container, host_addresses},
};
use crate::{
    cluster::{Cluster, Endpoint, Network, NodePort, Translation},
    tables::{PublishedMatch, PublishedTarget, Tables, event::Underlay},
};

/// The translations for the clients in each network.
pub(super) type TranslationsByNetwork = BTreeMap<String, Vec<Translation>>;

impl State {
    /// The remote ports that no container or service has on this node.
    #[doc(hidden)]
    pub fn find_remote_ports(&self) -> TranslationsByNetwork {
        let mut found = TranslationsByNetwork::new();
        let Some(cluster) = self.cluster() else { return found };
        let endpoints = self.with_host_ports.iter().flat_map(|network| cluster.endpoints_of(network));
        let (local, remote): (Vec<_>, Vec<_>) = endpoints
            .map(|(_, endpoint)| endpoint)
            .filter(|endpoint| !endpoint.host_ports.is_empty())
            .partition(|endpoint| endpoint.node == self.node_name);
        let publishers: BTreeMap<_, _> =
            remote.into_iter().filter_map(|endpoint| Some((container(endpoint)?, endpoint))).collect();
        if publishers.is_empty() {
            return found;
        }
        let local = local.iter().flat_map(|endpoint| endpoint.host_ports.ports());
        let taken: BTreeSet<_> = local
            .map(|port| NodePort { port: port.port, protocol: port.protocol })
            .chain(cluster.published.keys().copied())
            .collect();
        for (network, clients) in self.local_containers(cluster) {
            // Docker publishes a container's ports through one of its networks, which need not be the client's network.
            for (_, server) in cluster.endpoints_of(&network.name) {
                let Some(publisher) = container(server).and_then(|id| publishers.get(&id)) else { continue };
                let sources = sources(server, network, &clients);
                let rules = publisher.host_ports.ports().flat_map(|port| port.translations(&server.ips));
                for rule in rules.filter(|rule| !taken.contains(&rule.at())) {
                    let sources = sources.iter().filter(|it| it.addr().is_ipv4() == rule.to.is_ipv4());
                    let rules = sources.map(|source| Translation { from: Some(*source), ..rule });
                    found.entry(network.name.clone()).or_default().extend(rules);
                }
            }
        }
        found
    }

    /// Sets the remote ports, and returns whether they changed.
    #[doc(hidden)]
    pub fn set_remote_ports(&mut self, mut ports: TranslationsByNetwork) -> bool {
        ports.retain(|_, rules| !rules.is_empty());
        let is_changed = mem::replace(&mut self.remote_ports, ports) != self.remote_ports;
        if is_changed {
            self.update_service_networks();
        }
        is_changed
    }

    /// The addresses of this host at which its containers reach the remote ports.
    #[doc(hidden)]
    pub fn host_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.underlay().into_iter().flat_map(host_addresses)
    }

    /// Each remote port, with the endpoint that serves it.
    #[doc(hidden)]
    pub fn remote_servers(&self) -> BTreeMap<NodePort, &Endpoint> {
        let mut servers = BTreeMap::new();
        let Some(cluster) = self.cluster() else { return servers };
        for (network, rules) in &self.remote_ports {
            let endpoints = cluster.endpoints_of(network).map(|(_, endpoint)| endpoint);
            let by_ip: BTreeMap<_, _> =
                endpoints.flat_map(|it| it.ips.iter().map(move |ip| (*ip, it))).collect();
            servers.extend(rules.iter().filter_map(|rule| Some((rule.at(), *by_ip.get(&rule.to.ip())?))));
        }
        servers
    }

    /// The networks with egress in which this node has containers, each with those containers.
    fn local_containers<'c>(
        &self,
        cluster: &'c Cluster,
    ) -> impl Iterator<Item = (&'c Network, Vec<&'c Endpoint>)> + use<'c> {
        let mut by_network = BTreeMap::<_, Vec<_>>::new();
        let local = self.ports.keys().filter_map(|id| cluster.endpoints.get(id));
        for endpoint in local.filter(|endpoint| !endpoint.is_host()) {
            by_network.entry(endpoint.network.as_str()).or_default().push(endpoint);
        }
        by_network
            .into_iter()
            .filter_map(|(name, all)| Some((cluster.networks.get(name).filter(|it| it.egress)?, all)))
    }

    /// Adds the remote ports at each address of this host.
    pub(super) fn add_remote_ports(&self, tables: &mut Tables, cluster: &Cluster, underlay: &Underlay) {
        for (name, rules) in &self.remote_ports {
            let Some(network) = cluster.networks.get(name) else { continue };
            for rule in rules {
                for ip in host_addresses(underlay).filter(|ip| rule.is_open_at(*ip)) {
                    let at = PublishedMatch { clients: rule.from, ..from_container(rule.at(), ip) };
                    // Several hosts may run the service.
                    tables
                        .published
                        .entry(at)
                        .or_insert(Some(PublishedTarget::container(rule.to, network.vni)));
                }
            }
        }
    }
}

/// The node and the ID of an endpoint's container, if Compose has created that container.
fn container(endpoint: &Endpoint) -> Option<(&str, &str)> {
    endpoint.compose()?;
    Some((&endpoint.node, endpoint.identity.as_ref()?.container.as_ref()?))
}

fn project(endpoint: &Endpoint) -> Option<&str> {
    endpoint.compose().map(|service| service.project.as_str())
}

/// The source addresses that reach a server's ports. A project's own network needs no list of clients, so a client's first
/// connection does not depend on its labels being known. Other networks may have a second deployment of the same file.
fn sources(server: &Endpoint, network: &Network, clients: &[&Endpoint]) -> Vec<IpNet> {
    let suffix = project(server).and_then(|project| network.name.strip_prefix(project));
    if suffix.is_some_and(|suffix| suffix.is_empty() || suffix.starts_with('_')) {
        return network.subnets.clone();
    }
    let own = clients.iter().filter(|client| project(client) == project(server));
    own.flat_map(|client| &client.ips).copied().map(IpNet::from).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{
        super::tests::{cluster, underlay},
        *,
    };
    use crate::{
        cluster::{EndpointPort, Identity, PortRanges, Protocol, sample::without_endpoints},
        tables::{
            Ifindex,
            event::{Event, PortPeer},
        },
    };

    /// A container's node, its Compose service, and its host port with the address that the port is bound to.
    type Container = (&'static str, &'static str, Option<(u16, Option<[u8; 4]>)>);

    /// The remote ports of `h1`, as `CLIENTS PORT TARGET`. Container N has the address 10.2.0.N.
    fn remote_ports(network: &str, containers: &[Container]) -> Vec<String> {
        let keys = "vni = 7\nsubnets = ['10.2.0.0/24']\ngateways = ['10.2.0.254']\negress = true";
        let mut blocks = vec![format!("{}[[network]]\nname = '{network}'\n{keys}", without_endpoints())];
        blocks.extend(containers.iter().zip(1..).map(|((node, ..), number)| {
            format!("[[endpoint]]\nnetwork = '{network}'\nnode = '{node}'\nips = ['10.2.0.{number}']")
        }));
        let (mut cluster, mut state) = (cluster(&blocks.join("\n")), State::new("h1".to_owned(), 4789));
        for ((id, endpoint), (number, (node, service, port))) in
            cluster.endpoints.iter_mut().zip((10..).zip(containers))
        {
            let (container, compose) = (Some(number.to_string()), service.parse().ok());
            endpoint.identity = Some(Arc::new(Identity { container, compose, ..Identity::default() }));
            let port = port.map(|(port, address)| EndpointPort {
                protocol: Protocol::Tcp,
                address: address.map(Into::into),
                port,
                target: 80,
            });
            endpoint.host_ports = PortRanges::of(port.as_slice());
            if *node == "h1" {
                state.apply(Event::PortUp { id: id.clone(), ifindex: Ifindex(number), peer: PortPeer::Veth });
            }
        }
        state.apply(Event::Cluster(cluster));
        state.apply(Event::Underlay(Underlay { local_ips: [[172, 17, 0, 1].into()].into(), ..underlay() }));
        state.set_remote_ports(state.find_remote_ports());
        let published = state.tables().expect("tables").published.into_iter();
        published.filter_map(|(at, to)| Some(format!("{} {} {}", at.clients?, at.port, to?.vip))).collect()
    }

    #[test]
    fn only_the_containers_of_a_project_get_its_ports() {
        let containers =
            [("h2", "shop/api", Some((81, None))), ("h1", "shop/web", None), ("h1", "staging/web", None)];
        for own in ["shop", "shop_default"] {
            assert_eq!(remote_ports(own, &containers), ["10.2.0.0/24 81 10.2.0.1:80"]);
        }
        for shared in ["proxy", "shopping_default"] {
            assert_eq!(remote_ports(shared, &containers), ["10.2.0.2/32 81 10.2.0.1:80"]);
        }
        assert_eq!(remote_ports("shop", &containers[..1]), [""; 0], "there is no local container");
        assert_eq!(remote_ports("proxy", &[("h2", "", Some((81, None))), ("h1", "", None)]), [""; 0]);
    }

    #[test]
    fn a_port_needs_its_address_and_yields_to_a_local_port() {
        for (address, local_port, is_translated) in [
            (None, 82, true),
            (None, 81, false),
            (Some([172, 17, 0, 1]), 82, true),
            (Some([10, 88, 0, 2]), 82, false),
            (Some([127, 0, 0, 1]), 82, false),
        ] {
            let containers =
                [("h2", "shop/api", Some((81, address))), ("h1", "blog/web", Some((local_port, None)))];
            assert_eq!(remote_ports("shop", &containers).len(), usize::from(is_translated), "{address:?}");
        }
    }
}
