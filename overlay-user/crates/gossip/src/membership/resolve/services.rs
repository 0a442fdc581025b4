//! Resolves services.
//!
//! An endpoint keeps its address even if a service claims it. Endpoint resolution is therefore independent of services,
//! and earlier versions without services get the same endpoints.

use std::collections::HashMap;

use overlay_common::MacAddr;
use overlay_model::cluster::{
    Cluster, Endpoint, EndpointId, NamedBackends, ServiceChanges, ServiceId, vip_mac,
};

use super::view::{ConflictReason, View, decide_table};
use crate::membership::{
    known::Known,
    limits::Limits,
    record::{Key, ServiceDefinition},
};

/// Resolves all services into an otherwise complete view, and returns those that changed.
pub(crate) fn services(known: &Known, limits: Limits, view: &mut View) -> ServiceChanges {
    let cluster = &view.cluster;
    let (winners, conflicts) =
        decide_table(&known.index().services, limits.services, |taken, id, definition| {
            take_vips(known, cluster, taken, id, definition)
        });
    let mut changes: ServiceChanges = cluster.services.keys().map(|id| (id.clone(), None)).collect();
    let named =
        NamedBackends::of(winners.iter().map(|(id, stored)| (*id, &stored.service))).found_in(cluster);
    for (id, stored) in winners {
        let service = named.locate(id, &stored.service);
        if cluster.services.get(id) == Some(&service) {
            changes.remove(id);
        } else {
            changes.insert(id.clone(), Some(service));
        }
    }
    view.conflicts.retain(|conflict| !matches!(conflict.key, Key::Service(_)));
    view.conflicts.extend(conflicts);
    view.conflicts.sort_unstable();
    view.cluster.apply_service_changes(&changes);
    changes
}

/// Whether an endpoint's MAC or IP addresses collide with any VIP.
pub(crate) fn collides_with_vip(known: &Known, endpoint: &Endpoint) -> bool {
    let index = known.index();
    index.is_vip(endpoint.mac) || endpoint.ips.iter().any(|ip| index.is_vip(vip_mac(*ip)))
}

/// The VIP MAC addresses of the winning services, by network.
type Taken<'k> = HashMap<(&'k str, MacAddr), &'k ServiceId>;

/// Takes a service's VIPs if all are valid and free.
fn take_vips<'k>(
    known: &Known,
    cluster: &Cluster,
    taken: &mut Taken<'k>,
    service: &'k ServiceId,
    definition: &ServiceDefinition,
) -> Result<(), ConflictReason> {
    let name = service.network();
    let network = cluster.networks.get(name).filter(|network| network.vni.get() == definition.vni);
    let network = network.ok_or(ConflictReason::NoNetwork)?;
    let vips = &definition.service.vips;
    for vip in vips {
        if network.check_address(*vip).is_err() {
            return Err(ConflictReason::Outside(*vip));
        }
        let mut holders =
            known.index().network(name).and_then(|network| network.ips.get(vip)).into_iter().flatten();
        let is_effective = |node: &str, id: &EndpointId| {
            cluster
                .endpoints
                .get(id)
                .is_some_and(|endpoint| endpoint.node == node && endpoint.ips.contains(vip))
        };
        if let Some((_, id)) = holders.find(|(node, id)| is_effective(node, id)) {
            return Err(ConflictReason::VipOfEndpoint(*vip, id.clone()));
        }
        let id = EndpointId::new(name, vip_mac(*vip));
        if cluster.endpoints.contains_key(&id) {
            return Err(ConflictReason::VipOfEndpoint(*vip, id));
        }
        if let Some(other) = taken.get(&(name, vip_mac(*vip))) {
            return Err(ConflictReason::VipOfService(*vip, ServiceId::clone(other)));
        }
    }
    taken.extend(vips.iter().map(|vip| ((name, vip_mac(*vip)), service)));
    Ok(())
}
