//! Networks and endpoints that are made and deleted through an engine that this node tells something.
//!
//! The engine decides whether they can be; the container is bound to what it has taken.

use super::{Shared, core::Agent, wanted};
use crate::{
    api::{
        server::{Answer, Refusal},
        types::{EndpointLabels, NetworkCreate},
    },
    cluster::{Cluster, EndpointId, Network, Vteps, check_name, network_block},
    gossip::{
        Gossip, definition,
        membership::{
            self,
            record::{Definition, NodeRecord},
        },
    },
    kubernetes::Kubernetes,
    tables::state::unknown_network,
};

/// Makes a network, which is encrypted by default where this node encrypts.
pub(super) async fn create_network(agent: &Shared, gossip: &Gossip, create: &NetworkCreate) -> Answer<()> {
    check_name(&create.name, false).map_err(|message| Refusal::invalid(format!("NAME: {message}")))?;
    wanted::has_subnets(create)?;
    let (subnets, gateways) = (wanted::subnets(create)?, wanted::gateways(create)?);
    let vni = create.vni.map(wanted::vni).transpose()?;
    // As a cluster file with it alone would be. One that is to be chosen is sound.
    let any = vni.map_or_else(|| wanted::vni(1), Ok)?;
    wanted::check_block(&network_block(&create.name, any, &subnets, &gateways, create.mtu))?;
    if create.egress && (gateways.is_empty() || create.internal) {
        return Err(Refusal::invalid(
            "--egress needs a gateway, which an internal network has not: give --gateway, and no --internal",
        ));
    }
    let encrypted = create.encrypted.unwrap_or(agent.lock().await.encryption.default);
    let (internal, host, egress) = (create.internal, create.host, create.egress);
    let definition = definition(subnets, gateways, create.mtu);
    let routed = definition.routed && !create.reserves_gateway;
    let no_multicast = create.no_multicast;
    let definition = Definition { encrypted, internal, host, egress, no_multicast, routed, ..definition };
    agent.lock().await.check_new_network(&create.name, &definition)?;
    gossip.create_network(&create.name, vni, definition).await.map_err(refusal)?;
    Ok(())
}

/// Deletes a network.
pub(super) async fn delete_network(gossip: &Gossip, name: &str) -> Answer<()> {
    gossip.delete_network(name).await.map_err(refusal)
}

/// Sets the label that people know a network by.
pub(super) async fn label_network(gossip: &Gossip, name: &str, label: &str) -> Answer<()> {
    check_name(label, true).map_err(|message| Refusal::invalid(format!("label: {message}")))?;
    gossip.label_network(name, label).await.map_err(refusal)
}

/// Sets the name of an endpoint's container.
pub(super) async fn name_endpoint(gossip: &Gossip, id: &EndpointId, labels: EndpointLabels) -> Answer<()> {
    for name in std::iter::once(&labels.name).chain(&labels.service) {
        check_name(name, true).map_err(|message| Refusal::invalid(format!("name: {message}")))?;
    }
    gossip.name_endpoint(id, labels.name, labels.service).await.map_err(refusal)
}

/// A network as the engine has it, which may be newer than what the agent has taken in.
pub(super) async fn network(gossip: &Gossip, name: &str) -> Answer<Network> {
    let find = |cluster: &Cluster| {
        let network = cluster.networks.get(name).cloned();
        network.ok_or_else(|| Refusal::invalid(unknown_network(cluster, name).to_string()))
    };
    gossip.look_at(find).await
}

/// Unbinds a container, and deletes its endpoint.
pub(super) async fn delete_endpoint(agent: &Shared, gossip: &Gossip, id: &EndpointId) -> Answer<()> {
    if !gossip.owns(id).await {
        return gossip.delete_endpoint(id).await.map_err(refusal);
    }
    let mut agent = agent.lock().await;
    if agent.state.bound(id).is_some() {
        agent.unbind(id).await?;
    }
    gossip.delete_endpoint(id).await.map_err(refusal)
}

