//! Replaces full maps with larger ones while the programs run.
//!
//! A map's capacity is fixed, and so are a program's maps. So a growth builds the set `Set::Larger`: copies of the maps
//! that grow, all other maps shared, and the programs loaded again. The entries are copied after the load, and the agent
//! writes none from then on. So it does not matter which of them handles a frame while the links are swapped. A change of the
//! programs' variant takes the same steps.

use std::{mem, os::fd::OwnedFd, path::Path, sync::Arc, time::Instant};

use aya::maps::MapData;
use overlay_host::netlink::device_name;
use overlay_model::{
    datapath::DatapathError,
    tables::{Hook, Program, plan::Op},
};

use super::{
    Bpf, TraceReader,
    batch::RawMap,
    capacities::Capacities,
    counters::CounterCopy,
    errors::{failed, on_map, refused, refused_by_kernel, unsupported},
    failpoint::{failpoint, fails},
    grace,
    hooks::{self, AttachMode},
    layouts::{Capacity, LAYOUTS, pinned},
    load,
    loader::{Loaded, Purpose, RETRY_DELAY},
    maps::Maps,
    meta,
    pins::{Pins, Set},
    stage::Stage,
    variant::Variant,
};

/// The set that is being built.
pub(super) struct Replacement {
    pub(super) capacities: Capacities,
    pub(super) variant: Variant,
    started: Instant,
    /// Keeps `overlay upgrade` from swapping programs meanwhile.
    _lock: OwnedFd,
}

/// The last refusals, which keep the remaining steps of a large plan cheap.
#[derive(Default)]
pub(super) struct Refusals {
    /// When a map stayed full.
    full: Option<Instant>,
    /// When a growth failed, and why.
    growth: Option<(Instant, String)>,
}

impl Refusals {
    /// Whether a map has just refused an entry, so that a batch would probably fail at its first.
    pub(super) fn is_recent(&self) -> bool {
        self.full.is_some_and(|at| at.elapsed() < RETRY_DELAY)
    }
}

impl Bpf {
    /// Makes room for the steps, the first of which has found a map full. On an error the old maps stay in use.
    pub(super) fn make_room(&mut self, map: &'static str, ops: &[Op]) -> Result<(), DatapathError> {
        let error = if !self.maps.capacities.can_grow(map) {
            DatapathError::Full { map }
        } else if self.options.beside_agent {
            // That agent would keep writing to the old maps.
            DatapathError::NotGrown { map, reason: "only the running agent can replace it".into() }
        } else if let Some((_, reason)) =
            self.refusals.growth.as_ref().filter(|(at, _)| at.elapsed() < RETRY_DELAY)
        {
            DatapathError::NotGrown { map, reason: reason.clone() }
        } else if self.loader.is_busy() {
            DatapathError::Loading
        } else {
            match self.grow(map, ops) {
                Ok(()) => return Ok(()),
                Err(DatapathError::Loading) => DatapathError::Loading,
                Err(error) => {
                    self.refusals.growth = Some((Instant::now(), error.to_string()));
                    DatapathError::NotGrown { map, reason: error.to_string() }
                }
            }
        };
        self.refusals.full = Some(Instant::now());
        Err(error)
    }

    fn grow(&mut self, full: &'static str, ops: &[Op]) -> Result<(), DatapathError> {
        let needed = self.maps.needed(&self.pins.maps(self.stage.maps()), ops)?;
        self.build_set(Purpose::Growth, self.maps.capacities.grown(full, &needed), self.variant())
    }

    pub(super) fn finish_growth(&mut self, new: &Replacement, loaded: Loaded) -> Result<(), DatapathError> {
        let grown =
            new.capacities.iter().filter(|(name, capacity)| self.maps.capacities.of(name) != Some(*capacity));
        let capacities: Vec<_> = grown.map(|(name, capacity)| format!("{name}={capacity}")).collect();
        self.replace_set(new, loaded)
            .inspect_err(|error| self.refusals.growth = Some((Instant::now(), error.to_string())))?;
        self.refusals = Refusals::default();
        tracing::info!(capacities = capacities.join(" "), took = ?new.started.elapsed(), "the maps have grown");
        Ok(())
    }

    /// The variant of the programs that use the maps that the agent writes.
    pub(super) fn variant(&self) -> Variant {
        Variant::of(&self.pins.progs(self.stage.progs()))
    }

    /// Loads `Set::Larger`, which shares the maps whose capacity stays. No other load may be running.
    pub(super) fn build_set(
        &mut self,
        purpose: fn(Replacement) -> Purpose,
        capacities: Capacities,
        variant: Variant,
    ) -> Result<(), DatapathError> {
        let (started, lock) = (Instant::now(), self.pins.exclude_swaps()?);
        // An earlier growth may have failed to undo itself.
        undo(&self.pins, self.stage)?;
        let new = Replacement { capacities: capacities.clone(), variant, started, _lock: lock };
        let (pins, before) = (Arc::clone(&self.pins), self.maps.capacities.clone());
        let (stage, options) = (self.stage, self.options);
        self.load(purpose(new), move || {
            let (from, to) = (pins.maps(stage.maps()), pins.maps(Set::Larger));
            pins.create(Set::Larger)?;
            for layout in pinned().filter(|layout| capacities.of(layout.0) == before.of(layout.0)) {
                let map = MapData::from_pin(from.join(layout.0)).map_err(on_map(layout.0))?;
                map.pin(to.join(layout.0)).map_err(|error| refused_by_kernel(&error))?;
            }
            let trace = load::load(&pins, (Set::Larger, Set::Larger), &options, &capacities, variant)?;
            // The agent may attach any loaded program before the links are swapped.
            for program in load::ON_DEMAND {
                let is_in = |set| pins.progs(set).join(program.name()).exists();
                if is_in(stage.progs()) && !is_in(Set::Larger) {
                    load::add(&to, &pins.progs(Set::Larger), &options, program)?;
                }
            }
            Ok(trace)
        })
    }

