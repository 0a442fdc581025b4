//! A network that is created while the leader's agent does not respond. By itself, the swarm would repeat its allocation only
//! after five minutes.

use anyhow::{Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, DockerLab, WEB},
    until,
};
use serde_json::json;

use crate::{
    cli::{AGENT, PLUGIN, is_ours, kill, overlay, process, wait_reported},
    scenario::lab,
};

/// Stops the agent, and deploys a stack of this name. Returns the agent's PID once the allocation has failed.
fn fail_allocation(lab: &DockerLab, name: &str, vni: u32) -> Result<String> {
    let manager = lab.manager()?;
    until("the agent responds", CONVERGE_TIMEOUT, || overlay(manager, &["network", "list"]))?;
    let agent = process(manager, AGENT)?;
    manager.run(&["kill", "-STOP", &agent])?;
    // Only an allocation with a VNI waits for the agent. Until it ends, Docker 29.7 refuses `service create`, but no stack.
    let stack = json!({
        "version": "3.7",
        "services": { "web": { "image": WEB, "deploy": { "endpoint_mode": "dnsrr" } } },
        "networks": { "default": { "driver": lab.driver, "driver_opts": { "vni": vni.to_string() } } },
    });
    manager.stack_deploy(name, &stack.to_string())?;
    let network = manager.docker(&["network", "ls", "--quiet", "--filter", &format!("name={name}")])?;
    let failure = format!("Failed allocation for network {network}");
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
    lab.wait_tasks("first_web", 1)?;

    let agent = fail_allocation(&lab, "second", 7002)?;
    kill(manager, PLUGIN)?;
    let _may_have_exited = manager.run(&["kill", "-KILL", &agent]);
    lab.wait_tasks("second_web", 1)?;

    wait_reported(manager, "notes", &[])?;
    let services = manager.docker(&["service", "ls", "--format", "{{.Name}}"])?;
    ensure!(services.lines().eq(["first_web", "second_web"]), "the services are {services:?}");
    Ok(())
}
