//! Fills the snapshot from the engine's events and listings.

mod booting;
mod leftovers;
mod managers;
mod swarm;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use bollard::models::EventMessageTypeEnum as Kind;
use futures_util::StreamExt as _;
use overlay_util::throttle::Throttle;
use tokio::time::{Instant, sleep};

pub(super) use self::{
    booting::ListBooting,
    leftovers::{ListFailedRestarts, ListOrphans},
    managers::{CheckAllocator, CheckLeadership, ListManagers},
    swarm::{ListSwarm, WatchEndpoints},
};
use super::{
    agent::AgentApi,
    driver::{Driver, Scope},
    engine::{Container, Settings, builtin_vnis},
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
    snapshot::HostView,
};

/// Delay before subscribing to the events again.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// The pause after a listing of all containers, and in a swarm after one of those that run.
const LISTINGS: Throttle =
    Throttle { factor: 10, min: Duration::from_millis(200), max: Duration::from_secs(10) };

/// Follows the engine's events until it exits.
#[derive(Default)]
pub(super) struct Events;

impl Job for Events {
    const TASK: &str = "follow Docker's events";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let all = &driver.snapshot;
        let signals = [&all.host_events, &all.swarm_events, &all.node_events];
        if let Ok(mut events) = driver.engine.events().await {
            for signal in signals {
                signal.set(());
            }
            while let Some(Ok(kind)) = events.next().await {
                if matches!(kind, Kind::SERVICE | Kind::NODE) {
                    all.swarm_events.touch();
                }
                if kind == Kind::NODE { &all.node_events } else { &all.host_events }.touch();
            }
        }
        for signal in signals {
            signal.forget();
        }
        if all.host.current().is_some() {
            all.identifiable.forget();
        }
        all.host.forget();
        all.inventory.forget();
        all.orphans.forget();
        all.failed_restarts.forget();
        all.swarm.forget();
        all.ports.forget();
        driver.engine.disconnect();
        driver.engine_exited();
        Ok(Next::After(RECONNECT_DELAY))
    }
}

#[derive(Default)]
pub(super) struct ListHost;

impl Job for ListHost {
    const TASK: &str = "list the networks and containers";
    /// Short, because a container's first DNS query waits for its names.
    const DEBOUNCE: Duration = Duration::from_millis(25);
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let (listed, last) = (Instant::now(), driver.snapshot.host.current());
        let networks = driver.engine.networks().await?;
        driver.set_builtin_vnis(builtin_vnis(&networks));
        let daemon = last.as_ref().map_or_else(|| driver.engine.daemon_config(), |last| last.daemon.clone());
        let mut view = HostView::new(listed, networks, daemon);
        let running = driver.engine.containers(&[]).await?;
        driver.set_running(running.iter().flat_map(|it| it.networks.keys().cloned()).collect());
        for mut container in running {
            // During an update, a service may have rules while an old task is in none of our networks.
            if container.service.is_some()
                && container.networks.values().any(|name| Some(name) == view.ingress())
                || driver
                    .read(|content| container.networks.keys().any(|id| content.endpoints.contains_key(id)))
                || container.uses_host_network() && container.compose_files().is_some()
            {
                inspect(driver, &mut container, last.as_deref()).await;
            }
            view.add(container);
        }
        // If the engine has exited meanwhile, this listing would hide the containers of its next boot.
        if driver.snapshot.host_events.current().is_none() {
            return Ok(Next::OnChange);
        }
        let is_complete = driver.read(|content| {
            content.endpoints.keys().filter_map(|id| view.containers.get(id)).all(|it| it.settings.is_some())
        });
        driver.snapshot.host.set(view.clone());
        driver.snapshot.identifiable.set(view);
        driver.snapshot.unlisted.forget();
        driver.findings.set(());
        if driver.scope() == Scope::Swarm {
            sleep(LISTINGS.min).await;
        }
        Ok(if is_complete { Next::After(RESYNC_INTERVAL) } else { Next::Retry })
    }
}

/// Adds what the list lacks. The image's labels are saved, because a build may remove the image of a container.
async fn inspect(driver: &Driver<impl AgentApi>, container: &mut Container, last: Option<&HostView>) {
    let known = container.networks.keys().find_map(|id| last?.containers.get(id));
    // The remedy for another service's port changes the Compose file, and leaves this container running.
    let is_final = |settings: &Arc<Settings>| settings.peers.host_ports.is_empty();
    container.settings = match known
        .filter(|known| known.networks == container.networks && known.settings.as_ref().is_some_and(is_final))
    {
        Some(known) => known.settings.clone(),
        None => driver.engine.settings(container).await.ok().map(Arc::new),
    };
    if let Some(inherited) = driver.read(|content| content.images.get(&container.image).cloned()) {
        return container.set_inherited(&inherited);
    }
    match driver.engine.image_labels(&container.image).await {
        Ok(inherited) => {
            container.set_inherited(&inherited);
            if let Err(error) =
                driver.update(|content| _ = content.images.insert(container.image.clone(), inherited))
            {
                tracing::warn!("{error}");
            }
        }
        Err(error) => tracing::warn!(%error, "cannot read an image's labels"),
    }
}

#[derive(Default)]
pub(super) struct ListInventory;

impl Job for ListInventory {
    const TASK: &str = "list the stopped containers";
    const DEBOUNCE: Duration = ListHost::DEBOUNCE;
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let (start, mut unused) = (Instant::now(), driver.read(|content| content.images.clone()));
        let all = driver.engine.all_containers().await?;
        unused.retain(|image, _| all.iter().all(|container| container.image != *image));
        driver.snapshot.inventory.set(all);
        let pause = LISTINGS.pause(start.elapsed());
        driver.update(|content| content.images.retain(|image, _| !unused.contains_key(image)))?;
        sleep(pause).await;
        Ok(Next::After(RESYNC_INTERVAL))
    }
}
