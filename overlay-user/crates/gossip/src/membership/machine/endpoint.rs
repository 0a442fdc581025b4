//! Adding and deleting endpoints.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_common::MacAddr;
use overlay_model::cluster::{
    EndpointId, EndpointRequest, MAX_IPS, PortRanges, derived_mac, error::MembershipError,
};

use super::{MAX_NODE_ENDPOINTS, Machine};
use crate::membership::{
    known::RecordSet,
    liveness::Alive,
    record::{EndpointRecord, Key, Record},
    resolve,
};

impl Machine {
    /// Adds an endpoint to this node.
    ///
    /// # Errors
    ///
    /// Fails if the request is invalid or conflicts. After `MembershipError::Settling`, retry shortly.
    pub fn add_endpoint(&mut self, request: EndpointRequest) -> Result<EndpointId, MembershipError> {
        self.add(request, false)
    }

    /// Adds a local endpoint whose IPv4 address comes from an external allocator that guarantees uniqueness, and so
    /// overrides a stale claim by another node. IPv6 addresses override nothing, because Docker allocates them per
    /// host.
    ///
    /// # Errors
    ///
    /// Fails if the request is invalid, or a local endpoint has one of the addresses.
    pub fn adopt_endpoint(&mut self, request: EndpointRequest) -> Result<EndpointId, MembershipError> {
        self.add(request, true)
    }

    fn add(&mut self, request: EndpointRequest, adopts: bool) -> Result<EndpointId, MembershipError> {
        let is_overridden = |machine: &Self, node: &str| adopts && node != machine.name;
        let network = self.networks().get(&request.network).cloned();
        let network = network.ok_or_else(|| MembershipError::NoNetwork(request.network.clone()))?;
        let endpoints = self.own().filter(|(key, _)| matches!(key, Key::Endpoint(_))).count();
        if endpoints >= MAX_NODE_ENDPOINTS {
            return Err(MembershipError::TooManyEndpoints);
        }
        if self.is_full() {
            return Err(MembershipError::EndpointLimit(self.limits.endpoints));
        }
        if request.ips.len() > MAX_IPS {
            return Err(MembershipError::TooManyAddresses(request.ips.len()));
        }
        for (index, ip) in request.ips.iter().enumerate() {
            network.check_address(*ip).map_err(MembershipError::Address)?;
            if request.ips[..index].contains(ip) {
                return Err(MembershipError::Address(format!("{ip} is specified twice; specify it once")));
            }
            let keeps = |node: &str| !(ip.is_ipv4() && is_overridden(self, node));
            if let Some((node, id)) = self.holder_of(&network.name, *ip, keeps) {
                return Err(MembershipError::AddressTaken { ip: *ip, id: id.clone(), node: node.to_owned() });
            }
            // If the external allocator has reassigned a VIP, its service is about to be deleted.
            if !(adopts && ip.is_ipv4()) {
                self.check_not_vip(&network.name, *ip)?;
            }
        }
        let mut ips = request.ips.clone();
        if ips.is_empty() || request.all_families && ips.len() < MAX_IPS {
            ips.extend(self.lease(&network, &request)?);
            // The fast path expects the IPv4 address first.
            ips.sort_by_key(IpAddr::is_ipv6);
        }
        if ips.len() + request.allowed_ips.len() > MAX_IPS {
            return Err(MembershipError::TooManyAllowedIps);
        }
        let mac = request.mac.or_else(|| derived_mac(&ips)).unwrap_or(MacAddr::ZERO);
        if !mac.is_unicast() {
            return Err(MembershipError::MacNotUnicast(mac));
        }
        let id = EndpointId::new(&request.network, mac);
        if let Some(node) = self.publisher_of(&id, |node| !is_overridden(self, node)) {
            return Err(MembershipError::MacTaken { mac, node: node.to_owned() });
        }
        if let Some((id, _)) = self.vip_of(&network.name, mac).filter(|_| !adopts) {
            return Err(MembershipError::MacOfService { mac, id: id.clone() });
        }
        for ip in &ips {
            self.pending_ips.remove(&(request.network.clone(), *ip));
        }
        self.record_reused(&request.network, &ips);
        let count = self.stamp()?.count;
        let vni = network.vni.get();
        let EndpointRequest { allowed_ips, name, labels, host, identity, .. } = request;
        let mut record = EndpointRecord {
            count,
            vni,
            ips,
            allowed_ips,
            name,
            service: None,
            labels,
            host,
            down: false,
            backend_of: Vec::new(),
            former_names: Vec::new(),
            bypasses: Vec::new(),
            host_ports: PortRanges::default(),
            identity: identity.map(Box::new),
        };
        record.shrink_to_fit();
        self.publish(Key::Endpoint(id.clone()), Some(Record::Endpoint(record)));
        if !self.in_use.has(id.network()) {
            self.keep_networks_in_use();
        }
        Ok(id)
    }

