//! Our published ports beside Docker's routing mesh, which needs IPVS.

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, WEB},
    until,
};

use crate::{
    cli::{is_ours, overlay},
    egress::client_address,
    external::{CLIENT, ECHO_CLIENT, external_client, with_client},
    ipvs::runs_with_ipvs,
    scenario::{NET, swarm},
};

#[test]
fn a_node_without_the_plugin_uses_the_mesh_unless_rules_forbid_it() -> Result<()> {
    const NAME: &str = "publish::mesh::a_node_without_the_plugin_uses_the_mesh_unless_rules_forbid_it";
    if !is_ours(NAME) || !runs_with_ipvs(NAME) {
        return Ok(());
    }
    let lab = with_client(swarm("mesh")?)?;
    let (manager, worker) = (lab.manager()?, lab.engine(1)?);
    worker.docker(&["plugin", "disable", "--force", &lab.driver])?;
    until("the agent is ready", CONVERGE_TIMEOUT, || overlay(manager, &["network", "list"]))?;
    lab.network_create(NET, &["--opt", "publish"])?;
    let options = ["--endpoint-mode", "vip", "--constraint", "node.hostname==h1", "--publish", "8080:80"];
    lab.service_create("web", NET, &options, &[WEB, "sh", "-c", ECHO_CLIENT])?;
    lab.wait_tasks("web", 1)?;
    let seen = |host| client_address(external_client(&lab), lab.engine(host)?.address, 8080);
    let ours = || {
        until("our port responds", CONVERGE_TIMEOUT, || {
            ensure!(seen(0)? == CLIENT.to_string(), "the mesh responds");
            Ok(())
        })
    };
    let masqueraded = until("the mesh responds", 2 * CONVERGE_TIMEOUT, || seen(1))?;
    ensure!(masqueraded != CLIENT.to_string(), "control: the mesh hides the client");
    let rules = manager.run(&["iptables", "--wait", "-t", "nat", "--list-rules", "DOCKER-INGRESS"])?;
    ensure!(rules.contains("8080"), "control: Docker has no rule for the port: {rules}");
    ours()?;
    lab.service_update("web", &["--label-add", &format!("overlay.allow-from={CLIENT} 80")])?;
    until("the mesh no longer responds", CONVERGE_TIMEOUT, || seen(1).err().context("it does"))?;
    ours()?;
    lab.service_update("web", &["--label-rm", "overlay.allow-from"])?;
    until("the mesh responds again", CONVERGE_TIMEOUT, || seen(1)).map(drop)
}
