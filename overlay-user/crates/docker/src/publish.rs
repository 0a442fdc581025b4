//! Publishes Swarm services on a port of every node, preserving the client IP: by the label `overlay.publish`, and in a
//! network with the option `publish` by their own ports. Runs on managers.
//!
//! This runs separately from the sync of backends, which is time-critical, because publishing a port takes a while.

mod plan;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem::discriminant, time::Duration};

use futures_util::future::join_all;
use overlay_model::problem::ProblemCode;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

pub(super) use self::plan::read_ports;
use self::plan::{Plan, Step, Swarm};
use super::{
    agent::{AgentApi, AgentError},
    driver::Driver,
    engine::{Dockerd, Requested},
};

/// How long other managers leave a change to the leader. Two managers writing at once could apply states out of order.
pub(super) const LEADER_GRACE: Duration = Duration::from_secs(3);
/// Interval between full resyncs while the services are unchanged.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Delay before retrying work that could not be done yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of concurrent requests. The agent rewrites its rules once for those that arrive together.
const BATCH: usize = 64;

/// A manager's view of the swarm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SwarmView {
    /// The services that request published ports, by name.
    pub(super) requested: BTreeMap<String, Requested>,
    /// Whether this host is the swarm leader.
    pub(super) is_leader: bool,
}

/// Keeps the published ports in sync forever. Idle while there is no view, which means that this host is not a manager.
pub(super) async fn run<A: AgentApi>(
    engine: &Dockerd,
    driver: &Driver<A>,
    mut view: watch::Receiver<Option<SwarmView>>,
) {
    let mut is_late = false;
    loop {
        let now = view.borrow_and_update().clone();
        let pause = match now {
            Some(now) => match sync(engine, driver, &now, now.is_leader || is_late, || {
                view.has_changed().unwrap_or_default()
            })
            .await
            {
                Ok(Progress::Done) => RESYNC_INTERVAL,
                Ok(Progress::LeftToLeader) => {
                    sleep(LEADER_GRACE).await;
                    is_late = true;
                    continue;
                }
                Ok(Progress::Pending) => RETRY_INTERVAL,
                Err(error) => {
                    tracing::debug!(%error, "cannot sync published ports; will retry");
                    RETRY_INTERVAL
                }
            },
            None => {
                driver.set_problems(ProblemCode::PublishRefused, Vec::new());
                RESYNC_INTERVAL
            }
        };
        is_late = false;
        // The sender lives as long as this task.
        let _changed_or_time = timeout(pause, view.changed()).await;
    }
}

/// The result of one sync.
enum Progress {
    Done,
    /// The changes are left to the leader, for a grace period.
    LeftToLeader,
    /// A service does not exist yet, a network has no name yet, or a change is to be verified.
    Pending,
}

async fn sync<A: AgentApi>(
    engine: &Dockerd,
    driver: &Driver<A>,
    view: &SwarmView,
    may_apply: bool,
    is_outdated: impl Fn() -> bool,
) -> anyhow::Result<Progress> {
    let existing = driver.agent().published().await?;
    if view.requested.is_empty() && !existing.iter().any(|port| port.managed) {
        driver.set_problems(ProblemCode::PublishRefused, Vec::new());
        return Ok(Progress::Done);
    }
    let (networks, services) = (driver.agent().networks().await?, driver.agent().services().await?);
    let mut egress: Vec<_> = networks.iter().filter(|network| network.egress).collect();
    // Replies leave a task by its default route, for which Docker prefers dual-stack networks, then the first by name.
    egress
        .sort_by_key(|network| (!network.subnets.iter().any(|subnet| subnet.contains(':')), &network.label));
    let (mut others, mut mesh_vni) = (BTreeMap::new(), None);
    if egress.iter().any(|network| network.publish) {
        others = engine.network_specs().await?;
        mesh_vni = others.values().find_map(|other| other.mesh_vni);
        others.retain(|id, _| networks.iter().all(|ours| ours.name != *id));
    }
    let with_gateway = others.iter().filter(|(_, other)| !(other.is_builtin || other.options.internal));
    let swarm = Swarm {
        requested: &view.requested,
        egress: egress.iter().map(|network| (network.name.as_str(), network.publish)).collect(),
        foreign: with_gateway.map(|(id, other)| (id.as_str(), other.name.as_str())).collect(),
        foreign_subnets: others.iter().map(|(id, other)| (id.as_str(), &other.subnets[..])).collect(),
        services: services
            .iter()
            .map(|service| (service.id.as_str(), service.vips.iter().any(|vip| !vip.contains(':'))))
            .collect(),
        mesh_vni,
    };
    let Plan { steps, mut problems, mut is_pending } = swarm.plan(&existing);
    if !steps.is_empty() && !may_apply {
        return Ok(Progress::LeftToLeader);
    }
    let run = async |step: &Step| match step {
        Step::Publish(_, create) => driver.agent().publish_service(create).await,
        Step::Unpublish(id) => driver.agent().unpublish_service(id).await,
    };
    let kinds = steps.chunk_by(|one, next| discriminant(one) == discriminant(next));
    for (number, batch) in kinds.flat_map(|steps| steps.chunks(BATCH)).enumerate() {
        if number > 0 && is_outdated() {
            return Ok(Progress::Pending);
        }
        for (result, step) in join_all(batch.iter().map(run)).await.into_iter().zip(batch) {
            match (result, step) {
                (Err(error @ AgentError::Unavailable(_)), _) => return Err(error.into()),
                (Err(AgentError::Refused(why)), Step::Publish(name, create)) => {
                    problems.push(swarm.refusal(name, create.mesh_vni.is_some(), &why.into()));
                }
                // The sync of services may have deleted this one meanwhile, and with it the port.
                _ => is_pending = true,
            }
        }
    }
    // A range of ports may be refused for one reason.
    problems.dedup();
    driver.set_problems(ProblemCode::PublishRefused, problems);
    let is_unnamed = egress.iter().any(|network| network.label.is_none());
    Ok(if is_pending || is_unnamed { Progress::Pending } else { Progress::Done })
}
