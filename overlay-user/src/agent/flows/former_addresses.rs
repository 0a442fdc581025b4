//! Finds the clients that still send to a container's former address. A client such as nginx resolves a name only once.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use arcstr::ArcStr;
use overlay_model::{cluster::Endpoint, tables::Ifindex};
use overlay_util::words::{list, quoted};

use super::Names;
use crate::{agent::changes::EndpointChange, flows::packet::Packet};

/// Maximum number of former addresses. The oldest ones are forgotten first.
const MAX_ADDRESSES: usize = 4096;
/// Maximum number of addresses that the status reports.
const MAX_NOTES: usize = 16;
/// Drops do not count for this long after a change: the kernel probes a neighbour for 8 seconds after its last use.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long a client is reported after its last dropped packet.
const REPORT_TIME: Duration = Duration::from_mins(5);

/// The unused addresses that named endpoints have had, each with its network.
#[derive(Default)]
pub(in crate::agent) struct FormerAddresses(BTreeMap<(IpAddr, ArcStr), Former>);

struct Former {
    /// The name of the endpoint that had the address.
    name: String,
    /// When the address was freed, or when an endpoint with that name last appeared.
    changed: Instant,
    /// The ports that have sent to the address since then, each with the time of its last packet.
    clients: BTreeMap<Ifindex, Instant>,
}

impl FormerAddresses {
    pub(in crate::agent) fn change(&mut self, changes: &[EndpointChange<'_>], now: Instant) {
        for before in changes.iter().filter_map(|(before, _)| *before) {
            let Some(name) = &before.name else { continue };
            let former = || Former { name: name.clone(), changed: now, clients: BTreeMap::new() };
            self.0.extend(keys(before).map(|key| (key, former())));
        }
        for key in changes.iter().filter_map(|(_, after)| *after).flat_map(keys) {
            self.0.remove(&key);
        }
        self.restart_returned(changes, now);
        if self.0.len() > MAX_ADDRESSES {
            let mut by_age: Vec<_> =
                self.0.iter().map(|(key, former)| (former.changed, key.clone())).collect();
            by_age.sort_unstable();
            // Freeing an eighth at once spares most changes the sorting.
            for (_, key) in by_age.iter().rev().skip(MAX_ADDRESSES - MAX_ADDRESSES / 8) {
                self.0.remove(key);
            }
        }
    }

    /// Forgets what was sent while a container was stopped, because no client could know its next address.
    fn restart_returned(&mut self, changes: &[EndpointChange<'_>], now: Instant) {
        let names = changes.iter().map(|(before, after)| [before, after].map(|side| side.and_then(name_of)));
        let returned: BTreeSet<_> =
            names.filter_map(|[before, after]| after.filter(|_| before != after)).collect();
        if returned.is_empty() {
            return;
        }
        for ((_, network), former) in &mut self.0 {
            if returned.contains(&(former.name.as_str(), network.as_str())) {
                former.changed = now;
                former.clients.clear();
            }
        }
    }

    /// Records a frame that was dropped at a device.
    pub(super) fn record_drop(&mut self, device: Ifindex, frame: &[u8], names: &Names<'_>, now: Instant) {
        let Some(port) = names.port(device).filter(|_| !self.0.is_empty()) else { return };
        let Some(target) = Packet::target(frame) else { return };
        let in_any_network =
            self.0.range_mut((target, ArcStr::new())..).take_while(|((ip, _), _)| *ip == target);
        for ((_, network), former) in in_any_network {
            if now >= former.changed + GRACE_PERIOD
                && names.reachable(port.vni.get()).any(|reached| reached.name == network.as_str())
                && former.clients.insert(device, now).is_none()
            {
                former.clients.retain(|client, _| names.port(*client).is_some());
            }
        }
    }

    /// Describes each former address that has clients, although its container runs at another address.
    pub(in crate::agent) fn in_use(&self, names: &Names<'_>, now: Instant) -> Vec<String> {
        let mut in_use: Vec<_> =
            self.0.iter().map(|(key, former)| (key, former, former.clients(names, now))).collect();
        in_use.retain(|(.., clients)| !clients.is_empty());
        if in_use.is_empty() {
            return Vec::new();
        }
        let by_name: BTreeMap<_, _> = names
            .cluster
            .endpoints
            .values()
            .filter_map(|endpoint| Some((name_of(endpoint)?, endpoint)))
            .collect();
        let notes = in_use.into_iter().filter_map(|((ip, network), former, clients)| {
            let container = by_name.get(&(former.name.as_str(), network.as_str()))?;
            let current =
                container.ips.iter().find(|own| own.is_ipv4() == ip.is_ipv4()).or(container.ips.first())?;
            Some(format!(
                "{} has moved from {ip} to {current}, and packets from {} to the former address were dropped",
                quoted(&former.name),
                list(clients)
            ))
        });
        notes.take(MAX_NOTES).collect()
    }
}

impl Former {
    /// The names of the recent clients that are still attached.
    fn clients(&self, names: &Names<'_>, now: Instant) -> Vec<String> {
        let recent = self.clients.iter().filter(|(_, last)| now < **last + REPORT_TIME);
        let attached = recent.filter_map(|(port, _)| names.endpoint_behind(*port));
        attached.map(|(id, client)| client.name.as_deref().map_or_else(|| id.to_string(), quoted)).collect()
    }
}

fn keys(endpoint: &Endpoint) -> impl Iterator<Item = (IpAddr, ArcStr)> {
    endpoint.ips.iter().map(|ip| (*ip, endpoint.network.clone()))
}

/// The name and the network of an endpoint.
fn name_of(endpoint: &Endpoint) -> Option<(&str, &str)> {
    Some((endpoint.name.as_deref()?, &endpoint.network))
}
