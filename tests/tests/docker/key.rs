//! The cluster key is distributed to the nodes of the swarm only.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, DockerLab},
    until,
};

use crate::{
    cli::{binary, is_ours, overlay, text},
    scenario::lab,
};

/// The paths of a node's keyring and of the plugin's log.
const KEYS: &str = "/var/lib/overlay/keyring.json";
const LOG: &str = "/var/lib/overlay/overlay.log";

#[test]
fn only_swarm_nodes_receive_the_cluster_key() -> Result<()> {
    if !is_ours("key::only_swarm_nodes_receive_the_cluster_key") {
        return Ok(());
    }
    let lab = lab("key", 3, true)?;
    removed_worker(&lab)?;
    worker_of_a_locked_swarm(&lab)?;
    changed_setting(&lab)
}

/// A worker that the manager removed while its plugin was disabled.
fn removed_worker(lab: &DockerLab) -> Result<()> {
    for host in [1, 2] {
        has_key(lab, host)?;
        delete_key(lab, host)?;
    }
    lab.manager()?.docker(&["node", "rm", "--force", "h3"])?;
    for host in [1, 2] {
        enable(lab, host)?;
    }
    // Control: the worker that is still a member gets the key.
    has_key(lab, 1)?;
    wait_logged(lab, 2, &["is no longer in the swarm; join it to the swarm again"])?;
    ensure!(!lab.engine(2)?.path(KEYS).exists(), "a node that was removed has a key");
    Ok(())
}

/// With autolock, managers cannot prove their identity, so the worker's key must be set manually.
fn worker_of_a_locked_swarm(lab: &DockerLab) -> Result<()> {
    lab.manager()?.docker(&["swarm", "update", "--autolock=true"])?;
    let token = lab.manager()?.run(&[&binary()?, "cluster", "token"])?;
    delete_key(lab, 1)?;
    enable(lab, 1)?;
    wait_logged(
        lab,
        1,
        &[
            "the manager 10.77.0.1",
            "check its log, or set the key: docker plugin set PLUGIN KEY=/PATH/TO/TOKEN",
        ],
    )?;
    wait_logged(lab, 0, &["is encrypted, because the swarm locks its managers (autolock)"])?;
    ensure!(!lab.engine(1)?.path(KEYS).exists(), "a locked manager handed out the key");
    set_key(lab, &token)
}

/// The worker has a keyring, but has missed a rotation.
fn changed_setting(lab: &DockerLab) -> Result<()> {
    let (manager, worker) = (lab.manager()?, lab.engine(1)?);
    let key_in_use = |engine| overlay(engine, &["cluster", "key", "list"]).map(|keys| keys[0]["id"].clone());
    let old = key_in_use(worker)?;
    worker.docker(&["plugin", "disable", "--force", &lab.driver])?;
    until("the manager is alone", CONVERGE_TIMEOUT, || {
        let nodes = overlay(manager, &["node", "list"])?;
        let mut others = nodes.as_array().into_iter().flatten().filter(|node| node["state"] != "self");
        others.try_for_each(|node| overlay(manager, &["node", "forget", text(node, "name")]).map(drop))
    })?;
    let new = overlay(manager, &["cluster", "key", "install"])?;
    overlay(manager, &["cluster", "key", "use", text(&new, "id")])?;
    enable(lab, 1)?;
    let kept = until("the worker's agent runs", CONVERGE_TIMEOUT, || key_in_use(worker))?;
    ensure!(kept == old, "control: the unchanged setting gives the key {kept}");
    set_key(lab, &manager.run(&[&binary()?, "cluster", "token"])?)?;
    ensure!(key_in_use(worker)? == new["id"], "the changed setting is ignored");
    Ok(())
}

/// Restarts the first worker's plugin with a token in `KEY`.
fn set_key(lab: &DockerLab, token: &str) -> Result<()> {
    let worker = lab.engine(1)?;
    worker.docker(&["plugin", "disable", "--force", &lab.driver])?;
    worker.docker(&["plugin", "set", &lab.driver, &format!("KEY={token}")])?;
    enable(lab, 1)?;
    has_key(lab, 1)
}

/// Waits until a host has a key and its agent knows the other nodes.
fn has_key(lab: &DockerLab, host: usize) -> Result<()> {
    let engine = lab.engine(host)?;
    until(&format!("{} is in the cluster", engine.name), CONVERGE_TIMEOUT, || {
        ensure!(engine.path(KEYS).exists(), "it has no key");
        let status = overlay(engine, &["status"])?;
        ensure!(text(&status, "state") == "healthy", "its status is {status}");
        let nodes = overlay(engine, &["node", "list"])?;
        let count = nodes.as_array().map_or(0, Vec::len);
        ensure!(count > 1, "it knows only {nodes}");
        Ok(())
    })
}

/// Disables a host's plugin and deletes its key. Also deletes its log, so that later checks see only new lines.
fn delete_key(lab: &DockerLab, host: usize) -> Result<()> {
    let engine = lab.engine(host)?;
    engine.docker(&["plugin", "disable", "--force", &lab.driver])?;
    fs::remove_file(engine.path(LOG)).context("cannot remove the log")?;
    fs::remove_file(engine.path(KEYS)).context("cannot remove the keys")
}

fn enable(lab: &DockerLab, host: usize) -> Result<()> {
    lab.engine(host)?.docker(&["plugin", "enable", &lab.driver]).map(drop)
}

/// Waits until the log of a host's plugin contains all of `words`.
fn wait_logged(lab: &DockerLab, host: usize, words: &[&str]) -> Result<()> {
    let engine = lab.engine(host)?;
    until(&format!("the plugin of {} logs why it has no key", engine.name), CONVERGE_TIMEOUT, || {
        let log = fs::read_to_string(engine.path(LOG)).context("there is no log")?;
        let last: Vec<&str> = log.lines().rev().take(20).collect();
        ensure!(words.iter().all(|word| log.contains(word)), "its log ends with {last:#?}");
        Ok(())
    })
}
