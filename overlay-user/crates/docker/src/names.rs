//! Reports the names of containers, services and networks to the agent, along with the containers' label
//! `overlay.allow-ips` and the driver's problems.
//!
//! The engine is queried in the background and never inside a driver call: while it waits for a driver, it serves no
//! requests.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::StreamExt as _;
use overlay_api::types::{self, BuiltinNetwork, EndpointInfo, EndpointLabels, NetworkInfo, Notes};
use overlay_model::{
    cluster::{MAX_NAME_LENGTH, check_name},
    problem::{Problem, ProblemCode},
};
use overlay_util::words::quoted;
use tokio::time::{Instant, interval, sleep};

use super::{
    agent::{AgentApi, AgentError},
    driver::{Driver, Scope},
    engine::{ALLOW_IPS_LABEL, AllowIps, ContainerName, Dockerd, EngineError, Networks},
    identity,
    lost::LostNetworks,
    store::{Content, Endpoint},
    unenforced,
};

/// Interval between full resyncs, for an agent that has restarted.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for more events after the first.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// The same outside a swarm, where a container's first DNS query waits for its names.
const SHORT_DEBOUNCE: Duration = Duration::from_millis(25);
/// Delay before reconnecting to an unreachable engine.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the agent's names in sync forever.
pub(super) async fn run<A: AgentApi>(engine: Dockerd, driver: Arc<Driver<A>>) {
    loop {
        if let Err(error) = watch(&engine, &driver).await {
            tracing::debug!(%error, "names are not known for now");
        }
        engine.disconnect();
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
            () = sleep(RETRY_INTERVAL), if state.is_incomplete || !state.lost.is_empty() => {}
            // The first tick fires immediately.
            _ = resync.tick() => state.names = None,
        }
        // Events come in bursts. Drain them before syncing, so that any later event triggers another sync.
        let debounce = if driver.scope() == Scope::Swarm { DEBOUNCE } else { SHORT_DEBOUNCE };
        let _more = tokio::time::timeout(debounce, async { while events.next().await.is_some() {} }).await;
        sync(engine, driver, &mut state).await?;
    }
}

/// The state that was last synced to the agent.
#[derive(Debug, Default)]
struct SyncState {
    /// Endpoint names by cluster ID; `None` if the agent must be queried.
    names: Option<BTreeMap<String, EndpointLabels>>,
    /// The engine's endpoints at the last query.
    endpoints: BTreeSet<String>,
    /// The engine's endpoints that the agent lacked at the last query.
    missing: BTreeSet<String>,
    /// The labels that the agent refused at the last query.
    refused: Vec<types::Problem>,
    /// Whether the agent may lack the labels of a running container.
    is_incomplete: bool,
    lost: LostNetworks,
}

async fn sync<A: AgentApi>(
    engine: &Dockerd,
    driver: &Driver<A>,
    state: &mut SyncState,
) -> Result<(), EngineError> {
    let listed = Instant::now();
    let networks = engine.networks().await?;
    driver.set_builtin_vnis(listed, networks.builtin_vnis.clone());
    let containers = engine.containers().await?;
    driver.set_running(containers.keys().cloned().collect());
    let stored = driver.read(|content| content.endpoints.clone());
    let mut desired = driver.read(|content| labels(&containers, &networks.names, content));
    let ours = driver.agent().networks().await.unwrap_or_default();
    let ignored: Vec<Problem> = if driver.scope() == Scope::Swarm {
        stored.keys().filter_map(|id| containers.get(id)).flat_map(unenforced::labels).collect()
    } else {
        identify(engine, driver, (&containers, &networks, &ours), &mut desired).await
    };
    // The agent lists the endpoints of all nodes, so query it only if something has changed.
    // A container that restarts has a new endpoint, which may have the same ID and need the same names.
    if (state.names.as_ref() != Some(&desired) || !state.endpoints.iter().eq(stored.keys()))
        && let Ok(endpoints) = driver.agent().endpoints().await
    {
        let existing: BTreeMap<String, EndpointInfo> =
            endpoints.into_iter().map(|endpoint| (endpoint.id.clone(), endpoint)).collect();
        remove_gone(&stored, &existing, driver, &mut state.missing);
        state.refused.clear();
        let before = state.names.take().unwrap_or_default();
        state.names = Some(name_endpoints(desired, &before, &existing, driver, &mut state.refused).await);
        state.endpoints = stored.keys().cloned().collect();
    }
    let running = stored.keys().filter(|id| containers.contains_key(*id)).count();
    state.is_incomplete = ours.is_empty() && running > 0;
    let ignored = ignored.into_iter().map(Into::into);
    let inherited = stored
        .keys()
        .filter_map(|id| containers.get(id))
        .filter(|container| container.allow_ips == Some(AllowIps::Inherited));
    let inherited = inherited.map(|container| label_problem(&container.name, "it comes from the image"));
    let mut refused: Vec<_> = inherited.chain(ignored).chain(state.refused.iter().cloned()).collect();
    // A container has an endpoint in each of its networks.
    refused.sort_by(|one, other| one.message.cmp(&other.message));
    refused.dedup();
    driver.set_problems(ProblemCode::AllowIpsRefused, refused);
    let created = networks.names.iter().filter(|&(id, name)| match driver.scope() {
        // A swarm's network exists on a host only while it has containers there.
        Scope::Swarm => {
            ours.iter().any(|network| network.name == *id)
                && containers
                    .iter()
                    .any(|(endpoint, container)| container.networks.get(endpoint) == Some(name))
        }
        Scope::Cluster => networks.local_drivers.get(id).is_some_and(|name| driver.has_name(name)),
    });
    let lost = driver.read(|content| state.lost.update(created, content, driver.scope(), listed));
    driver.set_problems(ProblemCode::StateLost, lost);
    label_networks(&networks.names, &ours, driver).await;
    let notes = driver.problems(listed, |network| networks.names.contains_key(network));
    let builtin = networks.builtin_vnis.into_iter().map(|(vni, name)| BuiltinNetwork { name, vni });
    if let Err(error) = driver.agent().notes(Notes { notes, builtin_networks: builtin.collect() }).await {
        tracing::debug!(%error, "cannot report problems to the agent");
    }
    Ok(())
}

