//! The node's health: current problems, notes from plugins, the event history and liveness.

mod connections;
mod counter;
mod edits;
mod heartbeat;
mod history;
mod managers;
mod notify;
mod registry;

use std::{path::Path, time::Instant};

use overlay_api::types::{self, Change, ChangeKind, NodeInfo, NodeState};
use overlay_model::{
    cluster::Cluster,
    datapath::connections::ConnectionUsage,
    problem::{Finding, Problem, ProblemCode, Severity, StatusCode},
    tables::event::Event,
};
use overlay_util::tasks::Tasks;

use self::{connections::ConnectionLimits, history::History, registry::Registry};
pub(super) use self::{
    counter::WatchedCounter,
    heartbeat::Heartbeat,
    managers::{Daemon, conflict_problem, manager_in},
    notify::Notify,
    registry::Source,
};
use super::clock::unix_time;

/// Maximum number of findings of one check, and of the plugins.
const MAX_FINDINGS: usize = 64;
/// Maximum number of lost edits that `status` lists.
const MAX_LOST_EDITS: usize = 8;

/// Collects the problems that the other parts report.
pub(super) struct Health {
    history: History,
    pub(super) findings: Registry,
    pub(super) down_nodes: Vec<String>,
    lost_edits: Vec<Problem>,
    connection_limits: ConnectionLimits,
    pub(super) tasks: Tasks,
}

impl Health {
    /// Loads the history from the state directory.
    pub(super) fn open(state_dir: &Path) -> Self {
        Self {
            history: History::open(state_dir),
            findings: Registry::default(),
            down_nodes: Vec::new(),
            lost_edits: Vec::new(),
            connection_limits: ConnectionLimits::default(),
            tasks: Tasks::default(),
        }
    }

    /// Replaces the findings of a source, and logs the new ones.
    fn replace(&mut self, source: Source, findings: impl IntoIterator<Item = impl Into<Finding>>) {
        let findings: Vec<Finding> = findings.into_iter().take(MAX_FINDINGS).map(Into::into).collect();
        let known = self.findings.of(&source);
        for new in findings.iter().filter(|new| known.iter().all(|old| old.message != new.message)) {
            if new.code.severity() == Severity::Note {
                tracing::warn!("{}", new.message);
            } else {
                tracing::error!("{}", new.message);
            }
        }
        self.findings.replace(source, findings);
    }

    /// Records the only result of the check for a problem's code.
    pub(super) fn report(&mut self, problem: Problem) {
        self.update(problem.code, [problem]);
    }

    pub(super) fn clear(&mut self, code: ProblemCode) {
        self.update(code, None::<Problem>);
    }

    /// Reports `error` with the code's general remedy, or clears the code if there is no error.
    pub(super) fn set(&mut self, code: ProblemCode, error: Option<String>) {
        self.update(code, error.map(|message| Problem::new(code, message)));
    }

    /// Records all results of the check for a code.
    pub(super) fn update(
        &mut self,
        code: impl Into<StatusCode>,
        findings: impl IntoIterator<Item = impl Into<Finding>>,
    ) {
        self.replace(Source::Check(code.into()), findings);
    }

    /// The first result of the check for a code.
    pub(super) fn problem(&self, code: ProblemCode) -> Option<&Finding> {
        self.findings.of(&Source::Check(code.into())).first()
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
        let earlier = edits.len().saturating_sub(MAX_LOST_EDITS);
        let rest = (earlier > 0).then(|| {
            Problem::new(ProblemCode::EditLost, format!("earlier edits that have lost too: {earlier}"))
        });
        self.findings.replace(Source::Edits, edits[earlier..].iter().cloned().chain(rest));
        self.lost_edits = edits;
    }

    /// Replaces the findings of the plugins, such as a Docker network that the agent has refused.
    pub(super) fn set_notes(&mut self, notes: Vec<types::Problem>) {
        self.replace(Source::Plugin, notes);
    }

    /// Adds the agent's start to the history.
    pub(super) fn record_start(&mut self, node: &str) {
        let version = format!("version {}", env!("CARGO_PKG_VERSION"));
        self.history.record(unix_time(), ChangeKind::Agent, node, "started", version);
    }

    /// Adds to the history what an event is about to change in the cluster.
    pub(super) fn record_event(&mut self, before: Option<&Cluster>, event: &Event, takes_commands: bool) {
        let Some(before) = before else { return };
        for edits::Edit { object, what, former } in edits::of(before, event) {
            let detail = match former {
                Some(command) if takes_commands && what == "deleted" => {
                    format!("to restore it, run: {command}")
                }
                Some(command) if takes_commands => format!("it was: {command}"),
                _ => String::new(),
            };
            // `ChangeKind` is released, and clients of the API refuse a kind that they do not know.
            self.history.record(unix_time(), ChangeKind::Agent, &object, what, detail);
        }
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
        self.down_nodes = nodes.iter().filter(|node| node.is_down()).map(|node| node.name.clone()).collect();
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
        let [veth, mtu] =
            [ProblemCode::Veth, ProblemCode::Mtu].map(|code| health.problem(code).expect("reported"));
        assert_eq!([&veth.message, &mtu.message], ["second", "other"]);
        assert_eq!(veth.fix, ProblemCode::Veth.remedy());
        health.set(ProblemCode::Veth, None);
        assert_eq!(health.problem(ProblemCode::Veth), None);
    }
}
