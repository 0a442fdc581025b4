//! Crashes of the plugin's processes under steady traffic.

use anyhow::{Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, DockerLab, WEB},
    full, until,
};
use serde_json::Value;

use crate::{
    cli::{AGENT, PLUGIN, is_ours, kill, overlay, process, rows, status_field, text},
    scenario::{NET, swarm},
    steady::Steady,
};

#[test]
fn a_network_that_the_driver_has_lost_is_named_until_its_containers_stop() -> Result<()> {
    if !is_ours("plugin_crash::a_network_that_the_driver_has_lost_is_named_until_its_containers_stop") {
        return Ok(());
    }
    let lab = swarm("forgot")?;
    let worker = lab.engine(1)?;
    let wait_named = |engine, expected: bool| {
        until(&format!("the network is named: {expected}"), CONVERGE_TIMEOUT, || {
            let reported = status_field(engine, "problems")?;
            ensure!(reported.contains("state_lost") == expected, "status reports {reported}");
            Ok(())
        })
    };
    let start = |name| worker.docker(&["run", "--detach", "--name", name, "--network", NET, WEB]);
    lab.network_create(NET, &["--attachable"])?;
    start("first")?;
    wait_named(worker, false)?;
    // A running plugin would write its state again when it learns more about the container.
    worker.run(&["kill", "-STOP", &process(worker, PLUGIN)?])?;
    for name in ["docker.json", "docker.json.bak"] {
        std::fs::write(worker.path(format!("/var/lib/overlay/{name}")), "")?;
    }
    kill(worker, PLUGIN)?;
    wait_named(worker, true)?;
    wait_named(lab.manager()?, false)?;
    worker.docker(&["rm", "--force", "first"])?;
    until("the engine has removed the network from the worker", CONVERGE_TIMEOUT, || {
        ensure!(!worker.docker(&["network", "ls"])?.contains(NET), "it is there");
        Ok(())
    })?;
    start("second")?;
    wait_named(worker, false)
}

/// Kills the agent and then the plugin. Each must be restarted with the same endpoints.
pub(crate) fn crash_and_recover(lab: &DockerLab, steady: &Steady) -> Result<()> {
    let before = until("all hosts have the same endpoints", CONVERGE_TIMEOUT, || endpoints(lab))?;
    ensure!(!before.is_empty(), "there are no endpoints");
    // Kill only the agent. The plugin restarts it.
    let hosts: &[usize] = if full() { &[1, 0] } else { &[1] };
    for &host in hosts {
        let former = kill(lab.engine(host)?, AGENT)?;
        wait_recovered(lab, host, &former, &before)?;
        steady.check_flowing()?;
    }
    // Kill the whole plugin. The engine restarts it.
    let former = process(lab.engine(1)?, AGENT)?;
    kill(lab.engine(1)?, PLUGIN)?;
    wait_recovered(lab, 1, &former, &before)?;
    steady.check_flowing()
}

/// Waits until a new agent is healthy and has the same endpoints as before.
fn wait_recovered(lab: &DockerLab, host: usize, former: &str, before: &[String]) -> Result<()> {
    let engine = lab.engine(host)?;
    until(&format!("a new agent on {}", engine.name), CONVERGE_TIMEOUT, || {
        let now = process(engine, AGENT)?;
        ensure!(now != former, "the killed agent is still running");
        let status = overlay(engine, &["status"])?;
        ensure!(text(&status, "state") == "healthy", "its status is {status}");
        let after = endpoints(lab)?;
        ensure!(after == before, "the endpoints are {after:?}, not {before:?}");
        Ok(())
    })
}

/// The endpoints that all hosts agree on. Fails if they differ.
fn endpoints(lab: &DockerLab) -> Result<Vec<String>> {
    let of = |row: &Value| ["id", "node", "mac"].map(|key| text(row, key)).join(" ");
    let mut per_host = Vec::new();
    for engine in &lab.engines {
        let mut rows: Vec<String> = rows(engine, &["endpoint", "list"])?.iter().map(of).collect();
        rows.sort();
        per_host.push(rows);
    }
    ensure!(
        per_host.windows(2).all(|pair| pair[0] == pair[1]),
        "the hosts have different endpoints: {per_host:?}"
    );
    Ok(per_host.pop().unwrap_or_default())
}
