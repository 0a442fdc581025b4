//! Creating, updating and deleting services.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_common::MacAddr;
use overlay_model::cluster::{
    EndpointId, EndpointRequest, Network, Service, ServiceId, error::MembershipError, vip_mac,
};

use super::{Machine, earlier::Since};
use crate::membership::record::{History, ServiceDefinition, ServiceRecord};

impl Machine {
    /// Creates a service. If it has no VIP, one is allocated for each address family of its network.
    ///
    /// # Errors
    ///
    /// Fails if the request is invalid or conflicts. After `MembershipError::Settling`, retry shortly.
    pub fn create_service(&mut self, id: &ServiceId, mut service: Service) -> Result<(), MembershipError> {
        let network = self.network_of(id)?;
        let latest = self.latest_service(id);
        let rev = latest.map_or(0, |record| record.rev);
        if latest.is_some_and(|record| record.service.is_some()) {
            return Err(MembershipError::ServiceExists(id.clone()));
        }
        self.check_service_limit()?;
        if service.vips.is_empty() {
            service.vips = self.lease(&network, &EndpointRequest::default())?;
        }
        service.check().map_err(MembershipError::Service)?;
        for vip in &service.vips {
            network.check_address(*vip).map_err(MembershipError::Address)?;
            self.check_vip(id.network(), *vip)?;
        }
        self.publish_user_service(id, rev, ServiceDefinition::new(network.vni.get(), service), None)
    }

    /// Sets a service to revision `rev` of an external store that several nodes read independently. Only a later
    /// revision replaces the known one; 0 means the next revision. Returns whether the service changed.
    ///
    /// The store guarantees unique addresses, so any other holder of a VIP is about to be deleted. Until then the
    /// service is listed as a conflict.
    ///
    /// # Errors
    ///
    /// Fails if the service is not valid in its network.
    pub fn put_service(
        &mut self,
        id: &ServiceId,
        rev: u64,
        service: Service,
    ) -> Result<bool, MembershipError> {
        let network = self.network_of(id)?;
        service.check().map_err(MembershipError::Service)?;
        for vip in &service.vips {
            network.check_address(*vip).map_err(MembershipError::Address)?;
        }
        let latest = self.latest_service(id);
        let known = latest.map_or(0, |record| record.rev);
        let rev = if rev == 0 { known + 1 } else { rev };
        let definition = latest.and_then(|record| record.service.as_ref());
        match latest {
            _ if known >= rev => return Ok(false),
            _ if definition == Some(&ServiceDefinition::new(network.vni.get(), service.clone())) => {
                return Ok(false);
            }
            Some(ServiceRecord { service: Some(_), .. }) => {}
            Some(_) | None => self.check_service_limit()?,
        }
        self.publish_service(id, rev, Some(ServiceDefinition::new(network.vni.get(), service)))?;
        Ok(true)
    }

    /// Deletes a service, whether or not it is in effect, and unpublishes its ports.
    ///
    /// # Errors
    ///
    /// Fails if the service does not exist.
    pub fn delete_service(&mut self, id: &ServiceId) -> Result<(), MembershipError> {
        let latest = self.latest_service(id).filter(|record| record.service.is_some());
        let rev = latest.ok_or_else(|| MembershipError::NoService(id.clone()))?.rev;
        self.unpublish(id)?;
        self.publish_service(id, rev, None)
    }

    /// Deletes the services of a network.
    pub(super) fn delete_services(&mut self, network: &str) -> Result<(), MembershipError> {
        let of = self.services().filter(|(id, _)| id.network() == network);
        let ids: Vec<ServiceId> = of.map(|(id, _)| id.clone()).collect();
        ids.iter().try_for_each(|id| self.delete_service(id))
    }

    /// The winning record of a service, which may be a tombstone.
    pub fn latest_service(&self, id: &ServiceId) -> Option<&ServiceRecord> {
        self.known.index().services.latest(id)
    }

