//! Publishes Swarm services on a port of every node, preserving the client IP: by the label `overlay.publish`, and in a
//! network with the option `publish` by their own ports. Runs on managers.
//!
//! This runs separately from the sync of backends, which is time-critical, because publishing a port takes a while.

mod plan;
#[cfg(test)]
mod tests;

use std::{mem::discriminant, sync::Arc};

use anyhow::Result;
use futures_util::future::join_all;
use overlay_api::types::Problem;

pub(crate) use self::plan::read_ports;
use self::plan::{Plan, Step, Swarm};
use crate::{
    agent::{AgentApi, AgentError},
    driver::Driver,
    engine::gateway_rank,
    runner::{Job, Next, RESYNC_INTERVAL, RETRY_INTERVAL, Turn},
    snapshot::PortsView,
};

/// The number of concurrent requests. The agent rewrites its rules once for those that arrive together.
const BATCH: usize = 64;

#[derive(Default)]
pub(super) struct Publish;

impl Job for Publish {
    const TASK: &str = "publish the services' ports";
    type View = PortsView;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<PortsView>) -> Result<Next> {
        let view = Arc::clone(&turn.view);
        let existing = driver.agent().published().await?;
        if view.requested.is_empty() && !existing.iter().any(|port| port.managed) {
            turn.report(None::<Problem>);
            return Ok(Next::After(RESYNC_INTERVAL));
        }
        let (networks, services) = (driver.agent().networks().await?, driver.agent().services().await?);
        let mut egress: Vec<_> = networks.iter().filter(|network| network.egress).collect();
        // Replies leave a task by its default route.
        egress.sort_by_key(|it| {
            gateway_rank(0, it.subnets.iter().any(|subnet| subnet.contains(':')), &it.label)
        });
        let serves_mesh = egress.iter().any(|network| network.publish);
        let is_other = |id: &str| serves_mesh && networks.iter().all(|ours| ours.name != id);
        let others: Vec<_> = view.networks.iter().filter(|(id, _)| is_other(id)).collect();
        let mesh_vni = others.iter().find_map(|(_, other)| other.mesh_vni);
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
        if !(steps.is_empty() || view.is_leader || turn.is_late) {
            return Ok(Next::LeftToLeader);
        }
        let run = async |step: &Step| match step {
            Step::Publish(_, create) => driver.agent().publish_service(create).await,
            Step::Unpublish(id) => driver.agent().unpublish_service(id).await,
        };
        let kinds = steps.chunk_by(|one, next| discriminant(one) == discriminant(next));
        for (number, batch) in kinds.flat_map(|steps| steps.chunks(BATCH)).enumerate() {
            if number > 0 && turn.is_outdated() {
                return Ok(Next::Retry);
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
        turn.report(problems);
        let is_unnamed = egress.iter().any(|network| network.label.is_none());
        Ok(Next::After(if is_pending || is_unnamed { RETRY_INTERVAL } else { RESYNC_INTERVAL }))
    }
}
