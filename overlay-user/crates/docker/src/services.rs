//! Syncs swarm services to the cluster. Managers publish each service's VIP on our networks, and its tasks as backends.
//!
//! A task is a backend while it is running, which implies healthy, and its desired state is running. When the desired
//! state changes, the engine waits two seconds before it signals the task (`Shutdown` in dockerd's container
//! controller), and all nodes must know by then. Tasks emit no events, so managers poll while the swarm
//! converges, and for a while after a service, a node or an endpoint has changed.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use overlay_api::types::{Problem, ServiceInfo, ServicePut};
use overlay_model::problem::{self, ProblemCode};
use overlay_util::throttle::Throttle;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    agent::{AgentApi, AgentError},
    driver::Driver,
    engine::{Dockerd, Services, SwarmService, Updates},
    policy_labels::{self, PolicyView},
    publish::{self, LEADER_GRACE, SwarmView},
};

/// A large swarm is polled less often, but the cluster still learns of changes in time.
const POLLS: Throttle = Throttle { factor: 5, min: Duration::from_millis(400), max: Duration::from_secs(1) };
/// How long to poll at the minimum interval after a change.
const FAST_POLL_PERIOD: Duration = Duration::from_secs(10);
/// The pause between listings of the cluster's endpoints.
const LISTINGS: Throttle =
    Throttle { factor: 50, min: Duration::from_millis(500), max: Duration::from_secs(5) };
/// Delay between a service event and the change of its tasks.
const SETTLE_DELAY: Duration = Duration::from_millis(100);
/// Interval between checks of whether this host is the leader.
const ROLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a leadership check stays valid. While the engine responds, it is refreshed before then.
const LEADERSHIP_TTL: Duration = Duration::from_secs(10);
/// Interval between full resyncs while the swarm is unchanged.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// Keeps the cluster's services in sync forever.
pub(super) async fn run<A: AgentApi>(engine: Dockerd, driver: Arc<Driver<A>>) {
    let updated = Notify::new();
    let (seen, labels) = watch::channel(None);
    let (specs, policies) = watch::channel(None);
    tokio::join!(
        engine.signal_events(&["service", "node"], &updated),
        watch_endpoints(&engine, &driver, &updated),
        poll(&engine, &driver, &updated, &seen, &specs),
        policy_labels::run(&engine, &driver, policies),
        publish::run(&engine, &driver, labels)
    );
}

/// On a manager, signals `updated` when an endpoint appears or disappears. That is the only sign of a task that has
/// exited or been restarted on another node.
async fn watch_endpoints<A: AgentApi>(engine: &Dockerd, driver: &Driver<A>, updated: &Notify) {
    let mut known = BTreeSet::new();
    loop {
        let start = Instant::now();
        if engine.manager().is_some()
            && let Ok(endpoints) = driver.agent().endpoints().await
        {
            let now =
                endpoints.into_iter().map(|endpoint| (endpoint.id, endpoint.node, endpoint.name)).collect();
            if known != now {
                known = now;
                updated.notify_one();
            }
        }
        sleep(LISTINGS.pause(start.elapsed())).await;
    }
}

async fn poll<A: AgentApi>(
    engine: &Dockerd,
    driver: &Driver<A>,
    updated: &Notify,
    labels: &watch::Sender<Option<SwarmView>>,
    policies: &watch::Sender<Option<PolicyView>>,
) {
    let (mut state, mut updates) = (SyncState::default(), Updates::default());
    loop {
        let start = Instant::now();
        let result = engine.services(&mut updates).await;
        let took = start.elapsed();
        let pause = match result {
            Ok(Some(Services { served, requested, specs, is_converging })) => {
                if state.leadership.has_expired() {
                    state.leadership = Leadership::checked(engine.is_leader().await.unwrap_or(false));
                }
                // After every poll, because new tasks may wait for a policy that the labels do not ask for.
                policies.send_replace(Some(PolicyView {
                    services: specs,
                    is_leader: state.leadership.is_leader(),
                }));
                let synced = sync(driver, &served, &mut state).await;
                if let Err(error) = &synced {
                    tracing::debug!(%error, "cannot sync services; will retry");
                }
                // Refresh a valid check after the sync, so that it does not delay a change.
                if state.leadership.needs_refresh() {
                    state.leadership = Leadership::checked(engine.is_leader().await.unwrap_or(false));
                }
                send_view(labels, Some(SwarmView { requested, is_leader: state.leadership.is_leader() }));
                let is_idle = synced.is_ok() && !is_converging && state.is_idle();
                if is_idle { RESYNC_INTERVAL } else { pause(took, state.changed) }
            }
            Ok(None) => {
                send_view(labels, None);
                policies.send_replace(None);
                state.leadership = Leadership::default();
                POLLS.max
            }
            Err(error) => {
                tracing::debug!(%error, "cannot list services; will retry");
                state.leadership = Leadership::default();
                pause(took, state.changed)
            }
        };
        if timeout(pause, updated.notified()).await.is_ok() {
            state.changed = Some(Instant::now());
            sleep(SETTLE_DELAY).await;
        }
    }
}

