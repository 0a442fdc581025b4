//! IGMP and MLD snooping: turns membership messages into table entries, and sends queries and reports.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_bpf::{SnoopReader, SnoopedFrame};
use overlay_common::{
    MacAddr, Vni,
    map::{SNOOP_RING_BYTES, SnoopHeader},
};
use overlay_model::{
    cluster::Vteps,
    datapath::{Datapath, ToVtep},
    multicast::{Machine, Outgoing, TICK, read},
    problem::ProblemCode,
    tables::{
        Group, Ifindex, Listener, Tables,
        state::{Learned, State},
    },
};
use overlay_util::throttle::Throttle;
use tokio::{
    select,
    time::{MissedTickBehavior, interval, sleep},
};

use super::{health::Health, reconciler::Reconciler};

/// The maximum number of messages handled while holding the agent's lock once.
const MAX_BATCH: usize = 1000;
/// The pause after a batch. It limits what a flood of messages costs other work.
const THROTTLE: Throttle =
    Throttle { factor: 9, min: Duration::from_millis(10), max: Duration::from_secs(1) };
/// A ring buffer that was full yields more bytes than this before it is empty again.
const LARGE_BACKLOG: usize = SNOOP_RING_BYTES as usize / 2;

/// Work for [`Multicast`].
pub(super) enum Input {
    /// Messages that the datapath snooped.
    Messages(Vec<SnoopedFrame>),
    /// The timer for queries and timeouts.
    Tick,
}

/// Feeds snooped messages and timer ticks to `handle` forever. `handle` returns how long it worked.
pub(super) async fn run<F: Future<Output = Duration>>(
    reader: SnoopReader,
    handle: impl Fn(Input) -> F,
) -> std::io::Result<()> {
    let mut reader = reader.into_async()?;
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        select! {
            ready = reader.readable_mut() => {
                let Ok(mut ready) = ready else { continue };
                let mut batch = Vec::new();
                while batch.len() < MAX_BATCH
                    && let Some(message) = ready.get_inner_mut().try_recv()
                {
                    batch.push(message);
                }
                if batch.len() < MAX_BATCH {
                    ready.clear_ready();
                }
                let took = handle(Input::Messages(batch)).await;
                sleep(THROTTLE.pause(took)).await;
            }
            _ = tick.tick() => {
                handle(Input::Tick).await;
            }
        }
    }
}

/// Tracks the members of multicast groups.
pub(super) struct Multicast {
    machine: Machine,
    /// The bytes received since the ring buffer was last empty.
    backlog: usize,
}

impl Multicast {
    /// The node's own messages use a MAC address derived from its VTEP.
    pub(super) fn new(vteps: Vteps) -> Self {
        let mac = MacAddr::from_ipv6(match vteps.first() {
            IpAddr::V4(vtep) => vtep.to_ipv6_mapped(),
            IpAddr::V6(vtep) => vtep,
        });
        Self { machine: Machine::new(mac), backlog: 0 }
    }

    /// Adopts the installed listeners. Must run before the first sync, which would remove them.
    pub(super) fn restore(
        &mut self,
        state: &mut State,
        installed: impl Iterator<Item = (Vni, Group, Listener)>,
    ) {
        self.machine.set_members(&state.multicast_members());
        self.machine.restore(installed.filter_map(|(vni, group, listener)| match group {
            Group::Multicast(group) => Some((vni, group, listener)),
            Group::All | Group::UnknownNeigh => None,
        }));
        self.update_state(state);
    }

    /// Handles one input, and returns how long that took.
    pub(super) fn handle(
        &mut self,
        input: &Input,
        state: &mut State,
        reconciler: &mut Reconciler<impl Datapath + ?Sized>,
        health: &mut Health,
    ) -> Duration {
        let now = Instant::now();
        // A container may join a group as soon as it has its port.
        let mut changed = self.machine.set_members(&state.multicast_members());
        match input {
            Input::Messages(messages) => {
                self.track_backlog(messages);
                changed |= self.receive(now, messages, state);
            }
            Input::Tick => changed |= self.machine.tick(now),
        }
        if changed {
            let before = state.listeners().unwrap_or_default();
            self.update_state(state);
            let after = state.listeners().unwrap_or_default();
            let _retried_by_audit = reconciler.sync_part(&before, &after);
        }
        let outgoing = self.machine.outgoing();
        if !outgoing.is_empty() {
            send(outgoing, reconciler);
        }
        if matches!(input, Input::Tick) {
            let message = |(vni, listener)| {
                format!("{listener} joined more multicast groups of VNI {vni} than the limit")
            };
            health.set(ProblemCode::MulticastGroups, self.machine.over_limit().next().map(message));
        }
        now.elapsed()
    }

