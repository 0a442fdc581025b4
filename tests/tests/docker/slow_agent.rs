//! A network that is created while the leader's agent does not respond. By itself, the swarm would repeat its allocation only
//! after five minutes.

use anyhow::{Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, DockerLab, WEB},
    until,
};

use crate::{
    cli::{AGENT, PLUGIN, is_ours, kill, overlay, process, wait_reported},
    scenario::lab,
};

/// Stops the agent, and creates a network and a service of this name. Returns the agent's PID once the allocation has failed.
fn fail_allocation(lab: &DockerLab, name: &str, vni: u32) -> Result<String> {
    let manager = lab.manager()?;
    until("the agent responds", CONVERGE_TIMEOUT, || overlay(manager, &["network", "list"]))?;
    let agent = process(manager, AGENT)?;
    manager.run(&["kill", "-STOP", &agent])?;
    // Only an allocation with a VNI waits for the agent.
    let network = lab.network_create(name, &["-o", &format!("vni={vni}")])?;
    let failure = format!("Failed allocation for network {network}");
    lab.service_create(name, name, &[], &[WEB])?;
    until("the allocation fails", 2 * CONVERGE_TIMEOUT, || {
        ensure!(manager.log().contains(&failure), "the manager has not logged that");
        Ok(())
    })?;
    Ok(agent)
}

#[test]
fn tasks_start_once_the_agent_responds_or_the_plugin_restarts() -> Result<()> {
    if !is_ours("slow_agent::tasks_start_once_the_agent_responds_or_the_plugin_restarts") {
        return Ok(());
    }
    let lab = lab("slow", 1, true)?;
    let manager = lab.manager()?;
    let agent = fail_allocation(&lab, "first", 7001)?;
    manager.run(&["kill", "-CONT", &agent])?;
    lab.wait_tasks("first", 1)?;

    let agent = fail_allocation(&lab, "second", 7002)?;
    kill(manager, PLUGIN)?;
    let _may_have_exited = manager.run(&["kill", "-KILL", &agent]);
    lab.wait_tasks("second", 1)?;

    wait_reported(manager, "notes", &[])?;
    let services = manager.docker(&["service", "ls", "--format", "{{.Name}}"])?;
    ensure!(services.lines().eq(["first", "second"]), "the services are {services:?}");
    Ok(())
}
