//! Lists the swarm on a manager. Tasks emit no events, so it is polled while it converges, and for a while after a
//! service, a node or an endpoint has changed.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Result;
use overlay_api::types::ServiceInfo;
use overlay_util::throttle::Throttle;
use tokio::time::Instant;

use crate::{
    agent::AgentApi,
    driver::Driver,
    engine::{Dockerd, EngineError, Networks, SwarmService, Updates},
    runner::{Job, Next, RESYNC_INTERVAL, Turn},
    snapshot::{Listing, PortsView, Snapshot, SwarmView},
};

/// A large swarm is polled less often, but the cluster still learns of changes in time.
const POLLS: Throttle = Throttle { factor: 5, min: Duration::from_millis(400), max: Duration::from_secs(1) };
/// How long to poll at the minimum interval after a change.
const FAST_POLL_PERIOD: Duration = Duration::from_secs(10);
/// The pause between listings of the cluster's endpoints.
const LISTINGS: Throttle =
    Throttle { factor: 50, min: Duration::from_millis(500), max: Duration::from_secs(5) };
/// Interval between checks of whether this host is the leader.
const ROLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a leadership check stays valid. While the engine responds, it is refreshed before then.
const LEADERSHIP_TTL: Duration = Duration::from_secs(10);

/// An endpoint that appears or disappears is the only sign of a task that has exited or restarted on another node.
#[derive(Default)]
pub(crate) struct WatchEndpoints(BTreeSet<[String; 3]>);

impl Job for WatchEndpoints {
    const TASK: &str = "list the cluster's endpoints";
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, _: &mut Turn<()>) -> Result<Next> {
        let start = Instant::now();
        if driver.engine.manager().is_some() {
            let endpoints = driver.agent().endpoints().await?.into_iter();
            let now = endpoints.map(|it| [it.id, it.node, it.name.unwrap_or_default()]).collect();
            if std::mem::replace(&mut self.0, now) != self.0 {
                driver.snapshot.swarm_events.touch();
            }
        }
        Ok(Next::After(LISTINGS.pause(start.elapsed())))
    }
}

#[derive(Default)]
pub(crate) struct ListSwarm {
    updates: Updates,
    networks: Arc<Networks>,
    /// The networks that the services used when those were listed.
    used: BTreeSet<String>,
    /// When the swarm last changed.
    changed: Option<Instant>,
    leadership: Leadership,
}

impl Job for ListSwarm {
    const TASK: &str = "list the swarm's services";
    /// The tasks change this long after their service's event.
    const DEBOUNCE: Duration = Duration::from_millis(100);
    type View = ();

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<()>) -> Result<Next> {
        let (Snapshot { swarm, ports, .. }, start) = (&driver.snapshot, Instant::now());
        let last = swarm.current();
        if last.is_none() {
            self.leadership = Leadership::default();
            if driver.engine.manager().is_some() {
                self.updates
                    .resume(driver.agent().services().await?.into_iter().filter_map(served).collect());
            }
        }
        let listed = self.list(&driver.engine).await.inspect_err(|_| {
            swarm.forget();
            ports.forget();
        });
        let Some(view) = listed? else {
            swarm.0.send_replace(Listing::NoManager);
            ports.0.send_replace(Listing::NoManager);
            return Ok(Next::After(POLLS.max));
        };
        // The jobs would take that network for another driver's.
        if driver.is_allocating() {
            return Ok(Next::After(POLLS.min));
        }
        if turn.is_woken || last.is_some_and(|last| last.services.served != view.services.served) {
            self.changed = Some(Instant::now());
        }
        let is_idle = !view.services.is_converging && !is_recent(self.changed);
        let pause = if is_idle { RESYNC_INTERVAL } else { pause(start.elapsed(), self.changed) };
        let (requested, networks) = (view.services.requested.clone(), Arc::clone(&view.networks));
        let now = PortsView { requested, networks, is_leader: view.is_leader };
        swarm.set(view);
        if ports.current().is_none_or(|last| *last != now) {
            ports.set(now);
        }
        // A valid check is refreshed last, so that it does not delay a change.
        if self.leadership.needs_refresh() {
            self.leadership = Leadership::checked(driver.engine.is_leader().await.unwrap_or(false));
        }
        Ok(Next::After(pause))
    }
}

impl ListSwarm {
    async fn list(&mut self, engine: &Dockerd) -> Result<Option<SwarmView>, EngineError> {
        let Some(services) = engine.services(&mut self.updates).await? else { return Ok(None) };
        if self.leadership.has_expired() {
            self.leadership = Leadership::checked(engine.is_leader().await.unwrap_or(false));
        }
        let with_vips = services.served.keys().filter_map(|id| Some(id.split_once('.')?.0.to_owned()));
        let used: BTreeSet<_> =
            services.specs.values().flat_map(|it| it.networks.clone()).chain(with_vips).collect();
        if used != self.used || used.iter().filter_map(|id| self.networks.get(id)).any(|it| it.is_pending) {
            (self.networks, self.used) = (Arc::new(engine.networks().await?), used);
        }
        Ok(Some(SwarmView {
            services,
            networks: Arc::clone(&self.networks),
            is_leader: self.leadership.is_leader(),
        }))
    }
}

/// A service of the cluster as a manager has written it. Services that users created have no revision.
fn served(service: ServiceInfo) -> Option<(String, SwarmService)> {
    let vip = service.vips.into_iter().next()?;
    let tasks = service.backends.into_iter().map(|backend| backend.ip).collect();
    (service.rev != 0).then_some((service.id, SwarmService { vip, tasks }))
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
        self.0.is_none_or(|(_, checked_at)| checked_at.elapsed() >= LEADERSHIP_TTL)
    }

    fn needs_refresh(&self) -> bool {
        self.0.is_none_or(|(_, checked_at)| checked_at.elapsed() >= ROLE_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn polling_backs_off_on_a_slow_swarm_except_after_a_change() {
        let slow = Duration::from_millis(300);
        assert_eq!(pause(slow, None), POLLS.max);
        assert_eq!(pause(Duration::from_millis(10), None), POLLS.min);
        assert_eq!(pause(slow, Some(Instant::now())), POLLS.min);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leadership_check_expires() {
        let leadership = Leadership::checked(true);
        assert!(leadership.is_leader() && !leadership.needs_refresh());
        sleep(ROLE_INTERVAL).await;
        assert!(leadership.is_leader() && leadership.needs_refresh());
        sleep(LEADERSHIP_TTL).await;
        assert!(!leadership.is_leader());
        assert!(!Leadership::checked(false).is_leader());
        assert!(!Leadership::default().is_leader() && Leadership::default().needs_refresh());
    }
}
