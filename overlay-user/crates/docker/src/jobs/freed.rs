//! Deletes the freed networks that a late task has created again.

use anyhow::Result;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, Turn},
    snapshot::SwarmView,
};

#[derive(Default)]
pub(super) struct FreedNetworks;

impl Job for FreedNetworks {
    const TASK: &str = "delete the networks that the swarm has removed";
    type View = SwarmView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<SwarmView>) -> Result<Next> {
        // A leader also frees a network whose allocation it cannot commit, and the next leader allocates that network.
        if turn.view.is_leader {
            driver.delete_freed().await?;
        }
        Ok(Next::OnChange)
    }
}
