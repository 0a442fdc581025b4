//! What the source says is taken in: at the cost of what has changed, where that is only some endpoints.

use super::core::Agent;
use crate::{
    cluster::EndpointId,
    kernel::datapath::{Datapath as _, DatapathError},
    kubernetes::Kubernetes,
    tables::{Tables, event::Event, state::State},
};

/// The programs at the device of an endpoint whose port is out of the kernel.
#[must_use = "they stay attached"]
pub(super) struct Closed(Tables);

impl Agent {
    /// Takes in what the source says; where that is nothing, what the engine has.
    pub(super) async fn take_said(&mut self, said: Option<Event>) {
        match said {
            Some(event) => self.take_event(event).await,
            None => self.follow().await,
        }
    }

    /// Takes in what has changed in the engine since it was last asked. Only here, and so in the order of the changes.
    pub(super) async fn follow(&mut self) {
        for event in self.news().await {
            self.take_event(event).await;
        }
    }

    /// What has changed in the engine.
    pub(super) async fn news(&mut self) -> Vec<Event> {
        match &self.gossip {
            Some(gossip) => gossip.news(&mut self.serial).await,
            None => self.kubernetes.as_ref().map(Kubernetes::news).unwrap_or_default(),
        }
    }

    async fn take_event(&mut self, event: Event) {
        self.note(&event);
        self.remember(&event);
        let moved = self.moved(&event);
        let concerns_host = self.kubernetes.is_some() && !matches!(event, Event::Endpoints(_));
        self.take_change(event).await;
        if concerns_host {
            self.hold_routes().await;
            self.follow_filter().await;
        }
        self.announce(&moved);
    }

    async fn take_change(&mut self, event: Event) {
        if let Event::Endpoints(changes) = &event {
            let concerns_us = changes.keys().any(|id| self.state.bound(id).is_some());
            // The error is kept, shown by `status`, and tried again at the next audit.
            let _shown = self.apply(event);
            if concerns_us {
                self.remove_orphans().await;
            }
            return;
        }
        if matches!(event, Event::Services(_)) {
            // As above.
            let _shown = self.apply(event);
            return;
        }
        let is_first = self.state.cluster().is_none() && matches!(event, Event::Cluster(_));
        self.state.apply(event);
        if is_first {
            // The agent started without a cluster, and could not tell whose the devices are.
            match self.restore().await {
                Ok(()) => self.give_up_unbound().await,
                Err(error) => tracing::warn!(%error, "cannot list the network devices"),
            }
        }
        self.remove_orphans().await;
        self.read_underlay().await;
        self.sync().await;
        // A node may be dead and back before the next audit.
        self.note_nodes().await;
    }

    /// Takes the port of an endpoint out of the kernel, all but the programs at its device, which so drop what comes
    /// until the device is gone: each that is detached from one that is there has the kernel wait for a grace period of
    /// RCU under its lock of devices (`tcx_entry_sync`, 10 ms).
    pub(super) fn close(&mut self, id: &EndpointId) -> Closed {
        let event = Event::PortDown { id: id.clone() };
        let touched = self.state.touched(&event).filter(|_| !self.reconciler.datapath.is_staged());
        let part =
            |state: &State| touched.as_ref().and_then(|touched| state.part(touched)).unwrap_or_default();
        let before = part(&self.state);
        self.state.apply(event);
        let hooks = self.reconciler.installed().where_in(&[&before]).hooks;
        // An endpoint that another node has now stays in the tables.
        let after = Tables { hooks: hooks.clone(), ..part(&self.state) };
        // The error is kept, shown by `status`, and tried again at the next audit.
        let _shown = self.reconciler.sync_part(&before, &after);
        Closed(Tables { hooks, ..Tables::default() })
    }

    /// Detaches the programs of a device that has been closed.
    pub(super) fn detach(&mut self, Closed(closed): Closed) {
        // As above.
        let _shown = self.reconciler.sync_part(&closed, &Tables::default());
    }

    /// Applies an event, and brings the kernel to what follows from it.
    pub(super) fn apply(&mut self, event: Event) -> Result<(), DatapathError> {
        // What is made ready beside what is in force is made whole.
        let touched = self.state.touched(&event).filter(|_| !self.reconciler.datapath.is_staged());
        let before = touched.as_ref().and_then(|touched| self.state.part(touched));
        self.state.apply(event);
        let after = touched.as_ref().and_then(|touched| self.state.part(touched));
        match (before, after) {
            (Some(before), Some(after)) => self.reconciler.sync_part(&before, &after),
            _ => self.state.tables().map_or(Ok(()), |desired| self.reconciler.sync(&desired)),
        }
    }
}