impl Agent {
    /// Whether this node publishes an endpoint, whether it holds or not.
    pub(super) async fn publishes(&self, id: &EndpointId) -> bool {
        match &self.gossip {
            Some(gossip) => gossip.owns(id).await,
            None => false,
        }
    }

    /// Deletes an endpoint whose container is gone, where it was made for it.
    pub(super) async fn give_up(&self, id: &EndpointId) {
        if let Some(gossip) = &self.gossip {
            // It fails where it has been deleted meanwhile.
            let _gone = gossip.delete_endpoint(id).await;
        }
        if let Some(kubernetes) = &self.kubernetes {
            kubernetes.delete_endpoint(id);
        }
    }

    /// Deletes the endpoints whose containers went while no agent ran.
    pub(super) async fn give_up_unbound(&mut self) {
        let own = match &self.gossip {
            Some(gossip) => gossip.own_endpoints().await,
            None => self.kubernetes.as_ref().map(Kubernetes::pods).unwrap_or_default(),
        };
        for id in own {
            if self.state.bound(&id).is_none() {
                tracing::warn!(endpoint = %id, "its container is gone; the endpoint is deleted");
                self.give_up(&id).await;
            }
        }
    }

    /// Tells the others this node's addresses, where they are others now.
    pub(super) async fn tell_vteps(&self, vteps: Vteps) {
        if let Some(gossip) = &self.gossip {
            gossip.move_to(vteps.first());
            gossip.set_node(|node| NodeRecord { vteps: vteps.iter().collect(), ..node }).await;
        }
    }
}

/// A refusal of the engine, as the API has it.
#[expect(clippy::needless_pass_by_value, reason = "the shape that map_err takes")]
pub(super) fn refusal(refusal: membership::refusal::MembershipError) -> Refusal {
    use membership::refusal::MembershipError;
    let message = refusal.to_string();
    match refusal {
        MembershipError::Address(_) | MembershipError::TooManyAddresses(_) => {
            Refusal::invalid(format!("--ip: {message}"))
        }
        MembershipError::NoStation(_) => Refusal::invalid(format!("--mac: {message}")),
        MembershipError::NoSubnets => Refusal::invalid(format!("--subnet: {message}")),
        MembershipError::NoNetwork(_)
        | MembershipError::NoEndpoint(_)
        | MembershipError::NoNode(_)
        | MembershipError::NoRoute(_)
        | MembershipError::NotPublished(_)
        | MembershipError::NoService(_) => Refusal::not_found(message),
        MembershipError::Settling => Refusal::unavailable(message),
        MembershipError::NotOfNetwork { .. } | MembershipError::Service(_) => Refusal::invalid(message),
        MembershipError::NetworkExists { .. }
        | MembershipError::NodeUp(_)
        | MembershipError::OwnKeys
        | MembershipError::NotRevoked(_)
        | MembershipError::VniTaken { .. }
        | MembershipError::NoVni
        | MembershipError::NetworkInUse { .. }
        | MembershipError::AddressTaken { .. }
        | MembershipError::AddressOfService { .. }
        | MembershipError::MacOfService { .. }
        | MembershipError::VipMacTaken { .. }
        | MembershipError::ServiceExists(_)
        | MembershipError::FullOfServices(_)
        | MembershipError::Unjoinable(_)
        | MembershipError::RouteExists(_)
        | MembershipError::FullOfRoutes(_)
        | MembershipError::Unpublishable(_)
        | MembershipError::PortPublished(..)
        | MembershipError::FullOfPublished(_)
        | MembershipError::PrefixOfService { .. }
        | MembershipError::MacTaken { .. }
        | MembershipError::Exhausted(_)
        | MembershipError::Spent
        | MembershipError::TooManyEndpoints
        | MembershipError::FullOfEndpoints(_)
        | MembershipError::FullOfNetworks(_)
        | MembershipError::PrefixInUse { .. }
        | MembershipError::TooManyReserved(_)
        | MembershipError::NotReserved { .. }
        | MembershipError::ElsewhereEndpoint { .. } => Refusal::conflict(message),
    }
}
