//! Applies the steps of a plan, with the grace periods that they need.

use std::time::Instant;

use overlay_common::map::RouteKey;
use overlay_model::{datapath::DatapathError, tables::plan::Op};

use super::{Bpf, errors::failed, grace, hooks, maps::Maps};

/// The VNI that stands for any network. No network has it.
const ANY_NETWORK: u32 = 0;

impl Bpf {
    /// Applies one or more leading steps. Returns how many were applied, and the error if the next one failed.
    pub(super) fn apply_leading(&mut self, ops: &[Op]) -> (usize, Result<(), DatapathError>) {
        let in_batches = !self.refusals.is_recent();
        let result = match ops {
            [] => return (0, Ok(())),
            [first @ Op::SetFdb(..), Op::SetFdb(..), ..] if in_batches => {
                return self.write_batch(first, |maps| maps.set_fdb(ops));
            }
            [first @ Op::SetNeigh(..), Op::SetNeigh(..), ..] if in_batches => {
                return self.write_batch(first, |maps| maps.set_neigh(ops));
            }
            [Op::Attach(hook), ..] => self.attach(*hook),
            [Op::Detach(hook), ..] => hooks::detach(&self.pins, *hook),
            [op, ..] => self.write(op),
        };
        (usize::from(result.is_ok()), result)
    }

    /// Applies one step that changes a map entry.
    fn write(&mut self, op: &Op) -> Result<(), DatapathError> {
        // The networks of the element that the step inserts, and of the one that it frees.
        let (inserted, freed) = match op {
            Op::SetPort(ifindex, port) => (Some(port.vni.get()), self.port_vni(ifindex.0)),
            Op::DelPort(ifindex) => (None, self.port_vni(ifindex.0)),
            // The routes of several networks have this key.
            Op::SetRoute(vni, ..) if vni.get() == RouteKey::UNDERLAY => (Some(ANY_NETWORK), None),
            Op::AddMember(vni, _)
            | Op::SetNeigh(vni, ..)
            | Op::SetFdb(vni, ..)
            | Op::SetRoute(vni, ..)
            | Op::SetNet(vni, _)
            | Op::SetListener(vni, ..) => (Some(vni.get()), None),
            Op::DelMember(vni, _)
            | Op::DelNeigh(vni, _)
            | Op::DelFdb(vni, _)
            | Op::DelRoute(vni, _)
            | Op::DelNet(vni)
            | Op::DelListener(vni, ..) => (None, Some(vni.get())),
            // These are in arrays, or the programs validate what they read.
            Op::SetNode(_)
            | Op::SetVtep(..)
            | Op::DelVtep(_)
            | Op::SetVip(..)
            | Op::DelVip(..)
            | Op::SetPublished(..)
            | Op::DelPublished(_)
            | Op::SetPeer(..)
            | Op::DelPeer(..)
            | Op::SetRules(..)
            | Op::DelRules(_)
            | Op::Attach(_)
            | Op::Detach(_) => (None, None),
        };
        inserted.map_or(Ok(()), |vni| self.before_insert(op, vni))?;
        let needs_sweep = matches!(op, Op::DelPort(port) if self.maps.connections.is_tracked(*port)?)
            // Connections to local backends may need return paths now.
            || matches!(op, Op::SetPort(_, port) if port.host_end.is_some() && !port.egress);
        self.maps.apply(op)?;
        if let Some(vni) = freed {
            self.freed.record(op.table(), vni, Instant::now());
        }
        if let Some(sweeper) = self.sweeper.as_ref().filter(|_| needs_sweep) {
            sweeper.wake();
        }
        Ok(())
    }

    /// Applies a run of insertions into the table of `first`, which may be of several networks.
    fn write_batch(
        &mut self,
        first: &Op,
        write: impl FnOnce(&mut Maps) -> (usize, Result<(), DatapathError>),
    ) -> (usize, Result<(), DatapathError>) {
        match self.before_insert(first, ANY_NETWORK) {
            Ok(()) => write(&mut self.maps),
            Err(error) => (0, Err(error)),
        }
    }

    fn port_vni(&self, ifindex: u32) -> Option<u32> {
        self.maps.ports.get(&ifindex, 0).ok().map(|port| port.vni())
    }

    fn before_insert(&mut self, op: &Op, vni: u32) -> Result<(), DatapathError> {
        if self.freed.needs_grace(op.table(), vni, Instant::now()) {
            grace::wait_for_programs().map_err(failed("wait for running programs"))?;
        }
        Ok(())
    }
}
