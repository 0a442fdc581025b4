//! Checks that every service reflects its last change or is rejected for a valid reason.

use std::{collections::BTreeSet, net::IpAddr};

use overlay_user::{
    cluster::{ServiceId, vip_mac},
    gossip::membership::{
        machine::Machine,
        record::{ServiceDefinition, ServiceRecord},
        resolve::{ConflictReason, View},
    },
};

use super::{Violation, beats};
use crate::world::World;

/// Whether one record supersedes another: the later store revision wins, and on a tie the later claim.
pub(crate) fn replaces(one: &ServiceRecord, other: &ServiceRecord) -> bool {
    one.rev > other.rev || one.rev == other.rev && beats(&one.stamp, &other.stamp)
}

pub(super) fn services(world: &World, view: &View) -> Result<(), Violation> {
    for (id, (record, _)) in &world.services {
        let seen = view.cluster.services.get(id);
        let why = refused(view).find(|(refused, _)| *refused == id).map(|(_, why)| why);
        let is_consistent = match (&record.service, seen, why) {
            (None, None, None) => true,
            (Some(definition), Some(seen), None) => definition.service == *seen,
            (Some(definition), None, Some(why)) => {
                is_valid_reason(world, view, id, (record, definition), why)
            }
            _ => false,
        };
        if !is_consistent {
            return Err(Violation(format!(
                "service {id} was last set to {record:?}, but is {seen:?}: {why:?}"
            )));
        }
    }
    Ok(())
}

fn is_valid_reason(
    world: &World,
    view: &View,
    id: &ServiceId,
    (record, definition): (&ServiceRecord, &ServiceDefinition),
    why: &ConflictReason,
) -> bool {
    let is_later = |other: &ServiceId| {
        world.services.get(other).is_none_or(|(other, _)| beats(&other.stamp, &record.stamp))
    };
    match why {
        ConflictReason::NoNetwork => {
            view.cluster.networks.get(id.network()).is_none_or(|network| network.vni.get() != definition.vni)
        }
        ConflictReason::VipOfEndpoint(vip, holder) => {
            let endpoint = view.cluster.endpoints.get(holder);
            endpoint.is_some_and(|endpoint| endpoint.ips.contains(vip) || endpoint.mac == vip_mac(*vip))
        }
        ConflictReason::VipOfService(vip, other) => {
            view.cluster.services.get(other).is_some_and(|other| other.vips.contains(vip)) && is_later(other)
        }
        ConflictReason::Full => view.cluster.services.keys().all(|other| !is_later(other)),
        ConflictReason::Outside(_)
        | ConflictReason::Address(..)
        | ConflictReason::Mac(_)
        | ConflictReason::Vni(_)
        | ConflictReason::Unparsable(_)
        | ConflictReason::Unroutable(_) => false,
    }
}

/// The rejected services.
fn refused(view: &View) -> impl Iterator<Item = (&ServiceId, &ConflictReason)> {
    view.conflicts.iter().filter_map(|refused| Some((refused.key.service()?, &refused.reason)))
}

/// The VIPs of a network's services, including rejected ones.
pub(super) fn vips(machine: &Machine, view: &View, network: &str) -> BTreeSet<IpAddr> {
    let all = view.cluster.services.keys().chain(refused(view).map(|(id, _)| id));
    let of = all.filter(|id| id.network() == network);
    let records = of.filter_map(|id| machine.latest_service(id)?.service.as_ref());
    records.flat_map(|definition| definition.service.vips.iter().copied()).collect()
}
