//! The `META` map, which identifies the pinned maps and programs, and the check whether they can be adopted.

use std::{fs, path::Path};

use aya::{
    maps::{Array, MapData},
    programs::ProgramInfo,
};
use overlay_common::{
    hash::fnv1a,
    meta::{META_MAPS, META_PROGRAMS, Meta},
};
use overlay_model::{datapath::DatapathError, tables::Program};
use overlay_util::files::ignore_missing;

use super::{
    abi::ABI_VERSION,
    errors::{failed, on_map, refused_by_kernel},
    layouts::{AUXILIARY, Fit, LAYOUTS, Layout},
    load::{OBJECT, ON_DEMAND},
};

/// The pin name of the `META` map.
const NAME: &str = "META";
/// The programs whose IDs `META` records, in order. It has no space for the others, which come from the same object.
const RECORDED: [Program; META_PROGRAMS] = [
    Program::FromContainer,
    Program::Unguarded,
    Program::FromAnchor,
    Program::FromUnderlay,
    Program::FromL3,
    Program::ToUnderlay,
    Program::ToL3,
    Program::XdpUnderlay,
];

/// How the pinned set compares with this version's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// Nothing.
    Nothing,
    /// Maps and programs identical to this version's.
    Same,
    /// Maps of this version, with programs of another object.
    OtherPrograms,
    /// Maps of another version, or an inconsistent set.
    OtherMaps {
        /// Whether they are a complete set of an older version rather than leftovers.
        complete: bool,
    },
}

/// Inspects the pins. Newer or larger maps are an error unless `downgrade` is set.
pub(super) fn find(
    maps: &Path,
    progs: &Path,
    trace_sample: u32,
    downgrade: bool,
) -> Result<Found, DatapathError> {
    let fits: Vec<Fit> = LAYOUTS.iter().map(|layout| layout.fit(maps)).collect();
    let meta = read(maps);
    if !downgrade {
        reject_newer(meta.as_ref(), &fits)?;
    }
    if meta.is_none() && fits.iter().all(|fit| *fit == Fit::Absent) {
        return Ok(Found::Nothing);
    }
    // The first version had the same maps but no `META`.
    let complete = match &meta {
        Some(meta) => {
            let present = |(layout, fit): (&Layout, &Fit)| !layout.is_in(meta.abi) || *fit != Fit::Absent;
            meta.abi != ABI_VERSION && LAYOUTS.iter().zip(&fits).all(present)
        }
        None => fits.iter().all(|fit| matches!(fit, Fit::Same(_))),
    };
    let ours = |meta: &Meta| meta.abi == ABI_VERSION && meta.maps == map_ids(&fits);
    let Some(meta) = meta.filter(ours) else { return Ok(Found::OtherMaps { complete }) };
    let mut auxiliary = AUXILIARY.iter().map(|layout| layout.fit(maps));
    if auxiliary.clone().any(|fit| matches!(fit, Fit::Larger(_) | Fit::Other)) {
        return Ok(Found::OtherMaps { complete: false });
    }
    // Loading the programs creates the map.
    if auxiliary.any(|fit| fit == Fit::Absent) {
        return Ok(Found::OtherPrograms);
    }
    // The trace of programs loaded by another process cannot be read.
    let same = trace_sample == 0 && meta.trace_sample == 0 && meta.object == object_hash();
    Ok(if same && program_ids(progs) == Some(meta.programs) { Found::Same } else { Found::OtherPrograms })
}

fn reject_newer(meta: Option<&Meta>, fits: &[Fit]) -> Result<(), DatapathError> {
    if let Some(meta) = meta.filter(|meta| meta.abi > ABI_VERSION) {
        return Err(DatapathError::Newer { found: meta.abi, known: ABI_VERSION });
    }
    // Older maps need no size check: their entries are copied to new maps before any swap, which fails if they do not
    // fit.
    if meta.is_some_and(|meta| meta.abi < ABI_VERSION) {
        return Ok(());
    }
    for (layout, fit) in LAYOUTS.iter().zip(fits) {
        if let Fit::Larger(found) = *fit {
            return Err(DatapathError::Shrunk { map: layout.0, found, known: *layout.capacities().end() });
        }
    }
    Ok(())
}

