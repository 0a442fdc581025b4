//! A manager that gets the plugin only after it has become the leader.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, WEB},
    figure, until,
};

use crate::{
    addresses::transfer_leadership,
    cli::{is_ours, rows, text, wait_reported},
    scenario::{NET, lab},
};

#[test]
fn a_leader_without_the_plugin_is_reported_and_running_tasks_keep_their_addresses() -> Result<()> {
    if !is_ours("managers::a_leader_without_the_plugin_is_reported_and_running_tasks_keep_their_addresses") {
        return Ok(());
    }
    let lab = lab("managers", 2, true)?;
    let (first, second) = (lab.engine(0)?, lab.engine(1)?);
    second.docker(&["plugin", "disable", "--force", &lab.driver])?;
    lab.network_create(NET, &[])?;
    lab.service_create("old", NET, &["--replicas", "4", "--constraint", "node.hostname==h1"], &[WEB])?;
    lab.service_create("new", NET, &["--replicas", "0", "--constraint", "node.hostname==h2"], &[WEB])?;
    let old = lab.wait_tasks("old", 4)?;
    wait_reported(first, "notes", &[])?;
    first.docker(&["node", "promote", "h2"])?;
    wait_reported(first, "notes", &["manager_without_plugin", "h2"])?;
    transfer_leadership(&lab, 1, 0)?;
    second.docker(&["plugin", "enable", &lab.driver])?;
    wait_reported(first, "notes", &[])?;
    second.docker(&["service", "scale", "--detach", "new=4"])?;
    // Once something is released, the leader allocates the network, and then its old and new tasks in random order.
    second.docker(&["network", "create", "--driver", "overlay", "other"])?;
    second.docker(&["network", "rm", "other"])?;
    let new = until("the new tasks run", 4 * CONVERGE_TIMEOUT, || {
        let new = lab.tasks("new")?;
        ensure!(new.len() == 4, "{}", second.docker(&["service", "ps", "--no-trunc", "new"])?);
        Ok(new)
    })?;
    let ips = old.iter().chain(&new).map(|task| task.ip(NET, false)).collect::<Result<BTreeSet<_>>>()?;
    ensure!(ips.len() == 8, "the eight tasks have the addresses {ips:?}");
    let endpoints = rows(first, &["endpoint", "list"])?;
    let ready = endpoints.iter().filter(|row| text(row, "service") == "old" && text(row, "state") == "ready");
    ensure!(ready.count() == 4, "the endpoints are {endpoints:?}");
    let failed = second.docker(&["service", "ps", "--no-trunc", "--format", "{{.Error}}", "new"])?;
    figure(
        "managers",
        "tasks refused for an address in use",
        failed.matches("is in use by container").count(),
    );
    Ok(())
}
