//! A model of the gossip engine: each node's replica of every node's state, and the messages between replicas.
//!
//! It has the properties of Scuttlebutt: each node's state has one writer, its entries are versioned, and a replica has
//! all entries up to some version. Messages can be lost, duplicated, delayed and reordered.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// A node's number.
pub(crate) type Id = usize;

/// A key and its value, which is `None` for a deletion.
pub(crate) type Entry = (Arc<str>, Option<Arc<str>>);

/// One node's state in a replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeState {
    digest: NodeDigest,
    /// The entries by version.
    entries: BTreeMap<u32, Entry>,
    /// The version of each key.
    versions: HashMap<Arc<str>, u32>,
    /// When a heartbeat increase was last reported.
    reported_at: u64,
    /// Whether heartbeats count as liveness, because the state machine knows no later generation.
    is_live: bool,
}

/// How much of a node's state a replica has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeDigest {
    /// The generation, or 0 if the replica has nothing.
    start: u64,
    heartbeat: u32,
    max_version: u32,
}

/// The part of a node's state that another replica lacks.
#[derive(Clone, Debug)]
pub(crate) struct Delta {
    of: Id,
    digest: NodeDigest,
    entries: Box<[(u32, Entry)]>,
    /// The version that the receiver must already have to apply these entries.
    after: u32,
}

/// A message.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// The sender's digest of each node, and whether this is a reply to a digest.
    Digest { digest: Arc<[NodeDigest]>, is_reply: bool },
    /// The entries that the receiver lacks.
    Delta(Arc<Vec<Delta>>),
}

/// An event for the state machine.
pub(crate) enum Event {
    /// A heartbeat, whether it has increased since the first one received, and whether it is known to count as
    /// liveness.
    Heartbeat {
        of: Id,
        has_increased: bool,
        is_live: bool,
    },
    Entry {
        of: Id,
        start: u64,
        key: Arc<str>,
        value: Option<Arc<str>>,
    },
    /// A peer knows a later generation of this node.
    LaterGeneration(u64),
}

/// A node's replica.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    states: Vec<NodeState>,
}

impl NodeState {
    fn new(start: u64) -> Self {
        Self { digest: NodeDigest { start, ..NodeDigest::default() }, ..Self::default() }
    }

    /// Stores an entry if it is newer than the current one, and returns whether it was.
    fn put(&mut self, version: u32, entry: Entry) -> bool {
        let known = self.versions.get(&entry.0).copied().unwrap_or_default();
        if version <= known {
            return false;
        }
        self.entries.remove(&known);
        self.versions.insert(Arc::clone(&entry.0), version);
        self.entries.insert(version, entry);
        true
    }
}

impl Replica {
    /// Creates the replica of node `me` in a cluster of `count` nodes.
    pub(crate) fn start(me: Id, count: usize, start: u64) -> Self {
        let mut states = vec![NodeState::default(); count];
        states[me] = NodeState::new(start);
        Self { states }
    }

    /// Resets the node's own state for a new generation.
    pub(crate) fn restart(&mut self, me: Id, start: u64) {
        self.states[me] = NodeState::new(start);
    }

    /// Publishes an entry in the node's own state.
    pub(crate) fn publish(&mut self, me: Id, key: &str, value: Option<String>) {
        let state = &mut self.states[me];
        state.digest.max_version += 1;
        state.put(state.digest.max_version, (key.into(), value.map(Into::into)));
    }

    /// A node's generation, or 0 if it is unknown.
    pub(crate) fn start_of(&self, id: Id) -> u64 {
        self.states[id].digest.start
    }

    /// Marks a node's heartbeats as counting for liveness until it restarts.
    pub(crate) fn mark_live(&mut self, id: Id) {
        self.states[id].is_live = true;
    }

    /// A node's entries, in version order.
    pub(crate) fn entries(&self, id: Id) -> impl Iterator<Item = &Entry> {
        self.states[id].entries.values()
    }

    /// Increments the node's own heartbeat.
    pub(crate) fn heartbeat(&mut self, me: Id) {
        self.states[me].digest.heartbeat += 1;
    }

    pub(crate) fn digest(&self) -> Arc<[NodeDigest]> {
        self.states.iter().map(|state| state.digest).collect()
    }

    /// The generation and the version of each node's state.
    pub(crate) fn versions(&self) -> impl Iterator<Item = (u64, u32)> {
        self.states.iter().map(|state| (state.digest.start, state.digest.max_version))
    }

    /// The deltas that the sender of a digest lacks, limited to `budget` entries.
    pub(crate) fn deltas_for(&self, digest: &[NodeDigest], mut budget: usize) -> Vec<Delta> {
        let mut deltas = Vec::with_capacity(self.states.len());
        for (id, (state, remote)) in self.states.iter().zip(digest).enumerate() {
            let local = state.digest;
            if local.start == 0 || remote.start > local.start {
                continue;
            }
            let is_same = remote.start == local.start;
            if is_same && remote.max_version >= local.max_version && remote.heartbeat >= local.heartbeat {
                continue;
            }
            let after = if is_same { remote.max_version } else { 0 };
            if after >= local.max_version {
                deltas.push(Delta { of: id, digest: local, entries: Box::default(), after });
                continue;
            }
            let mut later =
                state.entries.range(after + 1..).map(|(version, entry)| (*version, entry.clone()));
            let entries: Box<[(u32, Entry)]> = later.by_ref().take(budget).collect();
            budget -= entries.len();
            let max_version = match entries.last() {
                _ if later.next().is_none() => local.max_version,
                Some((version, _)) => *version,
                None => after,
            };
            deltas.push(Delta { of: id, digest: NodeDigest { max_version, ..local }, entries, after });
        }
        deltas
    }

    /// Applies deltas and returns the resulting events in order. A node's heartbeat is reported once per timestamp.
    pub(crate) fn apply(&mut self, me: Id, now: u64, deltas: &[Delta]) -> Vec<Event> {
        let mut events = Vec::with_capacity(deltas.len());
        for Delta { of, digest: has, entries, after } in deltas {
            let (of, state) = (*of, &mut self.states[*of]);
            if of == me {
                if has.start > state.digest.start {
                    events.push(Event::LaterGeneration(has.start));
                }
                continue;
            }
            if has.start < state.digest.start {
                continue;
            }
            if has.start > state.digest.start {
                *state = NodeState::new(has.start);
            }
            if has.heartbeat > state.digest.heartbeat {
                let has_increased = state.digest.heartbeat > 0;
                if state.reported_at != now {
                    events.push(Event::Heartbeat { of, has_increased, is_live: state.is_live });
                    state.reported_at = if has_increased { now } else { 0 };
                }
                state.digest.heartbeat = has.heartbeat;
            }
            if *after > state.digest.max_version {
                continue;
            }
            for (version, entry) in entries {
                if state.put(*version, entry.clone()) {
                    let (key, value) = entry.clone();
                    events.push(Event::Entry { of, start: has.start, key, value });
                }
            }
            state.digest.max_version = state.digest.max_version.max(has.max_version);
        }
        events
    }
}
