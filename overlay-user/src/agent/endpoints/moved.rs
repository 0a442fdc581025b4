//! Announces an address whose MAC address changed, with a gratuitous ARP or an unsolicited neighbour
//! advertisement. Containers would otherwise use the old MAC address for half a minute (`REACHABLE_TIME`, RFC
//! 4861 section 10).

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use arcstr::ArcStr;
use overlay_common::{MacAddr, arp, nd};
use overlay_model::{cluster::Endpoint, datapath::Datapath, tables::state::State};

use super::Endpoints;
use crate::agent::changes::EndpointChange;

/// How long a neighbour cache may keep the MAC address of a released address.
const MAX_AGE: Duration = Duration::from_mins(10);
/// The maximum number of released addresses to remember.
const MAX_ADDRESSES: usize = 4096;
/// The maximum number of announcements per change. The other containers resolve the address again by
/// themselves.
const MAX_FRAMES: usize = 4096;

/// The last MAC address of each released address.
#[derive(Debug, Default)]
pub(super) struct FormerMacs(BTreeMap<(ArcStr, IpAddr), (MacAddr, Instant)>);

/// An address whose MAC address changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::agent) struct Moved {
    network: ArcStr,
    ip: IpAddr,
    mac: MacAddr,
    is_router: bool,
}

impl FormerMacs {
    /// Records changed endpoints, and returns the moved addresses.
    fn change(&mut self, changes: &[EndpointChange<'_>], now: Instant) -> Vec<Moved> {
        let key = |endpoint: &Endpoint, ip: IpAddr| (endpoint.network.clone(), ip);
        // One change can move an address between endpoints, so record all releases first.
        for before in changes.iter().filter_map(|(before, _)| *before) {
            self.0.extend(before.ips.iter().map(|ip| (key(before, *ip), (before.mac, now))));
        }
        let mut moved = Vec::new();
        for after in changes.iter().filter_map(|(_, after)| *after) {
            for ip in &after.ips {
                let before = self.0.remove(&key(after, *ip)).filter(|(mac, _)| *mac != after.mac);
                moved.extend(before.map(|_| Moved {
                    network: after.network.clone(),
                    ip: *ip,
                    mac: after.mac,
                    is_router: after.allow_ra,
                }));
            }
        }
        self.0.retain(|_, (_, since)| now.duration_since(*since) < MAX_AGE);
        while self.0.len() > MAX_ADDRESSES {
            self.0.pop_first();
        }
        moved
    }
}

impl Moved {
    /// The announcement frame.
    fn frame(&self) -> Vec<u8> {
        match self.ip {
            IpAddr::V4(ip) => arp::announcement(ip.octets(), self.mac).into(),
            IpAddr::V6(_) => nd::announcement(self.ip.into(), self.mac, self.is_router).into(),
        }
    }
}

impl Endpoints {
    /// The addresses that get another MAC address by these changes.
    pub(in crate::agent) fn find_moves(&mut self, changes: &[EndpointChange<'_>]) -> Vec<Moved> {
        self.former_macs.change(changes, Instant::now())
    }
}

/// Announces moved addresses to the local containers.
pub(in crate::agent) fn announce_moves(moved: &[Moved], state: &State, datapath: &mut dyn Datapath) {
    let Some(cluster) = state.cluster().filter(|_| !moved.is_empty()) else { return };
    let ports = || {
        let bound = state.bindings();
        bound.filter_map(|(id, ifindex)| Some((cluster.endpoints.get(id)?, ifindex)))
    };
    let announcements = moved.iter().flat_map(|moved| {
        let network_ports = ports().filter(|(endpoint, _)| endpoint.network == moved.network);
        let others = network_ports.filter(|(endpoint, _)| endpoint.mac != moved.mac);
        others.map(|(_, ifindex)| (ifindex, moved.frame()))
    });
    let frames: Vec<_> = announcements.take(MAX_FRAMES).collect();
    if let Err(error) = datapath.send(&frames) {
        tracing::debug!(%error, "cannot announce a moved address to every container");
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::{Cluster, sample};

    use super::*;

    #[test]
    fn only_an_address_with_a_new_mac_address_has_moved() {
        let cluster = Cluster::parse(sample::CLUSTER).expect("valid");
        let endpoint = cluster.endpoints.values().next().expect("some");
        let other = Endpoint { mac: MacAddr::new([2, 0, 0, 0, 0, 9]), ..endpoint.clone() };
        let (now, mut former_macs) = (Instant::now(), FormerMacs::default());
        assert_eq!(former_macs.change(&[(None, Some(endpoint))], now), []);
        assert_eq!(former_macs.change(&[(Some(endpoint), None)], now), []);
        assert_eq!(former_macs.change(&[(None, Some(endpoint))], now), [], "it is back as it was");
        former_macs.change(&[(Some(endpoint), None)], now);
        let moved = former_macs.change(&[(None, Some(&other))], now);
        assert_eq!(moved.iter().map(|moved| moved.ip).collect::<Vec<_>>(), endpoint.ips);
        assert!(moved.iter().all(|moved| moved.mac == other.mac));
        // Released and taken in the same change.
        let moved = former_macs.change(&[(None, Some(endpoint)), (Some(&other), None)], now);
        assert_eq!(moved.len(), endpoint.ips.len());
        former_macs.change(&[(Some(endpoint), None)], now);
        assert_eq!(former_macs.change(&[(None, Some(&other))], now + MAX_AGE).len(), endpoint.ips.len());
        former_macs.change(&[(Some(&other), None)], now);
        former_macs.change(&[], now + MAX_AGE);
        assert_eq!(
            former_macs.change(&[(None, Some(endpoint))], now + MAX_AGE),
            [],
            "the old MAC address has expired"
        );
    }
}