    /// On an error the old set stays in use.
    pub(super) fn replace_set(&mut self, new: &Replacement, loaded: Loaded) -> Result<(), DatapathError> {
        if let Err(error) = loaded.and_then(|trace| self.replace_maps(&new.capacities, trace)) {
            if let Err(error) = undo(&self.pins, self.stage) {
                tracing::warn!(%error, "cannot undo a failed growth; the audit repairs the links");
            }
            return Err(error);
        }
        if let Err(error) = discard(&self.pins, self.stage) {
            tracing::warn!(%error, "the smaller maps stay pinned");
        }
        Ok(())
    }

    /// Fills the larger set, swaps the links, and exchanges it with the set that the agent writes.
    fn replace_maps(
        &mut self,
        capacities: &Capacities,
        trace: Option<TraceReader>,
    ) -> Result<(), DatapathError> {
        let (from, to) = (self.pins.maps(self.stage.maps()), self.pins.maps(Set::Larger));
        let progs = self.pins.progs(Set::Larger);

        let is_shared = |name| capacities.of(name) == self.maps.capacities.of(name);
        for layout in LAYOUTS.iter().filter(|layout| !is_shared(layout.0)) {
            if let Capacity::Grows { .. } = layout.4 {
                copy(&from.join(layout.0), &to.join(layout.0)).map_err(refused(layout.0))?;
            }
        }
        let (mut maps, mut counters) = (Maps::open(&to)?, CounterCopy::default());
        counters.copy(&from, &mut maps)?;
        if self.stage.maps() == Set::Current {
            meta::finish(&to, &progs, self.options.trace_sample)?;
        }
        let moves_flows = capacities.flows() > self.maps.capacities.flows();
        if moves_flows {
            maps.translations.copy(&self.maps.translations)?;
        }
        failpoint("growth-filled");
        self.swap_links(&progs)?;
        failpoint("growth-swapped");
        // No old program may see a later change of a shared map, or count in an old map after its last copy.
        grace::wait_for_programs().map_err(failed("wait for running programs"))?;
        counters.copy(&from, &mut maps)?;
        if moves_flows {
            maps.translations.adopt(&self.maps.translations)?;
        }
        self.pins.exchange_larger(self.stage.maps(), self.stage.progs())?;
        failpoint("growth-renamed");
        let old = mem::replace(&mut self.maps, maps);
        // These have state that is not in the maps, or that other threads share.
        (self.maps.connections, self.maps.slices, self.maps.known_nets) =
            (old.connections, old.slices, old.known_nets);
        if let (Some(reader), Some(newer)) = (&self.trace, trace) {
            reader.switch_to(&newer);
        }
        Ok(())
    }

    /// Swaps the program of each link that uses the maps that the agent writes.
    fn swap_links(&self, progs: &Path) -> Result<(), DatapathError> {
        let links = if self.stage.maps() == Set::Current {
            hooks::installed(&self.pins)?.into_iter().map(|(hook, (_, mode))| (hook, mode)).collect()
        } else {
            hooks::running(&self.pins, &self.pins.progs(Set::Next))?
        };
        for (hook, mode) in links {
            if hook.program == Program::ToUnderlay && fails("growth-last-swap") {
                return Err(unsupported("the last link: injected failure"));
            }
            swap(&self.pins, progs, hook, mode)?;
            failpoint("growth-swapped-one");
        }
        Ok(())
    }
}

fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    RawMap::open(from)?.copy_to(&RawMap::open(to)?)
}

/// Swaps the program of a link, unless its device has just been deleted.
fn swap(pins: &Pins, progs: &Path, hook: Hook, mode: AttachMode) -> Result<(), DatapathError> {
    let result = hooks::attach_pinned(pins, progs, hook, mode);
    result.or_else(|error| if device_name(hook.ifindex).is_some() { Err(error) } else { Ok(()) })
}

/// Undoes a growth that has failed or was interrupted before its maps were put in place.
pub(super) fn undo(pins: &Pins, stage: Stage) -> Result<(), DatapathError> {
    let larger = pins.progs(Set::Larger);
    if larger.exists() {
        for (hook, mode) in hooks::running(pins, &larger)? {
            swap(pins, &pins.progs(stage.progs()), hook, mode)?;
        }
    }
    discard(pins, stage)
}

/// Removes `Set::Larger`, and `next/` if nothing else is staged there.
fn discard(pins: &Pins, stage: Stage) -> Result<(), DatapathError> {
    if stage == Stage::Committed { pins.clear_next() } else { pins.clear_larger() }
}