    /// Publishes a lost endpoint of this node with its original claim.
    pub fn recover_endpoint(&mut self, id: &EndpointId, record: EndpointRecord) {
        self.publish(Key::Endpoint(id.clone()), Some(Record::Endpoint(record)));
        // A host endpoint may be missing because its network was deleted while no agent ran.
        self.delete_orphaned_host_endpoints();
    }

    /// Replaces the additional source prefixes of a local endpoint.
    ///
    /// # Errors
    ///
    /// Fails if this node has no such endpoint, or there are too many prefixes.
    pub fn set_allowed_ips(&mut self, id: &EndpointId, prefixes: Vec<IpNet>) -> Result<(), MembershipError> {
        self.update_endpoint(id, |record| {
            if record.ips.len() + prefixes.len() > MAX_IPS {
                return Err(MembershipError::TooManyAllowedIps);
            }
            record.allowed_ips = prefixes;
            Ok(())
        })
    }

    /// Records whether the interface of a local endpoint is up.
    pub fn set_carrier(&mut self, id: &EndpointId, has_carrier: bool) {
        // Fails for a host endpoint that is not published.
        let _unpublished = self.update_endpoint(id, |record| {
            record.down = !has_carrier;
            Ok(())
        });
    }

    /// Sets the host ports of a local endpoint.
    pub fn set_host_ports(&mut self, id: &EndpointId, ports: PortRanges) {
        let _deleted_meanwhile = self.update_endpoint(id, |record| {
            record.host_ports = ports;
            Ok(())
        });
    }

    /// A node's record of an endpoint.
    pub fn endpoint_record(&self, node: &str, id: &EndpointId) -> Option<&EndpointRecord> {
        let record = self.known.record_set(node)?.records().get(&Key::Endpoint(id.clone()))?;
        if let Record::Endpoint(record) = record { Some(record) } else { None }
    }

    /// Publishes the record of a local endpoint again, if `update` changes it.
    pub(super) fn update_endpoint(
        &mut self,
        id: &EndpointId,
        update: impl FnOnce(&mut EndpointRecord) -> Result<(), MembershipError>,
    ) -> Result<(), MembershipError> {
        let own =
            self.endpoint_record(&self.name, id).ok_or_else(|| MembershipError::NoEndpoint(id.clone()))?;
        let mut updated = own.clone();
        update(&mut updated)?;
        updated.shrink_to_fit();
        if updated != *own {
            self.publish(Key::Endpoint(id.clone()), Some(Record::Endpoint(updated)));
        }
        Ok(())
    }

