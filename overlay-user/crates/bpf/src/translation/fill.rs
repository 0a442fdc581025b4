//! How full the maps of translation and the source ports are. No I/O.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_common::translation::{HostKey, MAX_TRANSLATIONS};
use overlay_model::datapath::connections::ConnectionSettings;

/// The capacity to which the maps grow. Like the connection table, it follows the host's memory.
pub(super) fn limit(settings: &ConnectionSettings) -> u32 {
    (settings.max / 4).max(MAX_TRANSLATIONS)
}

/// The last eighth of a table is for the flows that gain most.
pub(super) const fn is_crowded(entries: usize, capacity: u32) -> bool {
    entries * 8 > capacity as usize * 7
}

/// What a sweep has found.
#[derive(Default)]
pub(super) struct Fill {
    /// The entries of the fuller map.
    entries: usize,
    /// The source ports that this node has chosen, by peer. Each peer has the whole range.
    ports: BTreeMap<IpAddr, usize>,
}

impl Fill {
    pub(super) fn new<'k>(flows: usize, keys: impl ExactSizeIterator<Item = &'k HostKey>, port: u16) -> Self {
        let mut fill = Self { entries: flows.max(keys.len()), ports: BTreeMap::new() };
        for key in keys.filter(|key| key.ports as u16 == port) {
            *fill.ports.entry(key.peer.to_ip()).or_default() += 1;
        }
        fill
    }

    /// The capacity that the maps need. They grow early and only once, because the programs take seconds to load.
    pub(super) fn needed(&self, capacity: u32, limit: u32) -> u32 {
        if self.entries > capacity as usize / 2 { limit.max(capacity) } else { capacity }
    }

    /// Whether few entries or source ports are left for a peer.
    pub(super) fn is_crowded(&self, peer: IpAddr, capacity: u32, ports: u32) -> bool {
        is_crowded(self.entries, capacity)
            || self.ports.get(&peer).is_some_and(|used| is_crowded(*used, ports))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maps_grow_from_half_of_their_capacity() {
        let needed = |flows| Fill::new(flows, [].iter(), 4789).needed(8192, 65_536);
        assert_eq!([4096, 4097].map(needed), [8192, 65_536]);
        let limits = [1, 4, 64].map(|gib: u64| limit(&ConnectionSettings::for_memory(gib << 30)));
        assert_eq!(limits, [16_384, 65_536, 131_072]);
    }

    #[test]
    fn each_peer_and_direction_has_its_own_ports() {
        let [busy, other] = [2, 3].map(|host| IpAddr::from([10, 88, 0, host]));
        let own = (1..=8).map(|source| HostKey::new(busy.into(), (source << 16) + 4789));
        let accepted = (1..=8).map(|source| HostKey::new(other.into(), 4789 << 16 | source));
        let fill = Fill::new(0, own.chain(accepted).collect::<Vec<_>>().iter(), 4789);
        assert_eq!([9, 10].map(|ports| fill.is_crowded(busy, 100, ports)), [true, false]);
        assert_eq!([18, 19].map(|capacity| fill.is_crowded(other, capacity, 8)), [true, false]);
    }
}
