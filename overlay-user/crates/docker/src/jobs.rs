//! The background work. Each job compares the cluster with one part of the snapshot.

mod allocated;
mod leadership;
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
    runner::spawn,
    snapshot::{Part, Snapshot},
    watch,
};

pub(super) fn start(driver: &Arc<Driver<impl AgentApi>>) {
    let Snapshot { host_events, swarm_events, node_events, host, inventory, swarm, ports } = &driver.snapshot;
    let always = &Part::default();
    always.set(());
    spawn::<watch::Events>(driver, always, None);
    spawn::<watch::ListHost>(driver, host_events, None);
    spawn::<watch::ListInventory>(driver, host_events, None);
    spawn::<names::Names>(driver, host, None);
    spawn::<lost::LostNetworks>(driver, host, Some(host_events));
    spawn::<missed::Deletes>(driver, always, None);
    spawn::<missed::Endpoints>(driver, host, None);
    spawn::<missed::Ports>(driver, host, Some(host_events));
    spawn::<restarts::Restarts>(driver, inventory, Some(host_events));
    spawn::<report::Review>(driver, host, None);
    spawn::<report::Report>(driver, &driver.findings, None);
    if driver.scope() == Scope::Cluster {
        return spawn::<projects::ListProjects>(driver, inventory, None);
    }
    spawn::<allocated::Allocated>(driver, &driver.allocations, None);
    spawn::<watch::WatchEndpoints>(driver, always, None);
    spawn::<watch::ListSwarm>(driver, swarm_events, None);
    spawn::<services::Services>(driver, swarm, Some(swarm_events));
    spawn::<policy_labels::Policies>(driver, swarm, Some(swarm_events));
    spawn::<publish::Publish>(driver, ports, Some(swarm_events));
    spawn::<mesh::Mesh>(driver, host, None);
    spawn::<managers::Managers>(driver, node_events, None);
    spawn::<leadership::FormerLeader>(driver, always, None);
    spawn::<reallocate::Reallocate>(driver, host_events, None);
}
