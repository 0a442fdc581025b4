//! Checks ownership in the view against the records on the hosts' disks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_user::{
    cluster::EndpointId,
    gossip::membership::{
        ipam::{IpamProblem, SubnetUse},
        record::{EndpointRecord, Key, NetworkRecord, Record, Stamp},
        resolve::{ConflictReason, View},
    },
};

use super::{Violation, beats, refused, services::vips};
use crate::world::{Host, World};

/// An endpoint's record on a host's disk.
fn record<'h>(host: &'h Host, id: &EndpointId) -> Option<&'h EndpointRecord> {
    match host.disk.get(&Key::Endpoint(id.clone()))? {
        Record::Endpoint(record) => Some(record),
        Record::Node(_)
        | Record::Network(_)
        | Record::Block(_)
        | Record::Service(_)
        | Record::Hold(_)
        | Record::Meta(_)
        | Record::Revocation(_)
        | Record::Route(_)
        | Record::Published(_)
        | Record::Policy(_) => None,
    }
}

/// Every endpoint is either visible on its host or rejected for a valid reason, and no other endpoint is visible.
pub(super) fn endpoints(world: &World, view: &View) -> Result<(), Violation> {
    let mut all = BTreeSet::new();
    for (number, host) in world.hosts.iter().enumerate() {
        for id in world.endpoints_of(number) {
            all.insert((id, host.name.as_str()));
            let is_seen = view.cluster.endpoints.get(id).is_some_and(|seen| seen.node == host.name);
            let why = refused(view, &host.name, id);
            let network = view.cluster.networks.get(id.network()).map(|network| network.vni.get());
            match (is_seen, why) {
                (true, None) if record(host, id).map(|record| record.vni) == network => {}
                (true, None) => {
                    return Err(Violation(format!(
                        "{id} of {} is visible in a recreated network",
                        host.name
                    )));
                }
                (false, Some(why)) => check_reason(world, view, host, id, why)?,
                (true, Some(why)) => {
                    return Err(Violation(format!(
                        "{id} of {} is both visible and rejected: {why}",
                        host.name
                    )));
                }
                (false, None) => {
                    return Err(Violation(format!("{id} exists on {} but is not visible", host.name)));
                }
            }
        }
    }
    let mut seen = view.cluster.endpoints.iter();
    match seen.find(|(id, endpoint)| !all.contains(&(*id, endpoint.node.as_str()))) {
        Some((back, _)) => Err(Violation(format!("{back} was deleted and is back"))),
        None => Ok(()),
    }
}

/// Checks that the reason for rejecting an endpoint is valid.
fn check_reason(
    world: &World,
    view: &View,
    host: &Host,
    id: &EndpointId,
    why: &ConflictReason,
) -> Result<(), Violation> {
    let fail =
        |what: &str| Err(Violation(format!("{id} of {} is rejected because {why}, but {what}", host.name)));
    let Some(own) = record(host, id) else { return fail("it has no record") };
    let network = view.cluster.networks.get(id.network());
    let actual = network.is_some_and(|network| network.vni.get() == own.vni);
    let winner = match why {
        ConflictReason::NoNetwork if actual => return fail("the network exists"),
        ConflictReason::NoNetwork => return Ok(()),
        ConflictReason::Full => {
            let all = view.cluster.endpoints.len()
                + view.conflicts.iter().filter(|refused| refused.reason == ConflictReason::Full).count();
            let own = Stamp { count: own.count, node: host.name.clone() };
            let is_last = view.cluster.endpoints.iter().all(|(seen, endpoint)| {
                let owner = world.hosts.iter().find(|host| host.name == endpoint.node);
                let record = owner.and_then(|owner| record(owner, seen));
                let older =
                    |record: &EndpointRecord| Stamp { count: record.count, node: endpoint.node.to_string() };
                record.is_some_and(|record| endpoint.node == host.name || beats(&own, &older(record)))
            });
            return if is_last && all > world.limits.endpoints {
                Ok(())
            } else {
                fail("the limit does not apply")
            };
        }
        ConflictReason::Address(ip, winner) if own.ips.contains(ip) => winner,
        ConflictReason::Mac(_) => id,
        ConflictReason::Address(..)
        | ConflictReason::Outside(_)
        | ConflictReason::Vni(_)
        | ConflictReason::VipOfEndpoint(..)
        | ConflictReason::VipOfService(..)
        | ConflictReason::Unparsable(_)
        | ConflictReason::Unroutable(_) => {
            return fail("that reason does not apply to it");
        }
    };
    let Some(seen) = view.cluster.endpoints.get(winner) else { return fail("the winner is rejected too") };
    if matches!(why, ConflictReason::Address(ip, _) if !seen.ips.contains(ip)) {
        return fail("the winner does not have the address");
    }
    if matches!(why, ConflictReason::Mac(node) if *node != seen.node) {
        return fail("it is visible on another node");
    }
    let owner = world.hosts.iter().find(|host| host.name == seen.node);
    let stamp = |host: &Host, record: &EndpointRecord| Stamp { count: record.count, node: host.name.clone() };
    match owner.and_then(|owner| Some(stamp(owner, record(owner, winner)?))) {
        Some(theirs)
            if beats(&theirs, &stamp(host, own)) || owner.is_some_and(|owner| owner.name == host.name) =>
        {
            Ok(())
        }
        Some(_) | None => fail("the winner's claim is not later"),
    }
}

