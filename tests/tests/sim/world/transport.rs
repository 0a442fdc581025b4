//! Message delivery between hosts.

use overlay_user::gossip::membership::record::Key;

use super::{World, percent};
use crate::net::{Event, Id, Message};

/// Maximum number of entries per message, usually fewer than a node publishes.
const MAX_ENTRIES: u64 = 24;

/// A message in flight.
pub(super) struct Envelope {
    from: Id,
    to: Id,
    message: Message,
}

impl World {
    pub(super) fn gossip(&mut self, id: Id) {
        let count = self.hosts.len() as u64;
        let Some(agent) = &self.hosts[id].agent else { return };
        let has = agent.replica.digest();
        let to = self.random.below(count) as Id;
        if to != id {
            self.send(id, to, Message::Digest { digest: has, is_reply: false });
        }
    }

    /// Whether all agents have received the same entries.
    pub(crate) fn is_replicated(&self) -> bool {
        let mut pairs = self.agents().zip(self.agents().skip(1));
        pairs.all(|((_, one), (_, next))| one.replica.versions().eq(next.replica.versions()))
    }

    fn send(&mut self, from: Id, to: Id, message: Message) {
        let copies = if percent(&mut self.random, self.link.duplicated) { 2 } else { 1 };
        for _ in 0..copies {
            if !percent(&mut self.random, self.link.loss) {
                let at = self.now + 1 + self.random.below(self.link.delay);
                self.in_flight.entry(at).or_default().push(Envelope { from, to, message: message.clone() });
            }
        }
    }

    pub(super) fn deliver(&mut self) {
        // A message is lost if the link is down when it arrives.
        let later = self.in_flight.split_off(&(self.now + 1));
        for envelope in std::mem::replace(&mut self.in_flight, later).into_values().flatten() {
            if self.can_reach(envelope.from, envelope.to) {
                self.receive(envelope);
            }
        }
    }

    fn receive(&mut self, envelope: Envelope) {
        let Envelope { from, to, message } = envelope;
        let Some(agent) = self.hosts[to].agent.as_mut() else { return };
        match message {
            Message::Digest { digest: has, is_reply: is_response } => {
                let budget = 1 + self.random.below(MAX_ENTRIES) as usize;
                let deltas = agent.replica.deltas_for(&has, budget);
                let own = agent.replica.digest();
                if !deltas.is_empty() {
                    self.send(to, from, Message::Delta(deltas.into()));
                }
                if !is_response {
                    self.send(to, from, Message::Digest { digest: own, is_reply: true });
                }
            }
            Message::Delta(deltas) => {
                for event in agent.replica.apply(to, self.now, &deltas) {
                    match event {
                        Event::Heartbeat { of, is_live: true, .. } => {
                            agent.machine.record_heartbeat(&self.names[of]);
                        }
                        Event::Heartbeat { of, has_increased: has_grown, is_live: false } => {
                            let (name, start) = (&self.names[of], agent.replica.start_of(of));
                            let mut is_stale =
                                agent.machine.known_generation(name).is_some_and(|known| known > start);
                            if is_stale && has_grown && agent.machine.lower_generation(name, start) {
                                for (key, value) in agent.replica.entries(of) {
                                    agent.machine.learn(name, start, key, value.as_deref());
                                }
                                is_stale = false;
                            }
                            // A heartbeat from an earlier generation does not count as liveness.
                            if !is_stale {
                                agent.machine.record_heartbeat(name);
                                agent.replica.mark_live(of);
                            }
                        }
                        Event::Entry { of, start, key, value } => {
                            agent.machine.learn(&self.names[of], start, &key, value.as_deref());
                        }
                        Event::LaterGeneration(start) => {
                            // The entry's content does not matter, only its generation.
                            let key = Key::Node.to_string();
                            agent.machine.learn(&self.names[to], start, &key, None);
                        }
                    }
                }
            }
        }
    }
}
