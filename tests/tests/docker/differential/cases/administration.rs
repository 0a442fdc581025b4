//! The procedures of Docker's guide "Administer and maintain a swarm of Docker Engines", and of the pages it links.

use anyhow::{Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, DockerLab, Engine, StopSignal},
    until,
};

use super::{Case, EMPTY};
use crate::addresses::transfer_leadership;

const STATE: &str = "/var/lib/docker/swarm";

const fn case(name: &'static str, procedure: fn(&DockerLab) -> Result<()>) -> Case {
    Case {
        name,
        commands: &["h1 {network} @n", "h1 {service} --name @web --network @n --mode global web:test"],
        containers: 2,
        names: &["@web", "tasks.@web"],
        procedure: Some(procedure),
        ..EMPTY
    }
}

pub(super) const CASES: &[Case] = &[
    case("admin_drain", drain),
    case("admin_promote_and_demote", |lab| {
        transfer_leadership(lab, 1, 0)?;
        transfer_leadership(lab, 0, 1)
    }),
    case("admin_remove_a_node", |lab| {
        lab.leave(1)?;
        lab.join(1)
    }),
    case("admin_rotate_the_ca", rotate_ca),
    case("admin_restore_a_backup", restore_backup),
    case("admin_recover_from_losing_the_quorum", recover_quorum),
    case("admin_lock_and_unlock", lock_and_unlock),
];

pub(super) fn drain(lab: &DockerLab) -> Result<()> {
    let (manager, worker) = (lab.manager()?, lab.engine(1)?);
    manager.docker(&["node", "update", "--availability", "drain", &worker.name])?;
    until("the node is empty", CONVERGE_TIMEOUT, || {
        ensure!(worker.docker(&["ps", "--quiet"])?.is_empty(), "it has tasks");
        Ok(())
    })?;
    manager.docker(&["node", "update", "--availability", "active", &worker.name]).map(drop)
}

fn rotate_ca(lab: &DockerLab) -> Result<()> {
    lab.manager()?.docker(&["swarm", "ca", "--rotate", "--quiet"]).map(drop)
}

fn restore_backup(lab: &DockerLab) -> Result<()> {
    let manager = lab.manager()?;
    while_stopped(manager, &format!("cp -a {STATE} {STATE}.backup"))?;
    lab.wait_ready(1)?;
    while_stopped(manager, &format!("rm -r {STATE} && mv {STATE}.backup {STATE}"))?;
    force_new_cluster(manager)?;
    lab.wait_ready(1)
}

fn recover_quorum(lab: &DockerLab) -> Result<()> {
    let (manager, lost) = (lab.manager()?, lab.engine(1)?);
    let id = lost.docker(&["info", "--format", "{{.Swarm.NodeID}}"])?;
    manager.docker(&["node", "promote", &id])?;
    until("it is a manager", CONVERGE_TIMEOUT, || lost.docker(&["node", "ls"]))?;
    while_stopped(lost, &format!("rm -r {STATE}"))?;
    force_new_cluster(manager)?;
    until("the lost manager is removed", CONVERGE_TIMEOUT, || {
        manager.docker(&["node", "rm", "--force", &id])
    })?;
    lab.join(1)
}

fn lock_and_unlock(lab: &DockerLab) -> Result<()> {
    let manager = lab.manager()?;
    manager.docker(&["swarm", "update", "--autolock=true"])?;
    let key = manager.docker(&["swarm", "unlock-key", "--quiet"])?;
    manager.restart(StopSignal::Term)?;
    ensure!(manager.docker(&["node", "ls"]).is_err(), "control: the swarm is not locked");
    let unlock = "echo \"$0\" | docker swarm unlock";
    manager.run(&["sh", "-c", unlock, &key])?;
    lab.wait_ready(1)?;
    manager.docker(&["swarm", "update", "--autolock=false"]).map(drop)
}

fn while_stopped(engine: &Engine, script: &str) -> Result<()> {
    engine.stop(StopSignal::Term)?;
    engine.run(&["sh", "-c", script])?;
    engine.start()?;
    engine.wait()
}

/// dockerd closes its old network agent in the background, and may do so after it has joined the new cluster
/// (`agentClose` in libnetwork). It then refuses the swarm networks of every driver until it restarts.
fn force_new_cluster(manager: &Engine) -> Result<()> {
    let address = manager.address.to_string();
    manager.docker(&["swarm", "init", "--force-new-cluster", "--advertise-addr", &address])?;
    manager.restart(StopSignal::Term)
}
