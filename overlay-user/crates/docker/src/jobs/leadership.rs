//! Releases the swarm allocator's addresses when this host loses leadership. The allocator runs only on the leader and
//! releases nothing when it steps down; the new leader's allocator requests the same addresses and releases them on its
//! own host.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use ipnet::IpNet;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, Turn},
};

/// Interval between leadership checks while the allocator holds addresses.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The allocator's pools, if this host was not the leader at the last check.
#[derive(Default)]
pub(super) struct FormerLeader(BTreeSet<(IpNet, String)>);

impl Job for FormerLeader {
    const TASK: &str = "release a former leader's addresses";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let (former, held) =
            (std::mem::take(&mut self.0), driver.read(|content| content.allocations.allocators(|_| true)));
        // If the engine does not respond, assume that it may still be the leader.
        if !held.is_empty() && !driver.engine.is_leader().await.unwrap_or(true) {
            // Require two checks in a row: a new leader may not report that yet.
            let gone = held.intersection(&former).cloned().collect();
            self.0 = held;
            driver.update(|content| content.allocations.forget(&gone))?;
        }
        Ok(Next::After(POLL_INTERVAL))
    }
}