/// Passes the view to the label sync if it has changed.
fn send_view(labels: &watch::Sender<Option<SwarmView>>, seen: Option<SwarmView>) {
    labels.send_if_modified(|before| {
        let changed = *before != seen;
        *before = seen;
        changed
    });
}

/// The delay until the next poll, given the last poll's duration and the time of the last change.
fn pause(took: Duration, changed: Option<Instant>) -> Duration {
    if is_recent(changed) {
        return POLLS.min;
    }
    POLLS.pause(took)
}

fn is_recent(changed: Option<Instant>) -> bool {
    changed.is_some_and(|changed| changed.elapsed() < FAST_POLL_PERIOD)
}

/// The state of the last sync.
#[derive(Debug, Default)]
struct SyncState {
    /// The services that the cluster is known to have; `None` if it must be queried.
    served: Option<(BTreeMap<String, SwarmService>, Instant)>,
    /// When the swarm's services last changed.
    changed: Option<Instant>,
    /// When the cluster began to lag behind a change that the leader should have applied.
    lagging_since: Option<Instant>,
    /// Whether this host is the swarm leader.
    leadership: Leadership,
}

impl SyncState {
    /// Whether the cluster has the swarm's services, and they have not changed for a while.
    fn is_idle(&self) -> bool {
        self.served.is_some() && self.lagging_since.is_none() && !is_recent(self.changed)
    }
}

/// The result and time of the last leadership check. Cleared when the engine is unreachable, since another host may
/// have become leader.
#[derive(Debug, Default)]
struct Leadership(Option<(bool, Instant)>);

impl Leadership {
    fn checked(is_leader: bool) -> Self {
        Self(Some((is_leader, Instant::now())))
    }

    /// Whether this host is known to be the leader.
    fn is_leader(&self) -> bool {
        self.0.is_some_and(|(is_leader, checked_at)| is_leader && checked_at.elapsed() < LEADERSHIP_TTL)
    }

    fn has_expired(&self) -> bool {
        self.0.is_some_and(|(_, checked_at)| checked_at.elapsed() >= LEADERSHIP_TTL)
    }

    fn needs_refresh(&self) -> bool {
        self.0.is_none_or(|(_, checked_at)| checked_at.elapsed() >= ROLE_INTERVAL)
    }
}

