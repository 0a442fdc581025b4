//! Tells a dead node of a cluster file from one that is too old to reply to probes. The file has no versions.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::{Duration, Instant},
};

use overlay_model::paths::state::RESPONDERS;
use overlay_util::state_file::StateFile;

/// How long a node that has never replied may be starting.
const START_TIME: Duration = Duration::from_mins(1);

pub(super) struct Silence {
    file: StateFile,
    /// The nodes that have ever replied.
    responders: BTreeSet<String>,
    /// Since when each other node is probed.
    since: BTreeMap<String, Instant>,
}

impl Silence {
    pub(super) fn open(state_dir: &Path) -> Self {
        let file = RESPONDERS.at(state_dir);
        let responders =
            file.read(|text| serde_json::from_slice(text).ok()).ok().flatten().unwrap_or_default();
        Self { file, responders, since: BTreeMap::new() }
    }

    pub(super) fn has_replied(&self, node: &str) -> bool {
        self.responders.contains(node)
    }

    /// Takes all nodes, each with whether it has replied since the agent's start.
    pub(super) fn update<'n>(&mut self, nodes: impl Iterator<Item = (&'n str, bool)>, now: Instant) {
        let (responders, silent): (Vec<_>, Vec<_>) =
            nodes.partition(|(name, replies)| *replies || self.has_replied(name));
        let since = |name: &str| (name.to_owned(), self.since.get(name).copied().unwrap_or(now));
        self.since = silent.into_iter().map(|(name, _)| since(name)).collect();
        let responders = responders.into_iter().map(|(name, _)| name.to_owned()).collect();
        if self.responders != responders {
            self.responders = responders;
            let text = serde_json::to_vec(&self.responders).map_err(Into::into);
            if let Err(error) = text.and_then(|text| self.file.write(&text)) {
                tracing::warn!(%error, "cannot write {}", self.file.path().display());
            }
        }
    }

    /// Whether a node has never replied, and has had the time to start.
    pub(super) fn is_overdue(&self, node: &str, now: Instant) -> bool {
        self.since.get(node).is_some_and(|since| now >= *since + START_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_is_overdue_until_it_replies() {
        let (dir, start) = (tempfile::tempdir().expect("a directory"), Instant::now());
        let (mut silence, late) = (Silence::open(dir.path()), start + START_TIME);
        silence.update([("h2", false), ("h3", true)].into_iter(), start);
        silence.update([("h2", false), ("h3", false), ("h4", false)].into_iter(), late);
        assert_eq!(["h2", "h3", "h4"].map(|node| silence.is_overdue(node, late)), [true, false, false]);
        silence.update([("h2", true)].into_iter(), late);
        assert!(!silence.is_overdue("h2", late));
        assert_eq!(["h2", "h3"].map(|node| Silence::open(dir.path()).has_replied(node)), [true, false]);
    }
}
