//! Reports the names of containers, services and networks to the agent, along with the driver's problems.
//!
//! The engine is queried in the background and never inside a driver call: while it waits for a driver, it serves no
//! requests.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::StreamExt as _;
use tokio::time::{interval, sleep};

use super::{
    agent::AgentApi,
    driver::Driver,
    engine::{ContainerName, Dockerd, EngineError},
    store::Endpoint,
};
use crate::{
    api::types::{EndpointInfo, EndpointLabels, NetworkInfo},
    cluster::check_name,
};

/// Interval between full resyncs, for an agent that has restarted.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for more events after the first.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// Delay before reconnecting to an unreachable engine.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum length of a name in the cluster: one DNS label.
const MAX_NAME: usize = 63;

/// Keeps the agent's names in sync forever.
pub(super) async fn run<A: AgentApi>(engine: Dockerd, driver: Arc<Driver<A>>) {
    loop {
        if let Err(error) = watch(&engine, &driver).await {
            tracing::debug!(%error, "names are not known for now");
        }
        driver.engine_exited();
        sleep(RETRY_INTERVAL).await;
    }
}

/// Syncs after every event, until the engine closes the event stream.
async fn watch<A: AgentApi>(engine: &Dockerd, driver: &Driver<A>) -> Result<(), EngineError> {
    let mut events = std::pin::pin!(engine.events(&["container", "network", "service"]).await?);
    let mut state = SyncState::default();
    let mut resync = interval(RESYNC_INTERVAL);
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(Ok(())) => {}
                Some(Err(error)) => return Err(error),
                None => return Ok(()),
            },
            () = driver.changed() => {}
            // The first tick fires immediately.
            _ = resync.tick() => state.names = None,
        }
        // Events come in bursts. Drain them before syncing, so that any later event triggers another sync.
        let _more = tokio::time::timeout(DEBOUNCE, async { while events.next().await.is_some() {} }).await;
        sync(engine, driver, &mut state).await?;
    }
}

/// The state that was last synced to the agent.
#[derive(Debug, Default)]
struct SyncState {
    /// Endpoint names by cluster ID; `None` if the agent must be queried.
    names: Option<BTreeMap<String, EndpointLabels>>,
    /// The engine's endpoints that the agent lacked at the last query.
    missing: BTreeSet<String>,
}

async fn sync<A: AgentApi>(
    engine: &Dockerd,
    driver: &Driver<A>,
    state: &mut SyncState,
) -> Result<(), EngineError> {
    let containers = engine.containers().await?;
    driver.set_running(containers.keys().cloned().collect());
    let stored = driver.read(|content| content.endpoints.clone());
    let desired = labels(&containers, &stored);
    // The agent lists the endpoints of all nodes, so query it only if something has changed.
    if state.names.as_ref() != Some(&desired)
        && let Ok(endpoints) = driver.agent().endpoints().await
    {
        let existing: BTreeMap<String, EndpointInfo> =
            endpoints.into_iter().map(|endpoint| (endpoint.id.clone(), endpoint)).collect();
        remove_gone(&stored, &existing, driver, &mut state.missing);
        state.names = Some(name_endpoints(desired, &existing, driver).await);
    }
    let networks = engine.networks().await?;
    let ours = driver.agent().networks().await.unwrap_or_default();
    label_networks(&networks, &ours, driver).await;
    let notes = driver.problems(|network| networks.contains_key(network));
    if let Err(error) = driver.agent().notes(notes).await {
        tracing::debug!(%error, "cannot report problems to the agent");
    }
    Ok(())
}

/// Removes endpoints whose containers went away unreported: those that the agent lacked twice in a row.
fn remove_gone<A: AgentApi>(
    stored: &BTreeMap<String, Endpoint>,
    existing: &BTreeMap<String, EndpointInfo>,
    driver: &Driver<A>,
    missing: &mut BTreeSet<String>,
) {
    let lacks = stored.iter().filter(|(_, endpoint)| !existing.contains_key(&endpoint.id));
    let now: BTreeSet<String> = lacks.map(|(id, _)| id.clone()).collect();
    let gone: BTreeSet<String> = now.intersection(missing).cloned().collect();
    if !gone.is_empty() {
        driver.remove_endpoints(&gone);
    }
    *missing = now;
}

/// The desired labels of the running containers' endpoints, by cluster ID.
fn labels(
    containers: &HashMap<String, ContainerName>,
    stored: &BTreeMap<String, Endpoint>,
) -> BTreeMap<String, EndpointLabels> {
    let labels = stored.iter().filter_map(|(id, endpoint)| {
        let name = containers.get(id)?;
        let service = name.service.as_deref().map(shortened);
        Some((
            endpoint.id.clone(),
            EndpointLabels { name: shortened(&name.name), service, allowed_ips: None },
        ))
    });
    labels.filter(|(_, labels)| check_name(&labels.name, true).is_ok()).collect()
}

/// Sets the endpoint names that the agent lacks, and returns all that are now in sync.
async fn name_endpoints<A: AgentApi>(
    desired: BTreeMap<String, EndpointLabels>,
    existing: &BTreeMap<String, EndpointInfo>,
    driver: &Driver<A>,
) -> BTreeMap<String, EndpointLabels> {
    let mut synced = BTreeMap::new();
    for (id, labels) in desired {
        let Some(known) = existing.get(&id) else { continue };
        let is_known = known.name.as_ref() == Some(&labels.name) && known.service == labels.service;
        if !is_known && let Err(error) = driver.agent().name_endpoint(&id, &labels).await {
            tracing::debug!(endpoint = id, %error, "cannot set the endpoint's name");
            continue;
        }
        synced.insert(id, labels);
    }
    synced
}

/// Sets the network display names that differ.
async fn label_networks<A: AgentApi>(
    names: &BTreeMap<String, String>,
    ours: &[NetworkInfo],
    driver: &Driver<A>,
) {
    for network in ours {
        let label = names.get(&network.name).filter(|label| check_name(label, true).is_ok());
        let Some(label) = label.filter(|label| network.label.as_ref() != Some(label)) else { continue };
        if let Err(error) = driver.agent().label_network(&network.name, label).await {
            tracing::debug!(network = network.name, %error, "cannot set the network's name");
        }
    }
}

/// Truncates a name to the cluster's limit. A task's name ends in an ID, which is safe to cut.
fn shortened(name: &str) -> String {
    name.chars().take(MAX_NAME).collect()
}
