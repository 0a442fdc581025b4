//! The two variants of a set's programs. They have the same pins and share all maps.

use std::path::Path;

use aya::programs::ProgramInfo;
use overlay_common::translation::MAX_TRANSLATIONS;
use overlay_model::{datapath::DatapathError, tables::Program};

use super::{
    Bpf,
    growth::{self, Replacement},
    loader::{Loaded, Purpose},
};

/// Which programs of the object a set runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    /// Those that most nodes need.
    Base,
    /// Those that also translate bulk TCP, and balance published ports in TC.
    Full,
}

impl Variant {
    /// The variant of the programs pinned in a directory.
    pub(super) fn of(progs: &Path) -> Self {
        let info = ProgramInfo::from_pin(progs.join(Program::FromUnderlay.name()));
        let is_full =
            |info: ProgramInfo| info.name_as_str() == Some(Self::Full.symbol(Program::FromUnderlay));
        if info.is_ok_and(is_full) { Self::Full } else { Self::Base }
    }

    /// The name of a program in the object.
    pub(super) const fn symbol(self, program: Program) -> &'static str {
        match (self, program) {
            (Self::Full, Program::FromContainer) => "full_container",
            (Self::Full, Program::FromNetkit) => "full_netkit",
            (Self::Full, Program::FromUnderlay) => "full_ingress",
            (Self::Full, Program::ToUnderlay) => "full_egress",
            _ => program.name(),
        }
    }
}

impl Bpf {
    /// Replaces the `running` programs unless they are the smallest that this node needs. `flows` is the capacity that
    /// translation needs, if it is in use.
    pub(super) fn ensure_variant(
        &mut self,
        running: Variant,
        flows: Option<u32>,
    ) -> Result<(), DatapathError> {
        let balances = self.maps.known_node.as_ref().is_some_and(|node| node.balances);
        let needed = if flows.is_some() || balances { Variant::Full } else { Variant::Base };
        let flows = flows.unwrap_or(MAX_TRANSLATIONS);
        if let Some((Purpose::Variant(new), loaded)) =
            self.loader.take(|purpose| matches!(purpose, Purpose::Variant(_)))
        {
            // Steps may have waited for the loader.
            self.loader.wake();
            return if new.variant == needed && new.capacities.flows() >= flows {
                self.finish_switch(&new, loaded)
            } else {
                growth::undo(&self.pins, self.stage)
            };
        }
        if needed == running && flows == self.maps.capacities.flows() {
            Ok(())
        } else if self.loader.is_busy() {
            Err(DatapathError::Loading)
        } else {
            self.build_set(Purpose::Variant, self.maps.capacities.clone().with_flows(flows), needed)
        }
    }

    pub(super) fn finish_switch(&mut self, new: &Replacement, loaded: Loaded) -> Result<(), DatapathError> {
        self.replace_set(new, loaded)?;
        tracing::info!(variant = ?new.variant, flows = new.capacities.flows(), "the programs were replaced");
        Ok(())
    }
}
