//! The kernel datapath: tables in BPF maps and programs attached by tcx links, all pinned.
//!
//! Maps and programs that belong together form a set. The agent adopts the active set if it is identical to its own.
//! Otherwise it stages a new set in `next/`: new programs over the active maps, plus new maps if the active ones belong
//! to another version. The tables are filled first, then the links are swapped one by one, so each frame is handled by
//! one complete set. Finally the two sets are exchanged and the old one is removed.

mod abi;
mod batch;
mod btf;
mod capacities;
mod clsact;
mod codec;
mod connections;
mod counters;
#[cfg(feature = "decoders")]
pub mod decoders;
mod demand;
mod deprecated;
mod direct;
mod errors;
mod events;
mod failpoint;
mod fdb;
pub mod features;
mod grace;
mod growth;
mod hooks;
mod kernel_drops;
mod layouts;
mod link;
mod load;
mod loader;
mod maps;
mod meta;
mod multicast;
mod netkit;
mod nets;
mod pins;
mod policy;
mod published;
mod read;
mod routes;
mod services;
mod slices;
mod slots;
mod stage;
mod syscall;
mod tcx;
mod translation;
mod variant;
mod vteps;
mod write;
mod xdp;

use overlay_common::mark;
use overlay_model::{
    datapath::{
        Datapath, DatapathError, DropCount, Flows, ProgramInfo, ToVtep, connections::ConnectionSettings,
        translation::TranslationSettings,
    },
    tables::{Hook, Ifindex, Program, Tables, plan::Op},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::Instant,
};

use self::{
    connections::{Migration, Sweeper},
    counters::CounterCopy,
    errors::unsupported,
    failpoint::failpoint,
    grace::Freed,
    growth::Refusals,
    loader::Loader,
    maps::Maps,
    meta::Found,
    pins::{Pins, Set},
    read::Unreadable,
    stage::{Stage, stage_next},
};

#[cfg(feature = "broken")]
pub use self::load::BROKEN;
#[cfg(feature = "reference")]
pub use self::load::REFERENCE;
pub use self::{
    abi::ABI_VERSION,
    clsact::{FILTER_HANDLE, check_qdisc},
    connections::ConnectionTable,
    events::{EventReader, PacketEvent},
    features::has_xdp_metadata as xdp_has_metadata,
    hooks::AttachMode,
    kernel_drops::{KernelDropped, KernelDrops},
    load::{OBJECT, TraceReader, check_programs, constants},
    multicast::{SnoopReader, SnoopedFrame},
    pins::uninstall,
};
#[doc(hidden)]
pub use crate::deprecated::root::*;
#[doc(hidden)]
pub use crate::failpoint::fails;

/// Options for opening a pin directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// One frame in this many is traced; 0 for none.
    pub trace_sample: u32,
    /// Whether newer or larger maps may be replaced.
    pub downgrade: bool,
    /// How the programs are attached.
    pub attach_mode: AttachMode,
    /// Whether a running agent holds the directory. If so, only the programs may be swapped.
    pub beside_agent: bool,
    /// The limits and timeouts of the connection table.
    pub connections: ConnectionSettings,
    /// The source ports of host connections.
    pub translation: TranslationSettings,
}

/// The BPF datapath.
pub struct Bpf {
    pins: Arc<Pins>,
    loader: Loader,
    maps: Maps,
    stage: Stage,
    /// The invalid entries that the last read found.
    unreadable: Vec<Unreadable>,
    options: OpenOptions,
    trace: Option<TraceReader>,
    /// The copy of the active set's connections, if the staged set cannot share them.
    migration: Option<Migration>,
    /// The copy of the active set's counters, while maps are staged.
    counter_copy: CounterCopy,
    refusals: Refusals,
    /// `None` while maps are staged.
    sweeper: Option<Sweeper>,
    freed: Freed,
    /// When `maintain_translation` next has work.
    translations_due: Instant,
    path_states: translation::PathStates,
}

