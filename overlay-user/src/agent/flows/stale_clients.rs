//! Finds the clients that keep sending to an unused address. A client such as nginx resolves a name only once.
//!
//! The dropped packets are the evidence, so an agent that has restarted finds these clients too.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_common::DropReason;
use overlay_model::{cluster::Endpoint, tables::Ifindex};
use overlay_util::words::{list, quoted};

use super::{
    Names,
    former_addresses::{Address, FormerAddresses, Owner},
};
use crate::{agent::changes::EndpointChange, flows::packet::Packet};

/// Maximum number of addresses per client, so that a scan hides no other client.
const MAX_TARGETS: usize = 32;
/// Maximum number of addresses that the status reports.
const MAX_NOTES: usize = 16;
/// A client must send for this long: the kernel probes a neighbour for 8 seconds after its last use.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long a client is reported after its last dropped packet.
const REPORT_TIME: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(in crate::agent) struct StaleClients {
    former: FormerAddresses,
    /// The unused addresses to which each port has sent.
    targets: BTreeMap<Ifindex, BTreeMap<Address, Drops>>,
}

/// The dropped packets of one client to one address.
struct Drops {
    /// The container that had the address, if this agent has seen it.
    owner: Option<Owner>,
    first: Instant,
    last: Instant,
}

impl StaleClients {
    pub(in crate::agent) fn change(&mut self, changes: &[EndpointChange<'_>], now: Instant) {
        self.former.change(changes, now);
        for targets in self.targets.values_mut() {
            targets.retain(|address, drops| {
                !changes.iter().any(|change| drops.is_outdated_by(address, *change))
            });
        }
    }

    /// Records a frame that was dropped at a device.
    pub(super) fn record_drop(
        &mut self,
        device: Ifindex,
        reason: DropReason,
        frame: &[u8],
        names: &Names<'_>,
        now: Instant,
    ) {
        let Some(address) = unused_target(device, reason, frame, names) else { return };
        if !self.targets.contains_key(&device) {
            self.targets.retain(|client, _| names.port(*client).is_some());
        }
        let targets = self.targets.entry(device).or_default();
        let new = Drops { owner: self.former.owner(&address).cloned(), first: now, last: now };
        targets.entry(address).or_insert(new).last = now;
        if targets.len() > MAX_TARGETS {
            let oldest = targets.iter().min_by_key(|(_, drops)| (drops.is_reported(now), drops.last));
            let oldest = oldest.map(|(address, _)| address.clone());
            targets.retain(|address, _| Some(address) != oldest.as_ref());
        }
    }

    /// Describes each address to which attached clients have kept sending.
    pub(in crate::agent) fn notes(&self, names: &Names<'_>, now: Instant) -> Vec<String> {
        let mut by_address = BTreeMap::new();
        for (port, targets) in &self.targets {
            let Some((_, client)) = names.endpoint_behind(*port) else { continue };
            for (address, drops) in targets.iter().filter(|(_, drops)| drops.is_reported(now)) {
                by_address.entry(address).or_insert((&drops.owner, Vec::new())).1.push(shown(client));
            }
        }
        let notes = by_address.into_iter().filter_map(|(address, (owner, clients))| match owner {
            Some(owner) => describe_move(address, owner, &list(clients), names),
            None => Some(format!(
                "no container has {}, and packets from {} to that address were dropped",
                address.0,
                list(clients)
            )),
        });
        notes.take(MAX_NOTES).collect()
    }
}

impl Drops {
    fn is_reported(&self, now: Instant) -> bool {
        self.last >= self.first + GRACE_PERIOD && now < self.last + REPORT_TIME
    }

    /// Whether the container returns with this change. While it was stopped, no client could know its next address.
    fn is_outdated_by(&self, (ip, network): &Address, (before, after): EndpointChange<'_>) -> bool {
        let Some(after) = after.filter(|after| after.network == *network) else { return false };
        let Some(owner) = &self.owner else { return after.ips.contains(ip) };
        let is_known = |before: &Endpoint| owner.name_of(before).is_some() && before.ips == after.ips;
        owner.name_of(after).is_some() && !before.is_some_and(is_known)
    }
}

/// The destination of a dropped frame, if that is an unused address of a network that the sender reaches.
fn unused_target(device: Ifindex, reason: DropReason, frame: &[u8], names: &Names<'_>) -> Option<Address> {
    if !matches!(reason, DropReason::UnknownNeigh | DropReason::UnknownMac | DropReason::NotRouted) {
        return None;
    }
    let (vni, ip) = (names.port(device)?.vni.get(), Packet::target(frame)?);
    let network =
        names.reachable(vni).find(|network| network.subnets.iter().any(|subnet| subnet.contains(&ip)))?;
    names.endpoint(vni, ip).is_none().then(|| (ip, network.name.as_str().into()))
}

/// `None` if the owner is merely stopped: its clients would not reach it by name either.
fn describe_move((ip, network): &Address, owner: &Owner, clients: &str, names: &Names<'_>) -> Option<String> {
    let endpoints = || names.cluster.endpoints.values().filter(|endpoint| endpoint.network == *network);
    let (name, successor) = endpoints().find_map(|endpoint| Some((owner.name_of(endpoint)?, endpoint)))?;
    let is_in_family = |own: &&IpAddr| own.is_ipv4() == ip.is_ipv4();
    let current = successor.ips.iter().find(is_in_family).or(successor.ips.first())?;
    let holder = endpoints().find(|endpoint| endpoint.ips.contains(ip));
    let fate =
        holder.map_or_else(|| "were dropped".to_owned(), |holder| format!("now go to {}", shown(holder)));
    Some(format!(
        "{} has moved from {ip} to {current}, and packets from {clients} to the former address {fate}",
        quoted(name)
    ))
}

fn shown(endpoint: &Endpoint) -> String {
    endpoint.name.as_deref().map_or_else(|| endpoint.id().to_string(), quoted)
}
