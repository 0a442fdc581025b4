//! Stages a set in `next/`. It shares the maps that the programs write with the active set, where their layouts allow.

use std::path::Path;

use aya::maps::MapData;

use super::{
    OpenOptions, TraceReader, connections,
    errors::{on_map, refused_by_kernel},
    layouts::{Fit, LAYOUTS},
    load,
    pins::{Pins, Set},
    services::FLOW_COUNTS,
};
use crate::kernel::datapath::DatapathError;

/// The name of `FLOW_COUNTS` up to ABI 12.
const FORMER_FLOW_COUNTS: &str = "TAKEN";

/// The parts of the datapath that are staged but not yet active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Nothing.
    Committed,
    /// New programs over the active maps.
    Programs,
    /// Maps and programs.
    All {
        /// Whether the active set is a complete set of another version, which need not be kept for inspection.
        complete: bool,
        /// Whether no link has been swapped yet.
        untouched: bool,
    },
}

impl Stage {
    pub(super) const fn maps(self) -> Set {
        match self {
            Self::Committed | Self::Programs => Set::Current,
            Self::All { .. } => Set::Next,
        }
    }

    pub(super) const fn progs(self) -> Set {
        match self {
            Self::Committed => Set::Current,
            Self::Programs | Self::All { .. } => Set::Next,
        }
    }
}

/// Loads the programs into `next/`, over the maps of the given set. Leftovers of an interrupted swap are removed; any
/// of their programs that are attached hold references to their own maps.
pub(super) fn stage_next(
    pins: &Pins,
    maps: Set,
    options: &OpenOptions,
) -> Result<Option<TraceReader>, DatapathError> {
    pins.clear_next()?;
    pins.create(Set::Next)?;
    if maps == Set::Next {
        let (from, to) = (pins.maps(Set::Current), pins.maps(Set::Next));
        let share = |name, pin: &str| {
            let map = MapData::from_pin(from.join(pin)).map_err(on_map(name))?;
            map.pin(to.join(name)).map_err(|error| refused_by_kernel(&error))
        };
        if can_share_connections(&from, options) {
            connections::MAPS.into_iter().try_for_each(|name| share(name, name))?;
        }
        if let Some(pin) =
            [FLOW_COUNTS, FORMER_FLOW_COUNTS].into_iter().find(|pin| fits(FLOW_COUNTS, &from, pin))
        {
            share(FLOW_COUNTS, pin)?;
        }
    }
    load::load(&pins.maps(maps), &pins.progs(Set::Next), options)
}

/// Whether a new set can use the connection table that is pinned in a directory.
pub(super) fn can_share_connections(dir: &Path, options: &OpenOptions) -> bool {
    connections::MAPS.iter().all(|name| fits(name, dir, name))
        && connections::is_large_enough(dir, &options.connections)
}

/// Whether a pin has the layout of the map with this name.
fn fits(name: &str, dir: &Path, pin: &str) -> bool {
    LAYOUTS.iter().any(|layout| layout.0 == name && matches!(layout.fit_pin(&dir.join(pin)), Fit::Same(_)))
}
