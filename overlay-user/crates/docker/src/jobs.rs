//! The background work. Each job compares the cluster with one part of the snapshot. A job may send the engine a
//! command, but only `watch` queries the engine.

mod allocated;
mod freed;
mod leadership;
mod links;
mod lost;
mod managers;
mod mesh;
mod missed;
mod names;
mod policy_labels;
mod projects;
mod publish;
mod reallocate;
mod report;
mod restarts;
mod services;

use std::sync::Arc;

pub(super) use self::{
    policy_labels::{forwarded_queries, is_audited, is_like_rule_label, read_rules},
    publish::read_ports,
};
use super::{
    agent::AgentApi,
    driver::{Driver, Scope},
    runner::{Running, spawn},
    snapshot::{Part, Snapshot},
    watch,
};

pub(super) fn start(driver: &Arc<Driver<impl AgentApi>>) -> Vec<Running> {
    let Snapshot { host_events, host, inventory, orphans, failed_restarts, .. } = &driver.snapshot;
    let always = &Part::default();
    always.set(());
    let mut running = vec![
        spawn::<watch::Events>(driver, always, None),
        spawn::<watch::ListHost>(driver, host_events, None),
        spawn::<watch::ListInventory>(driver, host_events, None),
        spawn::<watch::ListOrphans>(driver, host, Some(host_events)),
        spawn::<watch::ListFailedRestarts>(driver, inventory, Some(host_events)),
        spawn::<names::Names>(driver, &driver.snapshot.identifiable, None),
        spawn::<lost::LostNetworks>(driver, host, Some(host_events)),
        spawn::<missed::Deletes>(driver, always, None),
        spawn::<missed::Endpoints>(driver, orphans, None),
        spawn::<missed::Ports>(driver, orphans, Some(host_events)),
        spawn::<restarts::Restarts>(driver, failed_restarts, Some(host_events)),
        spawn::<report::Review>(driver, host, None),
        spawn::<report::Report>(driver, &driver.findings, None),
    ];
    running.extend(match driver.scope() {
        Scope::Cluster => vec![
            spawn::<watch::ListBooting>(driver, &driver.snapshot.unlisted, None),
            spawn::<projects::ListProjects>(driver, inventory, None),
        ],
        Scope::Swarm => start_swarm_jobs(driver, always),
    });
    running
}

fn start_swarm_jobs(driver: &Arc<Driver<impl AgentApi>>, always: &Part<()>) -> Vec<Running> {
    let parts = &driver.snapshot;
    let Snapshot { host_events, swarm_events, node_events, .. } = parts;
    vec![
        spawn::<watch::WatchEndpoints>(driver, always, None),
        spawn::<watch::ListSwarm>(driver, swarm_events, None),
        spawn::<watch::ListManagers>(driver, node_events, None),
        spawn::<watch::CheckLeadership>(driver, always, None),
        spawn::<watch::CheckAllocator>(driver, host_events, None),
        spawn::<allocated::Allocated>(driver, &driver.allocations, None),
        spawn::<freed::FreedNetworks>(driver, &parts.swarm, None),
        spawn::<services::Services>(driver, &parts.swarm, Some(swarm_events)),
        spawn::<policy_labels::Policies>(driver, &parts.swarm, Some(swarm_events)),
        spawn::<publish::Publish>(driver, &parts.ports, Some(swarm_events)),
        spawn::<mesh::Mesh>(driver, &parts.host, None),
        spawn::<managers::Managers>(driver, &parts.managers, None),
        spawn::<leadership::FormerLeader>(driver, &parts.may_lead, None),
        spawn::<reallocate::Reallocate>(driver, &parts.failed_allocations, Some(host_events)),
    ]
}