async fn sync<A: AgentApi>(
    driver: &Driver<A>,
    served: &BTreeMap<String, SwarmService>,
    state: &mut SyncState,
) -> Result<(), AgentError> {
    let last = state.served.as_ref().filter(|(_, at)| at.elapsed() < RESYNC_INTERVAL);
    if last.is_some_and(|(last, _)| last == served) {
        return Ok(());
    }
    if state.served.as_ref().is_some_and(|(last, _)| last != served) {
        state.changed = Some(Instant::now());
    }
    // Only the leader applies changes immediately, so only it can diff against its last sync.
    let incremental = last
        .filter(|_| state.leadership.is_leader())
        .and_then(|(last, at)| Some((changes(last, served)?, *at)));
    let is_incremental = incremental.is_some();
    let (steps, at) = match incremental {
        Some(incremental) => incremental,
        None => (compare(driver, served).await?, Instant::now()),
    };
    if !steps.is_empty() && !state.leadership.is_leader() {
        let since = *state.lagging_since.get_or_insert_with(Instant::now);
        if since.elapsed() < LEADER_GRACE {
            return Ok(());
        }
    }
    state.lagging_since = None;
    let mut refused = Vec::new();
    for step in &steps {
        let (id, result) = match step {
            Step::Put(id, put) => (id, driver.agent().put_service(id, put).await),
            Step::Delete(id) => (id, driver.agent().delete_service(id).await),
        };
        match result {
            Ok(()) | Err(AgentError::Missing(_)) => {}
            Err(AgentError::Refused(why)) => refused.push(problem(id, &why)),
            Err(error @ AgentError::Unavailable(_)) => return Err(error),
        }
    }
    state.served = Some((served.clone(), at));
    if !is_incremental {
        driver.set_problems(ProblemCode::ServiceRefused, refused);
    } else if !refused.is_empty() {
        // Force a full sync, which records all problems together.
        state.served = None;
    }
    Ok(())
}

/// A change of the services.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Create or update a service.
    Put(String, ServicePut),
    /// Delete a service.
    Delete(String),
}

/// The steps from the last sync to the swarm's services; `None` if anything but tasks has changed.
fn changes(
    last: &BTreeMap<String, SwarmService>,
    served: &BTreeMap<String, SwarmService>,
) -> Option<Vec<Step>> {
    let same = last.len() == served.len();
    let is_same =
        |(id, served): (&String, &SwarmService)| last.get(id).is_some_and(|last| last.vip == served.vip);
    let changed = served.iter().filter(|(id, served)| last.get(*id) != Some(served));
    (same && served.iter().all(is_same)).then(|| changed.map(|(id, served)| put(id, served, 0)).collect())
}

/// The step that creates or updates a service. See `ServicePut` for `rev`.
fn put(id: &str, served: &SwarmService, rev: u64) -> Step {
    let put = ServicePut {
        rev,
        vips: vec![served.vip.clone()],
        endpoints: served.tasks.iter().cloned().collect(),
        ..ServicePut::default()
    };
    Step::Put(id.to_owned(), put)
}

/// Queries the cluster's services and plans the steps to the swarm's.
async fn compare<A: AgentApi>(
    driver: &Driver<A>,
    served: &BTreeMap<String, SwarmService>,
) -> Result<Vec<Step>, AgentError> {
    let networks = driver.agent().networks().await?;
    let networks = networks.iter().map(|network| network.name.as_str()).collect();
    let existing = driver.agent().services().await?;
    let existing = existing.iter().map(|service| (service.id.as_str(), service)).collect();
    Ok(steps(served, &existing, &networks))
}

/// Plans the steps that make the cluster's services match the swarm's services on our networks.
fn steps(
    served: &BTreeMap<String, SwarmService>,
    existing: &BTreeMap<&str, &ServiceInfo>,
    networks: &BTreeSet<&str>,
) -> Vec<Step> {
    let network = |id: &str| id.split_once('.').map(|(network, _)| network.to_owned());
    let is_ours = |id: &str| network(id).is_some_and(|network| networks.contains(network.as_str()));
    let mut steps = Vec::new();
    for (id, served) in served.iter().filter(|(id, _)| is_ours(id)) {
        let known = existing.get(id.as_str());
        let is_known = known.is_some_and(|known| {
            let tasks: BTreeSet<&str> = known.backends.iter().map(|task| task.ip.as_str()).collect();
            known.vips == [served.vip.as_str()] && tasks.iter().eq(served.tasks.iter())
        });
        if !is_known {
            steps.push(put(id, served, known.map_or(0, |known| known.rev) + 1));
        }
    }
    // Services that users created have no revision.
    let gone = existing.iter().filter(|(id, service)| service.rev != 0 && !served.contains_key(**id));
    steps.extend(gone.map(|(id, _)| Step::Delete((*id).to_owned())));
    steps
}

fn problem(id: &str, why: &str) -> Problem {
    let message = format!("Docker service {id} is not reachable at its VIP: {why}");
    problem::Problem::new(ProblemCode::ServiceRefused, message)
        .with_fix("connect to tasks.NAME until this is fixed")
        .into()
}
