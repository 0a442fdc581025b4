//! Reads the datapath's counters from their pinned map.

use std::path::Path;

use anyhow::{Context as _, Result};
use aya::maps::{Map, MapData, PerCpuArray};
use overlay_common::Counter;

/// The counters of a host.
pub(crate) struct Counters(PerCpuArray<MapData, u64>);

impl Counters {
    /// Opens the counters under a pin directory.
    pub(crate) fn open(pin_dir: &Path) -> Result<Self> {
        let path = pin_dir.join("maps/COUNTERS");
        let data = MapData::from_pin(&path).with_context(|| format!("cannot open {}", path.display()))?;
        Ok(Self(
            PerCpuArray::try_from(Map::PerCpuArray(data)).context("COUNTERS has an unexpected map type")?,
        ))
    }

    /// Frames that containers sent to VTEPs.
    pub(super) fn to_underlay(&self) -> Result<u64> {
        self.sum(Counter::ToUnderlay)
    }

    /// Packets that containers sent to other nodes without outer headers.
    pub(super) fn to_direct(&self) -> Result<u64> {
        self.sum(Counter::ToDirect)
    }

    /// A counter's sum over all CPUs.
    pub(crate) fn sum(&self, counter: Counter) -> Result<u64> {
        let values = self.0.get(&(counter as u32), 0).context("cannot read COUNTERS")?;
        Ok(values.iter().sum())
    }
}