    /// All services, whether or not they are in effect.
    pub(super) fn services(&self) -> impl Iterator<Item = (&ServiceId, &Service)> {
        self.known.index().services.live().map(|(id, definition)| (id, &definition.service))
    }

    /// The external store revision of each service.
    pub fn service_revs(&self) -> BTreeMap<ServiceId, u64> {
        self.known.index().services.entries().map(|(id, record, _)| (id.clone(), record.rev)).collect()
    }

    /// The service and VIP that a MAC address belongs to in a network.
    pub(super) fn vip_of(&self, network: &str, mac: MacAddr) -> Option<(&ServiceId, IpAddr)> {
        if !self.known.index().is_vip(mac) {
            return None;
        }
        self.vips(network).find(|(_, vip)| vip_mac(*vip) == mac)
    }

    /// The VIPs of a network.
    pub(super) fn vips<'s>(&'s self, network: &str) -> impl Iterator<Item = (&'s ServiceId, IpAddr)> {
        let services = self.services().filter(move |(id, _)| id.network() == network);
        services.flat_map(|(id, service)| service.vips.iter().map(move |vip| (id, *vip)))
    }

    /// Checks that an address does not collide with a VIP.
    pub(super) fn check_not_vip(&self, network: &str, ip: IpAddr) -> Result<(), MembershipError> {
        match self.vip_of(network, vip_mac(ip)) {
            Some((id, _)) => Err(MembershipError::AddressOfService { ip, id: id.clone() }),
            None => Ok(()),
        }
    }

    /// Checks that a VIP and its MAC address are unused.
    pub(super) fn check_vip(&self, network: &str, vip: IpAddr) -> Result<(), MembershipError> {
        self.check_not_vip(network, vip)?;
        if let Some((node, id)) = self.ip_owner(network, vip) {
            return Err(MembershipError::AddressTaken { ip: vip, id: id.clone(), node: node.to_owned() });
        }
        let mac = vip_mac(vip);
        match self.endpoint_owner(&EndpointId::new(network, mac)) {
            Some(node) => Err(MembershipError::VipMacTaken { vip, mac, node: node.to_owned() }),
            None => Ok(()),
        }
    }

    pub(super) fn network_of(&mut self, id: &ServiceId) -> Result<Network, MembershipError> {
        let network = self.networks().get(id.network()).cloned();
        network.ok_or_else(|| MembershipError::NoNetwork(id.network().to_owned()))
    }

    fn check_service_limit(&self) -> Result<(), MembershipError> {
        let max = self.limits.services;
        if self.services().count() < max { Ok(()) } else { Err(MembershipError::ServiceLimit(max)) }
    }

    /// Publishes a service that a user defined, with the identities of the backends that exist.
    pub(super) fn publish_user_service(
        &mut self,
        id: &ServiceId,
        rev: u64,
        definition: ServiceDefinition,
        history: Option<History>,
    ) -> Result<(), MembershipError> {
        if !definition.service.selectors.is_empty() {
            self.check_all_support("selectors for backends", Since::V0_3)?;
        }
        let record = ServiceRecord { stamp: self.stamp()?, rev, service: Some(definition), history };
        if !record.fits() {
            let message = "the service lists too many endpoints; select them by a label instead";
            return Err(MembershipError::Service(message.to_owned()));
        }
        let record = self.identified(id, &record, |_| true).unwrap_or(record);
        self.release_pending_vips(id, record.service.as_ref());
        self.publish_edit(id, &record);
        Ok(())
    }

    fn release_pending_vips(&mut self, id: &ServiceId, definition: Option<&ServiceDefinition>) {
        for vip in definition.iter().flat_map(|definition| &definition.service.vips) {
            self.pending_ips.remove(&(id.network().to_owned(), *vip));
        }
    }

    fn publish_service(
        &mut self,
        id: &ServiceId,
        rev: u64,
        service: Option<ServiceDefinition>,
    ) -> Result<(), MembershipError> {
        self.release_pending_vips(id, service.as_ref());
        self.claim(id, |stamp| ServiceRecord { stamp, rev, service, history: None })
    }
}
