//! Releases the swarm allocator's addresses when this host loses leadership. The allocator runs only on the leader and
//! releases nothing when it steps down; the new leader's allocator requests the same addresses and releases them on its
//! own host.

use std::collections::BTreeSet;

use anyhow::Result;
use ipnet::IpNet;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, Turn},
};

/// The allocator's pools, if this host was not the leader at the last check.
#[derive(Default)]
pub(super) struct FormerLeader(BTreeSet<(IpNet, String)>);

impl Job for FormerLeader {
    const TASK: &str = "release a former leader's addresses";
    type View = bool;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<bool>) -> Result<Next> {
        let (former, held) =
            (std::mem::take(&mut self.0), driver.read(|content| content.allocations.allocators(|_| true)));
        let may_lead = *turn.view;
        if !may_lead {
            // Require two checks in a row: a new leader may not report that yet.
            let gone = held.intersection(&former).cloned().collect();
            self.0 = held;
            driver.update(|content| content.allocations.forget(&gone))?;
        }
        Ok(Next::OnChange)
    }
}
