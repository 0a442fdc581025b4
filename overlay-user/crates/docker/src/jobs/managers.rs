//! Warns of swarm managers without the plugin. If one becomes the leader, it allocates nothing on our networks, and does
//! not learn which of their addresses are in use.

use anyhow::Result;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::quoted;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, Turn},
    snapshot::ManagersView,
};

#[derive(Default)]
pub(super) struct Managers;

impl Job for Managers {
    const TASK: &str = "report the managers without the plugin";
    type View = ManagersView;

    async fn run<A: AgentApi>(&mut self, _: &Driver<A>, turn: &mut Turn<ManagersView>) -> Result<Next> {
        let ManagersView { plugin, host_names } = &*turn.view;
        let note = |host: &String| {
            let message = format!(
                "swarm manager {} does not have the plugin {plugin}; if it becomes the leader, no new task starts on the \
             plugin's networks",
                quoted(host)
            );
            Problem::new(ProblemCode::ManagerWithoutPlugin, message)
        };
        turn.report(host_names.iter().map(note).collect::<Vec<_>>());
        Ok(Next::OnChange)
    }
}
