//! Checks whether hosts can join a network. A host has one routing table, so the subnets must not overlap
//! anything else that it routes.

use ipnet::IpNet;
use overlay_api::server::{ApiError, ApiResult};
use overlay_model::{
    cluster::{Network, prefixes_overlap},
    tables::state::State,
};
use overlay_util::words::quoted;

use super::Endpoints;
use crate::agent::{
    edge::HostNetwork,
    underlay::{equal_route, overlapping_route},
};

impl Endpoints {
    /// Checks that this host can have an interface in a network.
    pub(in crate::agent) fn check_host_can_join(
        &self,
        network: &Network,
        state: &State,
        host: &dyn HostNetwork,
    ) -> ApiResult<()> {
        let refused = |reason: String| {
            ApiError::conflict(format!("this host cannot join network {}: {reason}", quoted(&network.name)))
        };
        let vteps = state.underlay().into_iter().flat_map(|underlay| underlay.vteps.iter());
        if let Some(vtep) = vteps.map(IpNet::from).find(|vtep| network.overlapping(vtep).is_some()) {
            return Err(refused(format!(
                "its address {} on the underlay is inside the network's subnet; choose another subnet",
                vtep.addr()
            )));
        }
        if let Some((other, _)) = overlap(&network.name, &network.subnets, self.host_networks(state)) {
            return Err(refused(format!(
                "it is attached to {}, whose subnets overlap; give one of them another subnet",
                quoted(&other.name)
            )));
        }
        // A pod CIDR may still have the route of the previous network plugin.
        if state.cluster().is_some_and(|cluster| cluster.pod_cidrs.contains_key(&network.name)) {
            return Ok(());
        }
        let conflict = equal_route(&network.subnets, host)?;
        conflict.map_or(Ok(()), |conflict| Err(refused(format!("{conflict}; choose another subnet"))))
    }

    /// Checks that hosts can join a network, which its first published port requires.
    pub(in crate::agent) fn check_publishable(
        &self,
        name: &str,
        state: &State,
        host: &dyn HostNetwork,
    ) -> ApiResult<()> {
        let Some(cluster) = state.cluster() else { return Ok(()) };
        let network = cluster.networks.get(name).filter(|network| !cluster.has_hosts(network));
        network.map_or(Ok(()), |network| self.check_all_hosts_can_join(name, &network.subnets, state, host))
    }

    /// Checks that every host can have an interface in a network with these subnets.
    pub(in crate::agent) fn check_all_hosts_can_join(
        &self,
        name: &str,
        subnets: &[IpNet],
        state: &State,
        host: &dyn HostNetwork,
    ) -> ApiResult<()> {
        let Some(cluster) = state.cluster() else { return Ok(()) };
        let refused = |reason: String| {
            let name = quoted(name);
            Err(ApiError::conflict(format!(
                "hosts cannot join network {name}: {reason}; choose another subnet"
            )))
        };
        for node in cluster.nodes.values() {
            if let Some(vtep) =
                node.vteps.iter().find(|vtep| subnets.iter().any(|subnet| subnet.contains(vtep)))
            {
                return refused(format!("it contains {vtep}, the address of node {}", quoted(&node.name)));
            }
        }
        let mut lans = state.underlay().into_iter().flat_map(|underlay| &underlay.lans);
        if let Some(lan) = lans.find(|lan| subnets.iter().any(|subnet| prefixes_overlap(*subnet, **lan))) {
            return refused(format!("it overlaps {lan}, this host's own network"));
        }
        if let Some(conflict) = overlapping_route(subnets, host)? {
            return refused(conflict);
        }
        let others = cluster.networks.values().filter(|other| cluster.has_hosts(other));
        match overlap(name, subnets, others.chain(self.host_networks(state))) {
            Some((other, subnet)) => {
                refused(format!("they are attached to {}, which overlaps {subnet}", quoted(&other.name)))
            }
            None => Ok(()),
        }
    }

    /// The networks that this host has an interface in.
    fn host_networks<'a>(&self, state: &'a State) -> impl Iterator<Item = &'a Network> {
        self.bindings.of_host().filter_map(|(id, _)| state.cluster()?.networks.get(id.network()))
    }
}

/// The first other network that overlaps a subnet of a network, and that subnet.
fn overlap<'a>(
    name: &str,
    subnets: &[IpNet],
    others: impl Iterator<Item = &'a Network>,
) -> Option<(&'a Network, IpNet)> {
    let mut others = others.filter(|other| other.name != name);
    others
        .find_map(|other| Some((other, *subnets.iter().find(|subnet| other.overlapping(subnet).is_some())?)))
}
