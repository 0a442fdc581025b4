//! The capacities of the maps that grow, and how far each grows.

use std::{collections::BTreeMap, path::Path};

use aya::maps::MapInfo;
use overlay_common::translation::MAX_TRANSLATIONS;
use overlay_model::datapath::DatapathError;

use super::{
    errors::on_map,
    layouts::{Capacity, LAYOUTS},
};

/// A map grows at least by this factor, because each growth loads the programs again.
const FACTOR: u32 = 4;

/// A number of entries, by map name.
pub(super) type Entries = BTreeMap<&'static str, u32>;

/// The capacity of each map that grows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Capacities(Entries);

impl Capacities {
    /// The capacities of a new set.
    pub(super) fn initial() -> Self {
        Self(growing().map(|(name, initial, _)| (name, initial)).collect())
            .with_counters()
            .with_flows(MAX_TRANSLATIONS)
    }

    /// The capacity of the maps of translation.
    pub(super) fn flows(&self) -> u32 {
        self.0["TRANSLATIONS"]
    }

    /// Gives the maps of translation a capacity.
    pub(super) fn with_flows(mut self, capacity: u32) -> Self {
        let maps = LAYOUTS.iter().filter(|layout| layout.4 == Capacity::ByFlows);
        self.0.extend(maps.map(|layout| (layout.0, capacity)));
        self
    }

    /// The capacities of the maps pinned in a directory.
    pub(super) fn read(dir: &Path) -> Result<Self, DatapathError> {
        let read = |name| Ok((name, MapInfo::from_pin(dir.join(name)).map_err(on_map(name))?.max_entries()));
        Self::initial().0.into_keys().map(read).collect::<Result<_, _>>().map(Self)
    }

    /// Each map with its capacity.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&'static str, u32)> {
        self.0.iter().map(|(name, capacity)| (*name, *capacity))
    }

    /// The capacity of a map; `None` unless it is one that grows.
    pub(super) fn of(&self, map: &str) -> Option<u32> {
        self.0.get(map).copied()
    }

    /// Whether the agent fills a map, and it is still below its limit.
    pub(super) fn can_grow(&self, map: &str) -> bool {
        growing().any(|(name, _, limit)| name == map && self.0[name] < limit)
    }

    /// The capacities once the map `full` has grown, with room for the needed entries. Maps that are nearly full grow
    /// with it, which saves their own growth.
    pub(super) fn grown(&self, full: &str, needed: &Entries) -> Self {
        let mut grown = self.clone();
        for (name, _, limit) in growing() {
            let (capacity, needed) = (self.0[name], needed.get(name).map_or(0, |needed| limit.min(*needed)));
            if name == full || needed > capacity / 4 * 3 {
                grown.0.insert(name, needed.next_power_of_two().max(capacity * FACTOR).min(limit));
            }
        }
        grown.with_counters()
    }

    /// Gives each map of counters room for what it counts.
    fn with_counters(mut self) -> Self {
        for layout in LAYOUTS {
            if let Capacity::Counters { of, each, limit } = layout.4 {
                let needed = self.0[of].saturating_mul(each).min(limit);
                self.0.entry(layout.0).and_modify(|known| *known = needed.max(*known)).or_insert(needed);
            }
        }
        self
    }
}

/// The maps that grow as the agent fills them: name, initial capacity and limit.
pub(super) fn growing() -> impl Iterator<Item = (&'static str, u32, u32)> {
    LAYOUTS.iter().filter_map(|layout| {
        let Capacity::Grows { initial, limit } = layout.4 else { return None };
        Some((layout.0, initial, limit))
    })
}

#[cfg(test)]
mod tests {
    use overlay_common::map::{MAX_ENDPOINTS, MAX_NETS};

    use super::*;

    fn changed(before: &Capacities, after: &Capacities) -> Vec<(&'static str, u32)> {
        after.iter().filter(|(name, capacity)| before.of(name) != Some(*capacity)).collect()
    }

    #[test]
    fn every_map_reaches_its_limit_in_at_most_four_steps() {
        for (name, _, limit) in growing() {
            let mut capacities = Capacities::initial();
            for _ in 0..4 {
                capacities = capacities.grown(name, &Entries::new());
            }
            assert_eq!((capacities.of(name), capacities.can_grow(name)), (Some(limit), false), "{name}");
        }
        assert!(Capacities::initial().can_grow("FDB") && !Capacities::initial().can_grow("PORTS"));
    }

    #[test]
    fn one_step_makes_room_in_every_map_that_needs_it() {
        let before = Capacities::initial();
        let needed = [("FDB", 100_000), ("NEIGH", u32::MAX), ("MEMBERS", 4000), ("BACKENDS", 2000)].into();
        assert_eq!(
            changed(&before, &before.grown("FDB", &needed)),
            [("FDB", 1 << 17), ("MEMBERS", 1 << 14), ("NEIGH", MAX_ENDPOINTS)]
        );
    }

    #[test]
    fn counters_grow_with_what_they_count() {
        let before = Capacities::initial();
        let after = before.grown("NETS", &[("NETS", MAX_NETS), ("SERVING", 30_000)].into());
        assert_eq!(
            changed(&before, &after),
            [("BACKEND_FLOWS", 1 << 15), ("DROPS", 4 * MAX_NETS), ("NETS", MAX_NETS), ("SERVING", 1 << 15)]
        );
    }
}
