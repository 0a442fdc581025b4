//! Lists the containers that a booting engine starts. The engine serves its API only after the last container has started,
//! and a network with policies isolates each container until its labels are known.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use overlay_util::throttle::Throttle;
use tokio::time::Instant;

use crate::{
    agent::AgentApi,
    driver::Driver,
    runner::{Job, Next, Turn},
    snapshot::HostView,
};

/// The pause between readings of the checkpoints.
const READINGS: Throttle =
    Throttle { factor: 5, min: Duration::from_millis(50), max: Duration::from_secs(5) };

#[derive(Default)]
pub(crate) struct ListBooting;

impl Job for ListBooting {
    const TASK: &str = "list the containers of a booting engine";
    type View = BTreeSet<String>;

    async fn run<A: AgentApi>(
        &mut self,
        driver: &Driver<A>,
        turn: &mut Turn<BTreeSet<String>>,
    ) -> Result<Next> {
        let listed = Instant::now();
        let stored = driver.read(Clone::clone);
        let mut wanted: BTreeSet<_> =
            turn.view.iter().filter(|id| stored.endpoints.contains_key(*id)).collect();
        let (containers, networks) = driver.engine.checkpoints(|id| wanted.contains(id));
        let mut view = HostView::new(listed, networks, driver.engine.daemon_config());
        for mut container in containers {
            wanted.retain(|id| !container.networks.contains_key(*id));
            // Without the labels of its image, no selector would match the container, so it stays isolated.
            if let Some(inherited) = stored.images.get(&container.image) {
                container.set_inherited(inherited);
                view.add(container);
            }
        }
        if driver.snapshot.host.current().is_some() {
            return Ok(Next::OnChange);
        }
        driver.snapshot.identifiable.set(view);
        Ok(if wanted.is_empty() { Next::OnChange } else { Next::After(READINGS.pause(listed.elapsed())) })
    }
}
