//! Stages a set in `next/`. It shares the connection table with the active set, if the layouts allow.

use std::path::Path;

use aya::maps::MapData;
use overlay_model::{datapath::DatapathError, tables::Program};

use super::{
    Bpf, OpenOptions, TraceReader,
    capacities::Capacities,
    connections,
    errors::{on_map, refused_by_kernel},
    hooks,
    layouts::{AUXILIARY, Fit, pinned},
    load, meta,
    pins::{Pins, Set},
    variant::Variant,
};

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

impl Bpf {
    /// Discards the staged set, as if the agent had never started. If nothing was pinned before, nothing stays pinned.
    pub fn abandon(mut self) -> Result<(), DatapathError> {
        self.roll_back()?;
        self.pins.remove_empty();
        Ok(())
    }

    /// Restores the previous programs on every link and discards the staged set.
    pub fn roll_back(&mut self) -> Result<(), DatapathError> {
        if self.stage == Stage::Committed {
            return Ok(());
        }
        let before = self.pins.progs(Set::Current);
        for hook in self.current_hooks()? {
            if before.join(hook.program.name()).exists() {
                hooks::attach_pinned(&self.pins, &before, hook, self.options.attach_mode)?;
            } else {
                hooks::detach(&self.pins, hook)?;
            }
        }
        self.pins.clear_next()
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
    let (from, to) = (pins.maps(Set::Current), pins.maps(Set::Next));
    if maps == Set::Next && can_share_connections(&from, options) {
        let counts = AUXILIARY.iter().map(|layout| layout.0).filter(|name| fits(name, &from));
        for name in connections::MAPS.into_iter().chain(counts) {
            let map = MapData::from_pin(from.join(name)).map_err(on_map(name))?;
            map.pin(to.join(name)).map_err(|error| refused_by_kernel(&error))?;
        }
    }
    let variant = Variant::of(&pins.progs(Set::Current));
    load::load(pins, (maps, Set::Next), options, &Capacities::initial(), variant)
}

/// Loads a program that the set in use lacks.
pub(super) fn add(
    pins: &Pins,
    stage: Stage,
    options: &OpenOptions,
    program: Program,
) -> Result<(), DatapathError> {
    let (maps, progs) = (pins.maps(stage.maps()), pins.progs(stage.progs()));

    let load = || load::add(&maps, &progs, options, program);
    if stage == Stage::Committed { meta::extend(&maps, &progs, load) } else { load() }
}

/// Whether a new set can use the connection table that is pinned in a directory.
pub(super) fn can_share_connections(dir: &Path, options: &OpenOptions) -> bool {
    connections::MAPS.iter().all(|name| fits(name, dir))
        && connections::is_large_enough(dir, &options.connections)
}

/// Whether the map with this name is pinned in a directory, and has its layout.
fn fits(name: &str, dir: &Path) -> bool {
    pinned().any(|layout| layout.0 == name && matches!(layout.fit(dir), Fit::Same(_)))
}
