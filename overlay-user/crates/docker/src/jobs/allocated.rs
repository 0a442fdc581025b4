//! Creates the networks that this leader has allocated.

use anyhow::Result;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, Turn},
};

#[derive(Default)]
pub(super) struct Allocated;

impl Job for Allocated {
    const TASK: &str = "create the allocated networks";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        Ok(if driver.create_allocated().await { Next::Retry } else { Next::OnChange })
    }
}
