//! Warns of swarm managers without the plugin. If one becomes the leader, it allocates nothing on our networks, and does
//! not learn which of their addresses are in use.

use anyhow::Result;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::quoted;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, RESYNC_INTERVAL, RETRY_INTERVAL, Turn},
};

#[derive(Default)]
pub(super) struct Managers;

impl Job for Managers {
    const TASK: &str = "list the swarm's managers";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<()>) -> Result<Next> {
        let Some(own) = driver.engine.manager() else {
            turn.report(None::<Problem>);
            return Ok(Next::After(RETRY_INTERVAL));
        };
        let plugin = driver.engine.plugin_name().await?;
        let note = |host: String| {
            let message = format!(
                "swarm manager {} does not have the plugin {plugin}; if it becomes the leader, no new task starts on the \
             plugin's networks",
                quoted(&host)
            );
            Problem::new(ProblemCode::ManagerWithoutPlugin, message)
        };
        turn.report(driver.engine.managers_without(&plugin, &own.node_id).await?.into_iter().map(note));
        Ok(Next::After(2 * RESYNC_INTERVAL))
    }
}