    /// Queries the members again if the ring buffer may have overflowed.
    fn track_backlog(&mut self, batch: &[SnoopedFrame]) {
        let bytes = batch.iter().map(|message| size_of::<SnoopHeader>() + message.frame.len());
        self.backlog += bytes.sum::<usize>();
        if self.backlog > LARGE_BACKLOG {
            self.machine.query_again();
        }
        if self.backlog > LARGE_BACKLOG || batch.len() < MAX_BATCH {
            self.backlog = 0;
        }
    }

    /// Returns whether the messages changed any membership.
    fn receive(&mut self, now: Instant, messages: &[SnoopedFrame], state: &State) -> bool {
        let mut changed = false;
        for SnoopedFrame { vni, from, frame } in messages {
            let from = match *from {
                Listener::Vtep(vtep) => state.canonical_vtep(vtep).map(Listener::Vtep),
                port @ Listener::Port(_) => Some(port),
            };
            if let (Some(from), Some(message)) = (from, read(frame)) {
                changed |= self.machine.receive(now, *vni, from, &message);
            }
        }
        changed
    }

    fn update_state(&self, state: &mut State) {
        let mut learned = Learned::new();
        for (vni, group, listener) in self.machine.listeners() {
            learned.entry(vni).or_default().insert((group, listener));
        }
        state.set_learned(learned);
    }
}

/// Sends queries and reports. A VTEP that is not in the tables yet is skipped, and gets a later repetition.
fn send(outgoing: Vec<Outgoing>, reconciler: &mut Reconciler<impl Datapath + ?Sized>) {
    let (mut local, mut remote) = (Vec::new(), Vec::new());
    for sent in outgoing {
        match sent.to {
            Listener::Port(port) => local.push((port, sent.frame)),
            Listener::Vtep(_) => remote.extend(to_vtep(reconciler.installed(), sent)),
        }
    }
    let datapath = &mut reconciler.datapath;
    if let Err(error) = datapath.send(&local).and(datapath.send_to_vteps(&remote)) {
        tracing::debug!(%error, "cannot send every multicast query and report");
    }
}

/// Addresses a frame to a VTEP. It is injected through any local port of its network.
fn to_vtep(installed: &Tables, sent: Outgoing) -> Option<ToVtep> {
    let Listener::Vtep(vtep) = sent.to else { return None };
    let encrypted = *installed.listeners.get(&(sent.vni, Group::All, sent.to))?;
    let first = installed.listeners.range((sent.vni, Group::All, Listener::Port(Ifindex(0)))..).next();
    let ((vni, Group::All, Listener::Port(port)), _) = first? else { return None };
    (*vni == sent.vni).then_some(ToVtep { port: *port, vtep, encrypted, frame: sent.frame })
}

#[cfg(test)]
mod tests {
    use overlay_common::Vni;
    use overlay_model::{
        datapath::fake::Fake,
        tables::event::{Event, PortPeer},
    };

    use super::*;
    use crate::agent::fixture;

    #[test]
    fn an_installed_listener_survives_a_restart_and_is_removed_with_its_port() {
        let (id, mut state) = (fixture::endpoint(), fixture::state());
        state.apply(Event::PortUp { id: id.clone(), ifindex: Ifindex(7), peer: PortPeer::Veth });
        let entry = (
            Vni::new(1).expect("a VNI"),
            Group::Multicast([239, 1, 1, 1].into()),
            Listener::Port(Ifindex(7)),
        );
        let installed = Tables { listeners: [(entry, false)].into(), ..Tables::default() };
        let mut multicast = Multicast::new(state.underlay().expect("known").vteps);
        multicast.restore(&mut state, installed.listeners.keys().copied());
        assert!(state.tables().expect("known").listeners.contains_key(&entry));
        state.apply(Event::PortDown { id });
        let mut reconciler = Reconciler::new(Box::new(Fake::new())).expect("reads");
        multicast.handle(&Input::Tick, &mut state, &mut reconciler, &mut fixture::health());
        assert_eq!(multicast.machine.listeners().count(), 0);
    }
}
