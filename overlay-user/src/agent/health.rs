//! The node's health: current problems, notes from plugins, the event history and liveness.

mod connections;
mod counter;
mod heartbeat;
mod history;
mod managers;
mod notify;

use std::{path::Path, time::Instant};

use overlay_api::types::{self, Change, ChangeKind, NodeInfo, NodeState};
use overlay_model::{
    cluster::Cluster,
    datapath::connections::ConnectionUsage,
    problem::{Problem, ProblemCode, Severity},
    tables::event::Event,
};
use overlay_util::tasks::Tasks;

use self::{connections::ConnectionLimits, history::History};
pub(super) use self::{
    counter::WatchedCounter,
    heartbeat::Heartbeat,
    managers::{conflict_problem, is_managed},
    notify::Notify,
};
use super::clock::unix_time;

const MAX_NOTES: usize = 64;
/// Maximum number of lost edits that `status` lists.
const MAX_LOST_EDITS: usize = 8;

/// Collects the problems that the other parts report.
pub(super) struct Health {
    history: History,
    /// Set through the API, for example for a Docker network that the agent refused.
    notes: Vec<types::Problem>,
    /// At most one for each code.
    problems: Vec<Problem>,
    lost_edits: Vec<Problem>,
    connection_limits: ConnectionLimits,
    pub(super) tasks: Tasks,
}

impl Health {
    /// Loads the history from the state directory.
    pub(super) fn open(state_dir: &Path) -> Self {
        Self {
            history: History::open(state_dir),
            notes: Vec::new(),
            problems: Vec::new(),
            lost_edits: Vec::new(),
            connection_limits: ConnectionLimits::default(),
            tasks: Tasks::default(),
        }
    }

    /// Records a problem, replacing any other with its code. Logs it unless the message is unchanged.
    pub(super) fn report(&mut self, problem: Problem) {
        if self.problem(problem.code).is_none_or(|known| known.message != problem.message) {
            if problem.code.severity() == Severity::Note {
                tracing::warn!("{}", problem.message);
            } else {
                tracing::error!("{}", problem.message);
            }
            self.clear(problem.code);
        }
        match self.problems.iter_mut().find(|known| known.code == problem.code) {
            Some(known) => *known = problem,
            None => self.problems.push(problem),
        }
    }

    pub(super) fn clear(&mut self, code: ProblemCode) {
        self.problems.retain(|problem| problem.code != code);
    }

    /// Reports `error` with the code's general remedy, or clears the code if there is no error.
    pub(super) fn set(&mut self, code: ProblemCode, error: Option<String>) {
        self.update(code, error.map(|message| Problem::new(code, message)));
    }

    /// Reports the problem, or clears the code if there is none.
    pub(super) fn update(&mut self, code: ProblemCode, problem: Option<Problem>) {
        match problem {
            Some(problem) => self.report(problem),
            None => self.clear(code),
        }
    }

    pub(super) fn problem(&self, code: ProblemCode) -> Option<&Problem> {
        self.problems.iter().find(|problem| problem.code == code)
    }

    pub(super) fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// Reports or clears the problem of a full connection table. `client` names the container that fills it.
    pub(super) fn check_connections(
        &mut self,
        usage: ConnectionUsage,
        client: impl FnOnce() -> Option<String>,
    ) {
        let mut problem = self.connection_limits.check(usage, Instant::now());
        if let Some(problem) = &mut problem
            && let Some(client) = client()
        {
            problem.message =
                format!("{}; endpoint {client} has the most, and is refused first", problem.message);
        }
        self.update(ProblemCode::TableFull, problem);
        self.update(ProblemCode::UdpEvictable, connections::evictable(usage));
    }

    /// Adds the new ones among the lost edits to the history.
    pub(super) fn set_lost_edits(&mut self, edits: Vec<Problem>) {
        for edit in edits.iter().filter(|edit| !self.lost_edits.contains(edit)) {
            tracing::warn!("{}; {}", edit.message, edit.fix);
            self.history.record(
                unix_time(),
                ChangeKind::Agent,
                "edit",
                "lost",
                format!("{}; {}", edit.message, edit.fix),
            );
        }
        self.lost_edits = edits;
    }

    /// The notes on the latest lost edits.
    pub(super) fn lost_edits(&self) -> impl Iterator<Item = Problem> {
        let earlier = self.lost_edits.len().saturating_sub(MAX_LOST_EDITS);
        let rest = (earlier > 0).then(|| {
            Problem::new(ProblemCode::EditLost, format!("earlier edits that have lost too: {earlier}"))
        });
        self.lost_edits[earlier..].iter().cloned().chain(rest)
    }

    /// Replaces the notes and logs the new ones.
    pub(super) fn set_notes(&mut self, notes: Vec<types::Problem>) {
        for note in notes.iter().filter(|note| !self.notes.contains(note)) {
            tracing::warn!("{}", note.message);
        }
        self.notes = notes.into_iter().take(MAX_NOTES).collect();
    }

    pub(super) fn notes(&self) -> &[types::Problem] {
        &self.notes
    }

    /// Adds the agent's start to the history.
    pub(super) fn record_start(&mut self, node: &str) {
        let version = format!("version {}", env!("CARGO_PKG_VERSION"));
        self.history.record(unix_time(), ChangeKind::Agent, node, "started", version);
    }

    /// Adds to the history what an event is about to change in the cluster.
    pub(super) fn record_event(&mut self, before: Option<&Cluster>, event: &Event) {
        let Some(before) = before else { return };
        match event {
            Event::Cluster(after) => self.history.record_cluster(unix_time(), before, after),
            Event::Endpoints(changes) => {
                for (id, after) in changes {
                    self.history.record_endpoint(unix_time(), id, before.endpoints.get(id), after.as_ref());
                }
            }
            Event::Services(_)
            | Event::Policies(_)
            | Event::Pods(_)
            | Event::SourceFailed(_)
            | Event::Underlay(_)
            | Event::PortUp { .. }
            | Event::PortDown { .. } => {}
        }
    }

    /// Adds to the history each remote node whose state changed.
    pub(super) fn record_nodes(&mut self, nodes: &[NodeInfo]) {
        let remote = nodes.iter().filter(|node| node.state != NodeState::This);
        let states = remote.map(|node| (node.name.as_str(), history::state_name(node.state)));
        self.history.record_nodes(unix_time(), states);
    }

    /// When a node's state last changed, in Unix time.
    pub(super) fn node_changed_at(&self, node: &str) -> Option<u64> {
        self.history.changed(node)
    }

    /// The history, oldest first.
    pub(super) fn events(&self) -> Vec<Change> {
        self.history.changes()
    }

    pub(super) fn save_history(&mut self) {
        let error = self.history.save().err();
        self.set(ProblemCode::Events, error.map(|error| format!("cannot save the events: {error}")));
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::problem::ProblemCode;

    use crate::agent::fixture;

    #[test]
    fn each_code_has_only_its_latest_problem() {
        let mut health = fixture::health();
        health.set(ProblemCode::Veth, Some("first".to_owned()));
        health.set(ProblemCode::Mtu, Some("other".to_owned()));
        health.set(ProblemCode::Veth, Some("second".to_owned()));
        let messages: Vec<_> = health.problems().iter().map(|problem| problem.message.as_str()).collect();
        assert_eq!(messages, ["other", "second"]);
        assert_eq!(health.problems()[1].fix, ProblemCode::Veth.remedy());
        health.set(ProblemCode::Veth, None);
        assert_eq!(health.problem(ProblemCode::Veth), None);
    }
}
