//! Updating services and networks in place.

use std::collections::BTreeMap;

use overlay_model::cluster::{
    NamedEdit, Network, Service, ServiceEdit, ServiceId, check_published, error::MembershipError,
};

use super::{Machine, replay::Edit};
use crate::membership::{
    record::{Definition, History, NetworkEdit, ServiceDefinition},
    resolve,
};

impl Machine {
    /// Changes the ports and backends of a service, or gives it a VIP of a second family.
    ///
    /// # Errors
    ///
    /// Fails if the result is invalid, loses a VIP, or lacks a port that is published.
    pub fn update_service(&mut self, id: &ServiceId, edit: &ServiceEdit) -> Result<(), MembershipError> {
        self.update_named_service(id, NamedEdit::new(edit.clone(), BTreeMap::new()))
    }

    /// Like `update_service`, with backends that follow a name.
    #[doc(hidden)]
    pub fn update_named_service(
        &mut self,
        id: &ServiceId,
        mut edit: NamedEdit,
    ) -> Result<(), MembershipError> {
        self.use_listed_addresses(id, &mut edit.edit.remove_endpoints);
        self.edit(Edit::Service(id.clone(), edit))
    }

    /// Applies an edit. One that changes nothing here must still win over an earlier one that this node has not seen.
    pub(super) fn edit_service(
        &mut self,
        id: &ServiceId,
        edit: &NamedEdit,
        history: Option<History>,
    ) -> Result<(), MembershipError> {
        let network = self.network_of(id)?;
        let latest = self.latest_service(id).and_then(|record| Some((record.rev, record.service.clone()?)));
        let (rev, before) = latest.ok_or_else(|| MembershipError::NoService(id.clone()))?;
        if rev > 0 || before.service.managed {
            return Err(MembershipError::Immutable(format!(
                "service {id} belongs to an orchestrator, which would undo the change; change it there"
            )));
        }
        let service = edit.apply(before.service.clone()).map_err(MembershipError::Service)?;
        if let Some(vip) = before.service.vips.iter().find(|vip| !service.vips.contains(vip)) {
            return Err(MembershipError::Immutable(format!(
                "service {id} cannot give up its VIP {vip}, which clients are connected to; add another service"
            )));
        }
        service.check().map_err(MembershipError::Service)?;
        for vip in service.vips.iter().filter(|vip| !before.service.vips.contains(vip)) {
            network.check_address(*vip).map_err(MembershipError::Address)?;
            self.check_vip(id.network(), *vip)?;
        }
        self.check_stays_published(&network, id, &service)?;
        let after = ServiceDefinition::new(before.vni, service);
        if edit.edit == ServiceEdit::default() {
            return Ok(());
        }
        self.publish_user_service(id, rev, after, history)
    }

    /// Changes the settings of a network to those of `wanted`. Its VNI, label and reservations stay.
    ///
    /// # Errors
    ///
    /// Fails if the change would cut off a container, a service, a route or a published port.
    pub fn update_network(&mut self, name: &str, wanted: Definition) -> Result<(), MembershipError> {
        let before = self.definition(name)?;
        self.check_settings(&before, &wanted)?;
        let Definition { subnets, gateways, mtu, encrypted, internal, host, egress, dns, .. } = wanted;
        let mut after =
            Definition { subnets, gateways, mtu, encrypted, internal, host, egress, dns, ..before.clone() };
        (after.no_multicast, after.routed, after.direct, after.translated) =
            (wanted.no_multicast, wanted.routed, wanted.direct, wanted.translated);
        if wanted.forwarding != before.forwarding {
            (after.forwarding, after.publish) = (wanted.forwarding, wanted.forwarding);
        }
        after.reserved.retain(|prefix| after.subnets.iter().any(|subnet| subnet.contains(prefix)));
        if after == before {
            return Ok(());
        }
        let (Some(old), Some(new), true) = (before.named(name), after.named(name), after.is_valid()) else {
            return Err(MembershipError::NoSubnets);
        };
        if let Some((setting, reason)) = disruption(&old, &new)
            && let Some((id, node)) = self.any_container(name)
        {
            return Err(MembershipError::Immutable(format!(
                "the {setting} of network {name:?} cannot change while endpoint {id} on node {node:?} is attached, because {reason}; delete its endpoints first"
            )));
        }
        for (id, service) in self.services().filter(|(id, _)| id.network() == name) {
            if let Some(vip) = service.vips.iter().find(|vip| new.check_address(**vip).is_err()) {
                return Err(MembershipError::Immutable(format!(
                    "service {id} would lose its VIP {vip}; delete it first: overlay service delete {id}"
                )));
            }
            self.check_stays_published(&new, id, service)?;
        }
        // A host's endpoint moves out of the way by itself, but a container's would be cut off.
        if self.any_container(name).is_some() {
            let mut added = new.gateways.iter().filter(|ip| !old.gateways.contains(ip));
            added.try_for_each(|ip| self.check_vip(name, *ip))?;
        }
        self.check_stays_routed(new)?;
        self.redefine(name, after)
    }

    /// Republishes a network with other settings.
    pub(super) fn redefine(&mut self, name: &str, after: Definition) -> Result<(), MembershipError> {
        let edit = NetworkEdit::new(self.definition(name)?, after);
        self.edit(Edit::Network(name.to_owned(), edit))
    }

    /// Checks that the published ports of a service work with these settings.
    fn check_stays_published(
        &self,
        network: &Network,
        id: &ServiceId,
        service: &Service,
    ) -> Result<(), MembershipError> {
        let mut ports = self.known.index().published.live().filter(|(_, to)| to.service == *id);
        ports.try_for_each(|(at, to)| {
            check_published(network, (id, service), at.protocol, to.port).map_err(|error| {
                MembershipError::Immutable(format!(
                    "published port {at} would stop working ({}); unpublish it first: overlay publish delete {at}",
                    error.what
                ))
            })
        })
    }

    /// Checks that every effective route works with these settings of a network.
    fn check_stays_routed(&mut self, network: Network) -> Result<(), MembershipError> {
        let mut networks = self.networks().clone();
        let (effective, _) = resolve::routes(&self.known, self.limits, &networks);
        networks.insert(network.name.clone(), network);
        let (_, conflicts) = resolve::routes(&self.known, self.limits, &networks);
        let lost = conflicts.iter().find_map(|conflict| {
            Some((conflict.key.route().filter(|route| effective.contains(*route))?.names(), &conflict.reason))
        });
        lost.map_or(Ok(()), |([one, other], reason)| {
            Err(MembershipError::Immutable(format!(
                "the route between {one:?} and {other:?} would stop working ({reason}); delete it first: overlay route delete {one} {other}"
            )))
        })
    }
}

/// The setting whose change running containers cannot follow, and why.
fn disruption(old: &Network, new: &Network) -> Option<(&'static str, &'static str)> {
    let keeps_gateways = old.gateways.iter().all(|ip| new.gateways.contains(ip))
        && old.gateway_mac().is_none_or(|mac| new.gateway_mac() == Some(mac));
    if old.subnets.iter().any(|subnet| !new.subnets.contains(subnet)) {
        Some(("existing subnets", "containers have their addresses in them"))
    } else if !keeps_gateways {
        Some(("gateway", "containers got their routes when they were attached"))
    } else if old.encrypted != new.encrypted {
        Some(("encryption", "nodes would drop each other's traffic until all have switched"))
    } else {
        None
    }
}
