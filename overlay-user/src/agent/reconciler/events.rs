//! Applies an event to the state, and updates only the table entries that it touches.

use overlay_model::{
    cluster::EndpointId,
    datapath::{Datapath, DatapathError},
    tables::{
        Program, Tables,
        event::Event,
        plan,
        state::{State, Touched},
    },
};

use super::Reconciler;

/// The programs that are still attached to the device of a closed port.
#[must_use = "the programs stay attached"]
pub(in crate::agent) struct ClosedPort(Tables);

impl<D: Datapath + ?Sized> Reconciler<D> {
    /// Applies an event to the state and the datapath.
    pub(in crate::agent) fn apply(&mut self, state: &mut State, event: Event) -> Result<(), DatapathError> {
        let touched = self.touched(state, &event);
        let before = touched.as_ref().and_then(|touched| state.partial_tables(touched));
        state.apply(event);
        let after = touched.as_ref().and_then(|touched| state.partial_tables(touched));
        match (before, after) {
            (Some(before), Some(after)) => self.sync_part(&before, &after),
            _ => state.tables().map_or(Ok(()), |desired| self.sync(&desired)),
        }
    }

    /// Whether an entry or a program that a local endpoint needs is still waiting for a load.
    pub(in crate::agent) fn is_waiting_for(&self, id: &EndpointId, state: &State) -> bool {
        if !self.is_waiting {
            return false;
        }
        let own = state
            .touched(&Event::PortDown { id: id.clone() })
            .and_then(|touched| state.partial_tables(&touched));
        let (Some(own), Ok(network)) = (own, state.network(id.network())) else { return true };
        let lacks = |program| !self.installed.hooks.iter().any(|hook| hook.program == program);
        network.dns && lacks(Program::FromDns)
            || network.encrypted && lacks(Program::FromWireguard)
            || !plan::diff(&own, &self.installed.restricted_to(&[&own])).is_empty()
    }

    /// What must be written for an event; `None` for all tables, as when they are staged.
    fn touched(&self, state: &State, event: &Event) -> Option<Touched> {
        let touched = state.touched(event).filter(|_| !self.datapath.is_staged())?;
        Some(if self.is_current() { touched } else { touched.with_whole_sets() })
    }

    /// Removes an endpoint's port from the maps but leaves its programs attached, so they drop all traffic until the
    /// device is deleted. Detaching from a live device would make the kernel wait for an RCU grace period under the
    /// RTNL lock (`tcx_entry_sync`, 10 ms).
    pub(in crate::agent) fn close_port(&mut self, state: &mut State, id: &EndpointId) -> ClosedPort {
        let event = Event::PortDown { id: id.clone() };
        let touched = self.touched(state, &event);
        let part = |state: &State| {
            touched.as_ref().and_then(|touched| state.partial_tables(touched)).unwrap_or_default()
        };
        let before = part(state);
        state.apply(event);
        let hooks = self.installed.restricted_to(&[&before]).hooks;
        // An endpoint that moved to another node stays in the tables.
        let after = Tables { hooks: hooks.clone(), ..part(state) };
        let _retried_by_audit = self.sync_part(&before, &after);
        ClosedPort(Tables { hooks, ..Tables::default() })
    }

    /// Detaches the programs of a closed port.
    pub(in crate::agent) fn detach(&mut self, ClosedPort(hooks): ClosedPort) {
        let _retried_by_audit = self.sync_part(&hooks, &Tables::default());
    }
}