    /// Deletes an endpoint of this node.
    ///
    /// # Errors
    ///
    /// Fails if the endpoint belongs to another node or does not exist.
    pub fn delete_endpoint(&mut self, id: &EndpointId) -> Result<(), MembershipError> {
        let key = Key::Endpoint(id.clone());
        if self.publishes(&key) {
            self.record_freed(id);
            self.publish(key, None);
            return Ok(());
        }
        let holders = self.known.index().network(id.network()).and_then(|network| network.ids.get(id));
        match holders.and_then(|holders| holders.first()) {
            Some(node) => Err(MembershipError::RemoteEndpoint { id: id.clone(), node: node.to_string() }),
            None => Err(MembershipError::NoEndpoint(id.clone())),
        }
    }

    /// Whether the endpoints of nodes that are not gone have reached the cluster limit.
    fn is_full(&self) -> bool {
        let max = self.limits.endpoints;
        if self.known.index().endpoints() < max {
            return false;
        }
        let present = self.known.record_sets().filter(|(node, _)| self.alive(node) < Alive::Gone);
        let keys = present.flat_map(|(_, set)| set.records().keys());
        keys.filter(|key| matches!(key, Key::Endpoint(_))).count() >= max
    }

    /// The node and endpoint that use an address in a network, ignoring nodes that are gone.
    pub(super) fn ip_owner(&self, network: &str, ip: IpAddr) -> Option<(&str, &EndpointId)> {
        self.holder_of(network, ip, |_| true)
    }

    /// Like `ip_owner`, restricted to the nodes that `counts` accepts.
    fn holder_of(
        &self,
        network: &str,
        ip: IpAddr,
        counts: impl Fn(&str) -> bool,
    ) -> Option<(&str, &EndpointId)> {
        let holders = self.known.index().network(network)?.ips.get(&ip)?;
        let held = holders.iter().find(|(node, _)| self.alive(node) < Alive::Gone && counts(node));
        held.map(|(node, id)| (&**node, id))
    }

    /// The node that publishes an endpoint, ignoring nodes that are gone.
    pub(super) fn endpoint_owner(&self, id: &EndpointId) -> Option<&str> {
        self.publisher_of(id, |_| true)
    }

    /// Like `endpoint_owner`, restricted to the nodes that `counts` accepts.
    fn publisher_of(&self, id: &EndpointId, counts: impl Fn(&str) -> bool) -> Option<&str> {
        let holders = self.known.index().network(id.network())?.ids.get(id)?;
        holders.iter().map(|node| &**node).find(|node| self.alive(node) < Alive::Gone && counts(node))
    }

    /// Any container endpoint of a network, ignoring nodes that are gone.
    pub(super) fn any_container(&self, network: &str) -> Option<(&EndpointId, &str)> {
        let is_containers = |id: &EndpointId, node: &str| {
            let records = self.known.record_set(node).map(RecordSet::records);
            let record = records.and_then(|records| records.get(&Key::Endpoint(id.clone())));
            !matches!(record, Some(Record::Endpoint(record)) if record.host)
        };
        let mut ids = self.known.index().network(network)?.ids.keys();
        ids.find_map(|id| Some((id, self.publisher_of(id, |node| is_containers(id, node))?)))
    }

    /// Deletes this node's host endpoints in networks that were deleted or recreated. Unlike a container's endpoint, a
    /// host endpoint is recreated when needed, and nothing else deletes it.
    pub(super) fn delete_orphaned_host_endpoints(&mut self) {
        let is_orphaned = |id: &EndpointId, record: &EndpointRecord| {
            let latest = resolve::latest_network(&self.known, id.network())?;
            let network = latest.network.as_ref().and_then(|network| network.named(id.network()));
            let fits = network.is_some_and(|network| {
                network.vni.get() == record.vni
                    && record.ips.iter().all(|ip| network.check_address(*ip).is_ok())
            });
            Some(!fits)
        };
        let orphaned = self.own().filter(|(key, record)| match (key, record) {
            (Key::Endpoint(id), Record::Endpoint(record)) => {
                record.host && is_orphaned(id, record) == Some(true)
            }
            _ => false,
        });
        for key in orphaned.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.publish(key, None);
        }
    }
}