/// Adds the identities to the desired labels, and returns the faults of the containers' labels. An endpoint that cannot be identified
/// now keeps what it has, so it never loses its rules.
async fn identify<A: AgentApi>(
    engine: &Dockerd,
    driver: &Driver<A>,
    (containers, networks, ours): (&HashMap<String, ContainerName>, &Networks, &[NetworkInfo]),
    desired: &mut BTreeMap<String, EndpointLabels>,
) -> Vec<Problem> {
    let (stored, mut problems) = (driver.read(Content::clone), Vec::new());
    let stored_network = |endpoint: &String| stored.networks.get(&stored.endpoints.get(endpoint)?.network);
    for (id, endpoint) in &stored.endpoints {
        let Some((container, mut labels)) = containers.get(id).zip(desired.remove(&endpoint.id)) else {
            continue;
        };
        let (Some(own), Ok(dns)) = (stored_network(id), engine.dns_settings(container, id).await) else {
            continue;
        };
        let Some(network) = ours.iter().find(|network| network.name == own.create.name) else { continue };
        // For the default route, Docker prefers dual-stack networks, then the first by name.
        let order = |(id, name)| {
            let create = &stored_network(id)?.create;
            Some(((!create.egress, !create.subnets.iter().any(|subnet| subnet.contains(':')), name), id))
        };
        let place = identity::Place {
            network,
            gateways: ours
                .iter()
                .filter(|network| network.dns)
                .flat_map(|network| &network.gateways)
                .collect(),
            domain: container.networks.get(id),
            is_primary: container
                .networks
                .iter()
                .filter_map(order)
                .min()
                .is_some_and(|(_, first)| first == id),
            has_egress: own.create.egress,
            has_foreign_egress: unenforced::has_foreign_egress(container, &stored, &networks.internal),
        };
        problems.extend(identity::dns_fault(container, &dns, &place));
        let (identity, faults) = identity::of(container, dns, &place);
        labels.identity = Some(identity);
        desired.insert(endpoint.id.clone(), labels);
        problems.extend(faults);
    }
    problems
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
    networks: &BTreeMap<String, String>,
    stored: &Content,
) -> BTreeMap<String, EndpointLabels> {
    let is_ours =
        |name: &str| stored.networks.keys().filter_map(|id| networks.get(id)).any(|ours| ours == name);
    let labels = stored.endpoints.iter().filter_map(|(id, endpoint)| {
        let container = containers.get(id)?;
        let service = container.service.as_deref().map(shortened);
        let allowed_ips = if let Some(AllowIps::Own(label)) = &container.allow_ips {
            let items = label.split(',').map(str::trim).filter(|item| !item.is_empty());
            let local =
                stored.networks.get(&endpoint.network).map(|network| network.node_local(&endpoint.ips));
            Some(items.map(str::to_owned).chain(local.into_iter().flatten()).collect())
        } else {
            None
        };
        Some((
            endpoint.id.clone(),
            EndpointLabels {
                name: shortened(&container.name),
                service,
                stack: container.stack.clone(),
                allowed_ips,
                bypasses: unenforced::bypasses(container, stored, is_ours),
                unhealthy: container.is_unhealthy && container.service.is_some(),
                identity: None,
            },
        ))
    });
    labels.filter(|(_, labels)| check_name(&labels.name, true).is_ok()).collect()
}

/// Sets the endpoint labels that the agent may lack, and returns all that need no further attempt.
async fn name_endpoints<A: AgentApi>(
    desired: BTreeMap<String, EndpointLabels>,
    before: &BTreeMap<String, EndpointLabels>,
    existing: &BTreeMap<String, EndpointInfo>,
    driver: &Driver<A>,
    refused: &mut Vec<types::Problem>,
) -> BTreeMap<String, EndpointLabels> {
    let mut synced = BTreeMap::new();
    for (id, labels) in desired {
        let Some(known) = existing.get(&id) else { continue };
        // The listing lacks the rest.
        let is_named = known.name.as_ref() == Some(&labels.name)
            && (labels.service.is_none() || known.service == labels.service)
            && before.get(&id) == Some(&labels);
        let has_prefixes = labels.allowed_ips.is_some();
        let mut result =
            if is_named && !has_prefixes { Ok(()) } else { driver.agent().name_endpoint(&id, &labels).await };
        if has_prefixes && let Err(AgentError::Refused(why)) = &result {
            refused.push(label_problem(&labels.name, why));
            let names = EndpointLabels { allowed_ips: None, ..labels.clone() };
            result = driver.agent().name_endpoint(&id, &names).await;
        }
        match result {
            Ok(()) => _ = synced.insert(id, labels),
            Err(error) => tracing::debug!(endpoint = id, %error, "cannot set the endpoint's labels"),
        }
    }
    synced
}

fn label_problem(container: &str, why: &str) -> types::Problem {
    let message = format!("label {ALLOW_IPS_LABEL} of container {} is ignored: {why}", quoted(container));
    Problem::new(ProblemCode::AllowIpsRefused, message).into()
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
pub(super) fn shortened(name: &str) -> String {
    name.chars().take(MAX_NAME_LENGTH).collect()
}