/// Every network reflects its last change, or has validly lost its VNI to another network.
pub(super) fn networks(world: &World, view: &View) -> Result<(), Violation> {
    for (name, (record, _)) in &world.networks {
        let seen = view.cluster.networks.get(name);
        let (count, node) = (record.stamp.count, &record.stamp.node);
        let Some(definition) = &record.network else {
            if seen.is_some() {
                return Err(Violation(format!(
                    "network {name} was deleted last, by {node} at {count}, but still exists"
                )));
            }
            continue;
        };
        if seen.is_some_and(|seen| seen.vni.get() == definition.vni) {
            continue;
        }
        if seen.is_none() && is_over_limit(world, view, name, record) {
            continue;
        }
        let owner = view.cluster.networks.values().find(|other| other.vni.get() == definition.vni);
        let later = owner.and_then(|owner| world.networks.get(&owner.name));
        if seen.is_some() || !later.is_some_and(|(later, _)| beats(&later.stamp, &record.stamp)) {
            return Err(Violation(format!(
                "network {name} was last created by {node} at {count}, but differs: {:?}",
                view.conflicts
            )));
        }
    }
    Ok(())
}

/// Whether a network is rejected because older networks fill the limit.
fn is_over_limit(world: &World, view: &View, name: &str, record: &NetworkRecord) -> bool {
    let is_refused = view.conflicts.iter().any(|refused| {
        refused.reason == ConflictReason::Full && matches!(&refused.key, Key::Network(other) if other == name)
    });
    is_refused
        && view
            .cluster
            .networks
            .keys()
            .all(|seen| world.networks.get(seen).is_some_and(|(older, _)| beats(&record.stamp, &older.stamp)))
}

/// Checks the IPAM report against the records on disk.
pub(super) fn addresses(world: &World, view: &View) -> Result<(), Violation> {
    let Some((_, agent)) = world.agents().next() else { return Ok(()) };
    let mut used: BTreeMap<&str, BTreeSet<IpAddr>> = BTreeMap::new();
    let mut pairs = BTreeSet::new();
    for (number, host) in world.hosts.iter().enumerate() {
        for id in world.endpoints_of(number) {
            for ip in record(host, id).into_iter().flat_map(|record| &record.ips) {
                if !used.entry(id.network()).or_default().insert(*ip) {
                    pairs.insert((id.network(), *ip));
                }
            }
        }
    }
    for name in view.cluster.networks.keys() {
        let Some(ipam) = agent.machine.ipam(name) else {
            return Err(Violation(format!("{name} has no addresses")));
        };
        let in_blocks = |subnet: &SubnetUse| subnet.blocks.iter().map(|block| block.used).sum::<usize>();
        let reported: usize =
            ipam.subnets.iter().map(|subnet| in_blocks(subnet) + subnet.used_outside_blocks).sum();
        let mut actual = used.remove(name.as_str()).unwrap_or_default();
        actual.extend(vips(&agent.machine, view, name));
        let actual = actual.len();
        if reported != actual {
            return Err(Violation(format!(
                "{reported} addresses of {name} are reported as used, but {actual} are"
            )));
        }
    }
    let problems = agent.machine.ipam_check();
    let mut reported = BTreeSet::new();
    for problem in &problems {
        if let IpamProblem::AddressTwice { network, ip, .. } = problem {
            reported.insert((network.as_str(), *ip));
        }
    }
    if reported != pairs {
        return Err(Violation(format!(
            "the addresses {pairs:?} are used twice, but {reported:?} are reported"
        )));
    }
    match problems.iter().find(|problem| matches!(problem, IpamProblem::BlockTwice { .. })) {
        Some(problem) => Err(Violation(problem.to_string())),
        None => Ok(()),
    }
}

/// No IPAM block is leased to two nodes.
pub(super) fn blocks(world: &World) -> Result<(), Violation> {
    let mut leased = BTreeMap::new();
    for host in &world.hosts {
        for key in host.disk.keys().filter(|key| matches!(key, Key::Block(..))) {
            if let Some(other) = leased.insert(key, &host.name) {
                return Err(Violation(format!("{key} is leased to {other} and to {}", host.name)));
            }
        }
    }
    Ok(())
}
