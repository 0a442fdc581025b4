//! Finds the names of what an event refers to. What each event needs does not depend on the size of the cluster.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::{IpAddr, SocketAddr},
};

use overlay_api::types::FlowPeer;
use overlay_common::{Ip16, MacAddr, Vni, policy::MAX_RULE_COUNTERS};
use overlay_model::{
    cluster::{Cluster, Endpoint, EndpointId, Network, Service},
    tables::{
        Ifindex, Port, Tables,
        policy::{PolicyId, counters},
    },
};

/// An endpoint of the cluster, with its ID.
pub(super) type Found<'c> = (&'c EndpointId, &'c Endpoint);

pub(in crate::agent) struct Names<'c> {
    pub(in crate::agent) cluster: &'c Cluster,
    installed: &'c Tables,
    networks: BTreeMap<u32, &'c Network>,
}

impl<'c> Names<'c> {
    pub(in crate::agent) fn new(cluster: &'c Cluster, installed: &'c Tables) -> Self {
        let networks = cluster.networks.values().map(|network| (network.vni.get(), network)).collect();
        Self { cluster, installed, networks }
    }

    pub(super) fn port(&self, ifindex: Ifindex) -> Option<&'c Port> {
        self.installed.ports.get(&ifindex)
    }

    pub(super) fn network(&self, vni: u32) -> Option<String> {
        match self.networks.get(&vni) {
            Some(network) => Some(network.display_name().to_owned()),
            None => Vni::new(vni).ok().map(|vni| format!("vni {vni}")),
        }
    }

    /// A network, then those that it has a route to. Other networks may use the same addresses.
    pub(in crate::agent) fn reachable(&self, vni: u32) -> impl Iterator<Item = &'c Network> {
        let (cluster, own) = (self.cluster, self.networks.get(&vni).copied());
        let routed =
            cluster.routes.iter().filter_map(move |route| cluster.networks.get(route.other(&own?.name)?));
        own.into_iter().chain(routed)
    }

    fn with_mac(&self, network: &Network, mac: MacAddr) -> Option<Found<'c>> {
        self.cluster.endpoints.get_key_value(&EndpointId::new(network.name.as_str(), mac))
    }

    /// The endpoint with an address, as the programs find it.
    pub(in crate::agent) fn endpoint(&self, vni: u32, ip: IpAddr) -> Option<Found<'c>> {
        let derived =
            MacAddr::from_mapped_ipv4(Ip16::from(ip)).or_else(|| MacAddr::from_link_local(Ip16::from(ip)));
        self.reachable(vni).find_map(|network| {
            let found =
                self.with_mac(network, self.installed.neigh.get(&(network.vni, ip)).copied().or(derived)?)?;
            (found.1.ips.contains(&ip) || found.1.mac.link_local() == ip).then_some(found)
        })
    }

    pub(in crate::agent) fn endpoint_behind(&self, ifindex: Ifindex) -> Option<Found<'c>> {
        let port = self.port(ifindex)?;
        self.with_mac(self.networks.get(&port.vni.get())?, *port.macs.first()?)
    }

    pub(super) fn peer(&self, found: Option<Found<'_>>, ip: Option<IpAddr>, port: Option<u16>) -> FlowPeer {
        let Some((id, endpoint)) = found else {
            let node = self.cluster.nodes.values().find(|node| ip.is_some_and(|ip| node.vteps.contains(ip)));
            return FlowPeer { ip, port, node: node.map(|node| node.name.clone()), ..FlowPeer::default() };
        };
        FlowPeer {
            ip,
            port,
            endpoint: Some(id.to_string()),
            name: endpoint.name.clone(),
            task_of: endpoint.workload(),
            labels: endpoint.labels.clone(),
            node: Some(endpoint.node.to_string()),
        }
    }

    /// Whether a service of a network has an address as its VIP.
    pub(super) fn is_vip(&self, network: &str, ip: IpAddr) -> bool {
        self.cluster
            .services
            .iter()
            .any(|(id, service)| id.network() == network && service.vips.contains(&ip))
    }

    /// The name of the service with a VIP.
    pub(super) fn service(&self, vni: u32, vip: SocketAddr) -> Option<String> {
        let has_vip = |service: &Service| {
            service.vips.contains(&vip.ip()) || service.frontends.iter().any(|frontend| frontend.vip == vip)
        };
        let mut owners = self.cluster.services.iter().filter(|(_, service)| has_vip(service));
        let (id, _) =
            owners.find(|(id, _)| self.reachable(vni).any(|network| network.name == id.network()))?;
        Some(id.name().to_owned())
    }
}

/// A policy's name, and its deny rule; `None` for what its allow rules do not cover.
type RuleName = (String, Option<String>);

/// A cache, because finding a rule means hashing all of them. A counter never stands for another rule.
#[derive(Default)]
pub(super) struct RuleNames(BTreeMap<PolicyId, RuleName>);

impl RuleNames {
    pub(super) fn find(&mut self, counter: PolicyId, cluster: &Cluster) -> Option<RuleName> {
        if self.0.len() >= MAX_RULE_COUNTERS as usize {
            self.0.clear();
        }
        let search = || {
            cluster.policies.iter().find_map(|(name, policy)| {
                let (_, rule, _) = counters(name, policy).find(|(.., id)| *id == counter)?;
                Some((name.clone(), rule.map(str::to_owned)))
            })
        };
        match self.0.entry(counter) {
            Entry::Occupied(known) => Some(known.get().clone()),
            Entry::Vacant(unknown) => Some(unknown.insert(search()?).clone()),
        }
    }
}
