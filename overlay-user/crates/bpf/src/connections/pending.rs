//! `CT_PENDING`: how many handshakes and queries of each port are in `CONNECTIONS`. The programs do not see them expire.

use std::{collections::BTreeMap, mem, path::Path};

use aya::maps::{Array, Map, MapData};
use overlay_common::map::{Connection, ConnectionKey, PENDING_SLOTS};
use overlay_model::datapath::DatapathError;

use crate::{errors::on_map, maps::open};

const NAME: &str = "CT_PENDING";

pub(super) struct Pending {
    map: Array<MapData, i64>,
    /// What the current pass has found, by slot.
    found: BTreeMap<u32, i64>,
}

impl Pending {
    pub(super) fn open(dir: &Path) -> Result<Self, DatapathError> {
        Ok(Self { map: open(dir, NAME, Map::Array)?, found: BTreeMap::new() })
    }

    /// Counts an assured original entry that stays.
    pub(super) fn count(&mut self, key: &ConnectionKey, entry: &Connection) {
        if entry.progress.is_pending(key.protocol) && !entry.may_subscribe(key) {
            *self.found.entry(key.ifindex % PENDING_SLOTS).or_default() += 1;
        }
    }

    /// Writes what the pass has found.
    pub(super) fn correct(&mut self) -> Result<(), DatapathError> {
        let found = mem::take(&mut self.found);
        (0..PENDING_SLOTS)
            .try_for_each(|slot| self.map.set(slot, found.get(&slot).unwrap_or(&0), 0))
            .map_err(on_map(NAME))
    }
}
