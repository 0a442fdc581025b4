//! Networks of Docker's built-in overlay driver alongside ours, on the same hosts and UDP port.

use anyhow::{Result, ensure};
use overlay_lab::docker::{BUSYBOX, DockerLab, WEB};

use crate::{
    cli::{is_ours, rows, wait_reported},
    scenario::{reached, swarm},
};

#[test]
fn builtin_overlay_networks_coexist_with_ours() -> Result<()> {
    let lab = swarm("beside")?;
    // Cover both orders: our network first, then a new one of ours while Docker's exists.
    up(&lab, "first", false)?;
    up(&lab, "theirs", true)?;
    check(&lab, &["first", "theirs"])?;
    down(&lab, "first")?;
    check(&lab, &["theirs"])?;
    up(&lab, "second", false)?;
    check(&lab, &["theirs", "second"])
}

#[test]
fn a_vni_of_both_drivers_is_refused_or_reported() -> Result<()> {
    if !is_ours("coexist::a_vni_of_both_drivers_is_refused_or_reported") {
        return Ok(());
    }
    let lab = swarm("vni")?;
    let manager = lab.manager()?;
    let builtin = |name: &str, vni: u32| {
        let option = format!("com.docker.network.driver.overlay.vxlanid_list={vni}");
        manager.docker(&["network", "create", "--driver", "overlay", "--opt", &option, name])
    };
    builtin("theirs", 5000)?;
    lab.network_create("late", &["--opt", "vni=5000"])?;
    wait_reported(manager, "notes", &["network_refused", "VNI 5000", "theirs"])?;
    ensure!(rows(manager, &["network", "list"])?.is_empty(), "the cluster has the network");
    lab.network_remove("late")?;
    lab.network_create("early", &["--opt", "vni=5001"])?;
    wait_reported(manager, "notes", &[])?;
    wait_reported(manager, "problems", &[])?;
    builtin("later", 5001)?;
    start_services(&lab, "early")?;
    start_services(&lab, "later")?;
    for engine in &lab.engines {
        wait_reported(engine, "problems", &["vni_conflict", "VNI 5001", "early", "later"])?;
    }
    check(&lab, &["early", "later"])?;
    down(&lab, "later")?;
    wait_reported(manager, "problems", &[])
}

/// Creates a network with a web server and a client on every host.
fn up(lab: &DockerLab, name: &str, builtin: bool) -> Result<()> {
    if builtin {
        lab.manager()?.docker(&["network", "create", "--driver", "overlay", "--attachable", name])?;
    } else {
        lab.network_create(name, &[])?;
    }
    start_services(lab, name)
}

fn start_services(lab: &DockerLab, name: &str) -> Result<()> {
    let [web, client] = services(name);
    lab.service_create(&web, name, &["--mode", "global"], &[WEB])?;
    lab.service_create(&client, name, &["--mode", "global"], &[BUSYBOX, "sleep", "1000000"])?;
    lab.wait_tasks(&web, 2)?;
    lab.wait_tasks(&client, 2)?;
    Ok(())
}

fn down(lab: &DockerLab, name: &str) -> Result<()> {
    let [web, client] = services(name);
    lab.manager()?.docker(&["service", "rm", &web, &client])?;
    lab.network_remove(name)
}

fn check(lab: &DockerLab, names: &[&str]) -> Result<()> {
    for name in names {
        let [web, client] = services(name);
        reached(lab, &client, &web, name)?;
    }
    Ok(())
}

fn services(network: &str) -> [String; 2] {
    ["web", "client"].map(|service| format!("{network}-{service}"))
}