impl Bpf {
    /// Adopts the set pinned in a directory, or stages this version's maps and programs beside it.
    pub fn open(pin_dir: &Path, options: OpenOptions) -> Result<Self, DatapathError> {
        let pins = if options.beside_agent { Pins::lock_for_swap(pin_dir)? } else { Pins::lock(pin_dir)? };
        let (maps, progs) = (pins.maps(Set::Current), pins.progs(Set::Current));
        let found = meta::find(&maps, &progs, options.trace_sample, options.downgrade)?;
        let is_too_small =
            !options.beside_agent && !connections::is_large_enough(&maps, &options.connections);
        let stage = match found {
            Found::Same | Found::OtherPrograms if is_too_small => {
                Stage::All { complete: true, untouched: true }
            }
            Found::Same => Stage::Committed,
            Found::OtherPrograms => Stage::Programs,
            Found::Nothing | Found::OtherMaps { .. } if options.beside_agent => {
                return Err(DatapathError::MapsInUse);
            }
            Found::Nothing => Stage::All { complete: true, untouched: true },
            Found::OtherMaps { complete: whole } => Stage::All { complete: whole, untouched: true },
        };
        tracing::debug!(?found, "inspected the pins");
        let trace = if stage == Stage::Committed {
            growth::undo(&pins, stage)?;
            None
        } else {
            let trace = stage_next(&pins, stage.maps(), &options)?;
            failpoint("loaded");
            trace
        };
        let is_shared = stage.maps() == Set::Current || stage::can_share_connections(&maps, &options);
        let mut maps = Maps::open(&pins.maps(stage.maps()))?;
        if !options.beside_agent {
            maps.translations.configure(options.translation)?;
            maps.connections.configure(&options.connections)?;
            // The previous agent may have died right after it changed a policy.
            maps.connections.recheck()?;
        }
        hooks::sweep(&pins)?;
        let (migration, freed) = ((!is_shared).then(Migration::default), Freed::default());
        let mut this = Self {
            pins: Arc::new(pins),
            loader: Loader::default(),
            maps,
            stage,
            unreadable: Vec::new(),
            options,
            trace,
            migration,
            counter_copy: CounterCopy::default(),
            refusals: Refusals::default(),
            sweeper: None,
            freed,
            translations_due: Instant::now(),
            path_states: translation::PathStates::default(),
        };
        this.start_sweeper()?;
        Ok(this)
    }

    /// The connection table.
    pub fn connections(&self) -> ConnectionTable {
        self.maps.connections.clone()
    }

    /// Starts to sweep the connection table, once the ports are complete.
    fn start_sweeper(&mut self) -> Result<(), DatapathError> {
        if self.sweeper.is_none() && self.stage.maps() == Set::Current && !self.options.beside_agent {
            self.sweeper = Some(Sweeper::start(self.connections(), &self.pins.maps(Set::Current))?);
        }
        Ok(())
    }

    /// Copies what the active set's programs have written, unless the staged set shares it.
    fn copy_state(&mut self) -> Result<(), DatapathError> {
        let active = self.pins.maps(Set::Current);
        self.counter_copy.copy(&active, &mut self.maps)?;
        self.migration.as_mut().map_or(Ok(()), |migration| migration.copy(&active, &self.maps.connections))
    }

    /// The trace reader, if the programs were loaded with tracing.
    pub fn trace(&self) -> Option<TraceReader> {
        self.trace.clone()
    }

    /// Reads the counters other than drops.
    pub fn counters(&mut self) -> Result<BTreeMap<String, u64>, DatapathError> {
        self.maps.counters()
    }

    /// The hooks that run this set's programs. Any other hook has yet to be swapped.
    fn current_hooks(&self) -> Result<BTreeSet<Hook>, DatapathError> {
        let running = hooks::running(&self.pins, &self.pins.progs(self.stage.progs()))?.into_iter();
        let current =
            running.filter(|(hook, mode)| *mode == self.options.attach_mode.for_program(hook.program));
        Ok(current.map(|(hook, _)| hook).collect())
    }

    fn attach(&mut self, hook: Hook) -> Result<(), DatapathError> {
        self.ensure_loaded(hook.program)?;
        let first = if let Stage::All { complete: whole, untouched: true } = self.stage {
            self.maps.copy_counters(&self.pins.maps(Set::Current))?;
            self.maps.connections.set_complete(self.migration.is_none())?;
            self.copy_state()?;
            self.stage = Stage::All { complete: whole, untouched: false };
            failpoint("filled");
            true
        } else {
            false
        };
        if hook.program == Program::ToUnderlay && fails("last-swap") {
            return Err(unsupported("the last link: injected failure"));
        }
        let result = hooks::attach_pinned(
            &self.pins,
            &self.pins.progs(self.stage.progs()),
            hook,
            self.options.attach_mode,
        );
        if matches!(result, Err(DatapathError::HeldElsewhere { .. }))
            && self.stage == Stage::Committed
            && !self.loader.is_busy()
        {
            // That link may be held indefinitely. Stage a second copy of the programs, which takes over when the link
            // is released.
            let _trace = stage_next(&self.pins, Set::Current, &self.options)?;
            self.stage = Stage::Programs;
        }
        result?;
        if first {
            failpoint("swapped-one");
        }
        Ok(())
    }
}

