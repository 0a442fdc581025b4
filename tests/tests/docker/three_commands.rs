//! The quick start: one network and two services.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use overlay_lab::docker::{DockerLab, LabOptions, WEB};

use crate::scenario::{all_reach, lab, options, plugin, web_and_clients};

#[test]
fn a_network_and_two_services() -> Result<()> {
    // Install the plugin into an existing swarm, as a user would. The other scenarios install it first.
    let lab = DockerLab::up(&LabOptions { plugin_last: true, ..options("three", 2, true) })?;
    web_and_clients(&lab, 4)?;
    let servers = all_reach(&lab)?;
    let hosts: BTreeSet<usize> = servers.iter().map(|server| server.host).collect();
    ensure!(hosts.len() == 2, "all web servers are on one host: {servers:?}");
    Ok(())
}

/// Docker 29 does not find a network until its driver has allocated it.
#[test]
fn a_service_may_follow_its_network_at_once() -> Result<()> {
    let lab = lab("atonce", 1, true)?;
    let publish: &[&str] = if plugin().is_some() { &["-o", "publish=true"] } else { &[] };
    let mut errors = Vec::new();
    for (index, options) in [&[][..]; 20].into_iter().chain([publish; 10]).enumerate() {
        let name = format!("n{index}");
        lab.network_create(&name, options)?;
        errors.extend(lab.service_create(&name, &name, &["--replicas", "0"], &[WEB]).err());
    }
    ensure!(
        errors.is_empty(),
        "{} of 30 services have failed, the first with: {:#}",
        errors.len(),
        errors[0]
    );
    lab.manager()?.docker(&["service", "scale", "--detach", "n29=1"])?;
    lab.wait_tasks("n29", 1).map(drop)
}