/// Invalidates the recorded object hash before the programs are replaced, in case the swap is interrupted.
pub(super) fn begin(maps: &Path) -> Result<(), DatapathError> {
    write(maps, &Meta { object: 0, ..read(maps).unwrap_or(Meta::EMPTY) })
}

/// Records a program that `load` adds to the active set. If `overlay upgrade` has meanwhile swapped in the programs of
/// another object, the set is now mixed, and the next start replaces it.
pub(super) fn extend(
    maps: &Path,
    progs: &Path,
    load: impl FnOnce() -> Result<(), DatapathError>,
) -> Result<(), DatapathError> {
    let Some(meta) = read(maps).filter(|meta| meta.object == object_hash()) else {
        return begin(maps).and_then(|()| load());
    };
    load()?;
    write(maps, &Meta { programs: program_ids(progs).unwrap_or_default(), ..meta })
}

/// Records the pinned set as this version's.
pub(super) fn finish(maps: &Path, progs: &Path, trace_sample: u32) -> Result<(), DatapathError> {
    let fits: Vec<Fit> = LAYOUTS.iter().map(|layout| layout.fit(maps)).collect();
    let programs = program_ids(progs).unwrap_or_default();
    let meta = Meta { abi: ABI_VERSION, trace_sample, object: object_hash(), programs, maps: map_ids(&fits) };
    write(maps, &meta)
}

/// The IDs of the pinned programs, in the order of `RECORDED`; `None` if one that every set has is missing.
fn program_ids(progs: &Path) -> Option<[u32; META_PROGRAMS]> {
    let mut ids = [0; META_PROGRAMS];
    for (slot, program) in ids.iter_mut().zip(RECORDED) {
        *slot = id(progs, program).or(ON_DEMAND.contains(&program).then_some(0))?;
    }
    Some(ids)
}

/// The ID of a pinned program.
pub(super) fn id(progs: &Path, program: Program) -> Option<u32> {
    Some(ProgramInfo::from_pin(progs.join(program.name())).ok()?.id())
}

/// The IDs of the pinned maps. There are more maps than slots, so the last slot holds a hash of the remaining IDs.
fn map_ids(fits: &[Fit]) -> [u32; META_MAPS] {
    let id = |fit: &Fit| if let Fit::Same(id) = *fit { id } else { 0 };
    let (recorded, rest) = fits.split_at(META_MAPS - 1);
    let mut ids = [0; META_MAPS];
    for (slot, fit) in ids.iter_mut().zip(recorded) {
        *slot = id(fit);
    }
    ids[META_MAPS - 1] = fnv1a(rest.iter().flat_map(|fit| id(fit).to_ne_bytes())) as u32;
    ids
}

/// The hash that identifies this agent's BPF object.
fn object_hash() -> u64 {
    fnv1a(OBJECT.iter().copied())
}

/// Reads `META`; `None` if the pin is missing or is not such a map.
fn read(maps: &Path) -> Option<Meta> {
    let map = MapData::from_pin(maps.join(NAME)).ok()?;
    Array::<_, Meta>::try_from(aya::maps::Map::Array(map)).ok()?.get(&0, 0).ok()
}

fn write(maps: &Path, meta: &Meta) -> Result<(), DatapathError> {
    let pin = maps.join(NAME);
    if read(maps).is_none() {
        ignore_missing(fs::remove_file(&pin)).map_err(failed("use the pin directory"))?;
        let created = Array::<_, Meta>::create(1, 0).map_err(on_map(NAME))?;
        created.pin(&pin).map_err(|error| refused_by_kernel(&error))?;
    }
    let map = MapData::from_pin(&pin).map_err(on_map(NAME))?;
    let mut map = Array::<_, Meta>::try_from(aya::maps::Map::Array(map)).map_err(on_map(NAME))?;
    map.set(0, meta, 0).map_err(on_map(NAME))
}