impl Datapath for Bpf {
    fn read(&mut self) -> Result<Tables, DatapathError> {
        let (mut tables, unreadable) = self.maps.read()?;
        tables.hooks = self.current_hooks()?;
        self.unreadable = unreadable;
        Ok(tables)
    }

    fn read_small(&mut self) -> Result<Option<Tables>, DatapathError> {
        let mut unreadable = Vec::new();
        let mut tables = self.maps.read_small(&mut unreadable)?;
        tables.hooks = self.current_hooks()?;
        self.unreadable = unreadable;
        Ok(Some(tables))
    }

    fn remove_unreadable(&mut self) -> Result<Vec<(&'static str, String)>, DatapathError> {
        hooks::sweep(&self.pins)?;
        let entries = std::mem::take(&mut self.unreadable);
        self.maps.remove_unreadable(entries)
    }

    fn apply(&mut self, op: &Op) -> Result<(), DatapathError> {
        self.try_all(std::slice::from_ref(op)).1
    }

    fn apply_some(&mut self, ops: &[Op]) -> (usize, Result<(), DatapathError>) {
        match self.apply_leading(ops) {
            (done, Err(DatapathError::Full { map })) => (done, self.make_room(map, &ops[done..])),
            applied => applied,
        }
    }

    fn drops(&mut self) -> Result<Vec<DropCount>, DatapathError> {
        self.maps.drops()
    }

    fn flows(&mut self) -> Result<Flows, DatapathError> {
        self.maps.services.flows()
    }

    fn programs(&mut self) -> Result<Vec<ProgramInfo>, DatapathError> {
        let installed = hooks::installed(&self.pins)?;
        Ok(installed
            .into_iter()
            .map(|(Hook { program, ifindex }, (id, by))| ProgramInfo {
                name: program.name().into(),
                id,
                device: ifindex,
                hook: format!("{} {}", by.name(), program.direction()),
            })
            .collect())
    }

    fn send(&mut self, frames: &[(Ifindex, Vec<u8>)]) -> Result<(), DatapathError> {
        let frames = frames.iter().map(|(ifindex, frame)| (load::Destination::Device(*ifindex), &frame[..]));
        load::send(&self.pins.progs(self.stage.progs()), frames)
    }

    fn send_to_vteps(&mut self, frames: &[ToVtep]) -> Result<(), DatapathError> {
        let marked = |sent: &'_ ToVtep| {
            let mark = mark::copy_to(*self.maps.vtep_indices.get(&sent.vtep)?, sent.encrypted);
            Some(load::Destination::Recirculate(sent.port, mark))
        };
        let frames = frames.iter().filter_map(|sent| Some((marked(sent)?, &sent.frame[..])));
        load::send(&self.pins.progs(self.stage.progs()), frames)
    }

    fn is_staged(&self) -> bool {
        self.stage != Stage::Committed
    }

    fn commit(&mut self, desired: &Tables) -> Result<(), DatapathError> {
        if self.stage == Stage::Committed {
            return Ok(());
        }
        failpoint("swapped");
        if let Some(hook) = desired.hooks.difference(&self.current_hooks()?).next() {
            return Err(DatapathError::NotSwapped { program: hook.program.name(), ifindex: hook.ifindex });
        }
        self.copy_state()?;
        self.maps.connections.set_complete(true)?;
        // Detach hooks that are no longer desired. Their tables are removed with the old set.
        for hook in hooks::installed(&self.pins)?.into_keys().filter(|hook| !desired.hooks.contains(hook)) {
            hooks::detach(&self.pins, hook)?;
        }
        let maps = self.pins.maps(Set::Current);
        if let Stage::All { .. } = self.stage {
            self.pins.exchange_maps()?;
            (self.migration, self.counter_copy) = (None, CounterCopy::default());
            failpoint("renamed");
        } else {
            meta::begin(&maps)?;
        }
        self.pins.exchange_progs()?;
        meta::finish(&maps, &self.pins.progs(Set::Current), self.options.trace_sample)?;
        if let Stage::All { complete: false, .. } = self.stage {
            let aside = self.pins.set_next_aside()?;
            tracing::warn!(aside = %aside.display(), "inconsistent pins were replaced and set aside");
        } else {
            self.pins.clear_next()?;
        }
        failpoint("cleaned");
        if self.stage == Stage::Programs {
            tracing::info!("the programs were swapped, the tables are unchanged");
        } else {
            tracing::info!(abi = ABI_VERSION, "tables and programs of this version are active");
        }
        self.stage = Stage::Committed;
        // The previous programs may have judged connections by other rules.
        self.maps.connections.recheck()?;
        self.start_sweeper()
    }
}
