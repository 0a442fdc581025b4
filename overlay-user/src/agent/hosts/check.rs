//! Whether hosts can take part in a network. A host has one routing table, so each address must mean one thing to it.

use ipnet::IpNet;

use crate::{
    agent::{core::Agent, outward::check_forwarding},
    api::server::{Answer, Refusal},
    cluster::Network,
    gossip::membership::record::Definition,
    util::words::quoted,
};

impl Agent {
    /// Checks that this host can have an interface in a network.
    pub(in crate::agent) fn check_host(&self, network: &Network) -> Answer<()> {
        let refused = |why: String| {
            Refusal::conflict(format!(
                "this host cannot take part in network {}: {why}",
                quoted(&network.name)
            ))
        };
        let vteps = self.state.underlay().into_iter().flat_map(|underlay| underlay.vteps.iter());
        if let Some(vtep) = vteps.map(IpNet::from).find(|vtep| network.overlapping(vtep).is_some()) {
            return Err(refused(format!(
                "its address {} on the underlay lies in a subnet of it; choose another subnet",
                vtep.addr()
            )));
        }
        if let Some((other, _)) = overlap(&network.name, &network.subnets, self.host_networks()) {
            return Err(refused(format!(
                "it takes part in {}, whose subnets overlap; give one of them another subnet",
                quoted(&other.name)
            )));
        }
        Ok(())
    }

    /// Checks what a new network asks of hosts. The engine answers for one that exists.
    pub(in crate::agent) fn check_new_network(&self, name: &str, network: &Definition) -> Answer<()> {
        if self.state.cluster().is_some_and(|cluster| cluster.networks.contains_key(name)) {
            return Ok(());
        }
        if network.host || network.egress {
            self.check_all_hosts(name, &network.subnets)?;
        }
        if network.egress {
            check_forwarding(self.state.node_name(), &network.gateways)?;
        }
        Ok(())
    }

    /// Checks that hosts can take part in a network, as its first published port needs.
    pub(in crate::agent) fn check_publishable(&self, name: &str) -> Answer<()> {
        let Some(cluster) = self.state.cluster() else { return Ok(()) };
        let network = cluster.networks.get(name).filter(|network| !cluster.has_hosts(network));
        network.map_or(Ok(()), |network| self.check_all_hosts(name, &network.subnets))
    }

    /// Checks that every host can have an interface in a network with these subnets.
    fn check_all_hosts(&self, name: &str, subnets: &[IpNet]) -> Answer<()> {
        let Some(cluster) = self.state.cluster() else { return Ok(()) };
        let refused = |why: String| {
            let name = quoted(name);
            Err(Refusal::conflict(format!(
                "hosts cannot take part in network {name}: {why}; choose another subnet"
            )))
        };
        for node in cluster.nodes.values() {
            if let Some(vtep) =
                node.vteps.iter().find(|vtep| subnets.iter().any(|subnet| subnet.contains(vtep)))
            {
                return refused(format!("it contains {vtep}, the address of node {}", quoted(&node.name)));
            }
        }
        let mut lans = self.state.underlay().into_iter().flat_map(|underlay| &underlay.lans);
        if let Some(lan) =
            lans.find(|lan| subnets.iter().any(|subnet| subnet.contains(*lan) || lan.contains(subnet)))
        {
            return refused(format!("it overlaps {lan}, this host's own network"));
        }
        let others = cluster.networks.values().filter(|other| cluster.has_hosts(other));
        match overlap(name, subnets, others.chain(self.host_networks())) {
            Some((other, subnet)) => {
                refused(format!("they take part in {}, which overlaps {subnet}", quoted(&other.name)))
            }
            None => Ok(()),
        }
    }

    /// The networks that this host has an interface in.
    fn host_networks(&self) -> impl Iterator<Item = &Network> {
        let own = self.bindings.iter().filter(|(_, binding)| binding.is_host());
        own.filter_map(|(id, _)| self.state.cluster()?.networks.get(id.network()))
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
