//! Finds the clients that keep sending to an unused address. A client such as nginx resolves a name only once.
//!
//! The dropped packets are the evidence, so an agent that has restarted finds these clients too.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_common::DropReason;
use overlay_model::{cluster::Endpoint, tables::Ifindex};
use overlay_util::words::{list, quoted};

use super::{
    Names,
    former_addresses::{Address, FormerAddresses, Name, Owner, addresses, used_addresses},
};
use crate::{agent::changes::EndpointChange, flows::packet::Packet};

/// Maximum number of addresses per client, so that a scan hides no other client.
const MAX_TARGETS: usize = 32;
/// Maximum number of addresses that the status reports.
const MAX_NOTES: usize = 16;
/// Drops count from this long after a move: the kernel probes a neighbour for 8 seconds after its last use.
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
    /// The owner before that container, if the client was sending to the address already.
    earlier_owner: Option<Owner>,
    /// When the owner moved. Without an owner, this is the time of the first drop.
    since: Instant,
    last: Instant,
}

impl StaleClients {
    pub(in crate::agent) fn change(&mut self, changes: &[EndpointChange<'_>], now: Instant) {
        // The first event of a large cluster has many changes, and nothing to compare them with.
        let is_blank = self.targets.is_empty() && self.former.len() == 0;
        let compared = if is_blank { &[] } else { changes };
        let arrivals = Name::arrivals(compared);
        let used: BTreeSet<_> = used_addresses(compared).collect();
        self.former.change(changes, &arrivals, now);
        for targets in self.targets.values_mut() {
            // While a container was stopped, no client could know its next address.
            targets.retain(|address, drops| match drops.owner {
                Some(_) => !drops.owners().any(|owner| owner.has_any_of(&arrivals)),
                None => !used.contains(address),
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
        let owner = self.former.owner(&address);
        targets.entry(address).or_insert_with(|| Drops::new(owner, now)).add(owner, now);
        if targets.len() > MAX_TARGETS {
            let oldest = targets.iter().min_by_key(|(_, drops)| (drops.is_reported(now), drops.last));
            let oldest = oldest.map(|(address, _)| address.clone());
            targets.retain(|address, _| Some(address) != oldest.as_ref());
        }
    }

    /// Describes each address to which attached clients have kept sending.
    pub(in crate::agent) fn notes(&self, names: &Names<'_>, now: Instant) -> Vec<String> {
        let mut by_address = Reported::new();
        for (port, targets) in &self.targets {
            let Some((_, client)) = names.endpoint_behind(*port) else { continue };
            for (address, drops) in targets.iter().filter(|(_, drops)| drops.is_reported(now)) {
                let (owners, clients) = by_address.entry(address).or_default();
                owners.extend(drops.owners());
                clients.push(shown(client));
            }
        }
        let directory = Directory::of(names, &by_address);
        let notes = by_address.into_iter().filter_map(|(address, (owners, clients))| {
            let clients = list(clients);
            if owners.is_empty() {
                let (ip, network) = address;
                // A client that started before a service has the right address.
                return (!names.is_vip(network, *ip)).then(|| {
                    format!("no container has {ip}, and packets from {clients} to that address were dropped")
                });
            }
            owners.iter().find_map(|owner| directory.describe_move(address, owner, &clients))
        });
        notes.take(MAX_NOTES).collect()
    }
}

impl Drops {
    fn new(owner: Option<&Owner>, now: Instant) -> Self {
        let since = owner.map_or(now, |owner| owner.moved);
        Self { owner: owner.cloned(), earlier_owner: None, since, last: now }
    }

    fn add(&mut self, owner: Option<&Owner>, now: Instant) {
        if owner.is_some() && owner != self.owner.as_ref() {
            let earlier_owner =
                if self.is_reported(now) { self.earlier_owner.take().or(self.owner.take()) } else { None };
            *self = Self { earlier_owner, ..Self::new(owner, now) };
        }
        self.last = now;
    }

    fn owners(&self) -> impl Iterator<Item = &Owner> {
        self.owner.iter().chain(&self.earlier_owner)
    }

    fn is_reported(&self, now: Instant) -> bool {
        self.last >= self.since + GRACE_PERIOD && now < self.last + REPORT_TIME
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

/// The owners and the clients of each reported address.
type Reported<'d> = BTreeMap<&'d Address, (Vec<&'d Owner>, Vec<String>)>;

/// The endpoints that now have a reported address, or the name of an owner.
#[derive(Default)]
struct Directory<'c> {
    by_name: BTreeMap<Name, &'c Endpoint>,
    by_address: BTreeMap<Address, &'c Endpoint>,
}

impl<'c> Directory<'c> {
    fn of(names: &Names<'c>, reported: &Reported<'_>) -> Self {
        let mut directory = Self::default();
        let owners = reported.values().flat_map(|(owners, _)| owners);
        let wanted: BTreeSet<&Name> = owners.flat_map(|owner| &*owner.names).collect();
        if wanted.is_empty() {
            return directory;
        }
        for endpoint in names.cluster.endpoints.values() {
            let named = Name::all_of(endpoint).filter(|name| wanted.contains(name));
            directory.by_name.extend(named.map(|name| (name, endpoint)));
            let held = addresses(endpoint).filter(|address| reported.contains_key(address));
            directory.by_address.extend(held.map(|address| (address, endpoint)));
        }
        directory
    }

    /// `None` if the owner is merely stopped: its clients would not reach it by name either.
    fn describe_move(&self, address: &Address, owner: &Owner, clients: &str) -> Option<String> {
        let (ip, _) = address;
        let (name, successor) = owner.names.iter().find_map(|name| self.by_name.get_key_value(name))?;
        let is_in_family = |own: &&IpAddr| own.is_ipv4() == ip.is_ipv4();
        let current = successor.ips.iter().find(is_in_family).or(successor.ips.first())?;
        let fate = match self.by_address.get(address) {
            Some(holder) => format!("now go to {}", shown(holder)),
            None => "were dropped".to_owned(),
        };
        Some(format!(
            "{} has moved from {ip} to {current}, and packets from {clients} to the former address {fate}",
            quoted(&name.text)
        ))
    }
}

fn shown(endpoint: &Endpoint) -> String {
    endpoint.name.as_deref().map_or_else(|| endpoint.id().to_string(), quoted)
}
