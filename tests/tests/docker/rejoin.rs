//! A node that leaves the swarm or a network, and joins it again.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    docker::{BUSYBOX, CONVERGE_TIMEOUT, resolve},
    until,
};

use crate::{
    scenario::{NET, all_reach, lab, web_and_clients},
    steady::Steady,
    tables::no_stale_entries,
};

#[test]
fn rejoined_node_is_reachable() -> Result<()> {
    let lab = lab("rejoin", 3, true)?;
    web_and_clients(&lab, 3)?;
    all_reach(&lab)?;
    let steady = Steady::start(&lab, NET, [0, 1])?;
    lab.leave(2)?;
    lab.wait_tasks("service1", 3)?;
    lab.wait_tasks("service2", 2)?;
    all_reach(&lab)?;
    lab.join(2)?;
    lab.service_scale("service1", 6)?;
    lab.wait_tasks("service1", 6)?;
    lab.wait_tasks("service2", 3)?;
    all_reach(&lab)?;
    no_stale_entries(&lab, NET)?;
    steady.assert_none_lost("rejoin")
}

/// The node leaves the first network with the old task, and at once joins both.
#[test]
fn a_service_that_gains_a_network_keeps_its_name() -> Result<()> {
    // Docker repairs a lost record only with its next bulk sync.
    const GOSSIP_TIMEOUT: Duration = Duration::from_secs(5);
    let lab = lab("netadd", 2, true)?;
    let mut networks = [(lab.network_create("a", &[])?, "a"), (lab.network_create("b", &[])?, "b")];
    // The engine mostly joins them in the order of their IDs.
    networks.sort();
    let [(_, kept), (_, added)] = networks;
    // The new task must wait for this port.
    let port = "--publish=mode=host,published=8080,target=80";
    for (name, node) in [("client", "h1"), ("web", "h2")] {
        let flags = [&format!("--constraint=node.hostname=={node}"), "--stop-signal=KILL", port];
        lab.service_create(name, kept, &flags, &[BUSYBOX, "sleep", "600"])?;
    }
    let (client, mut task) = (lab.wait_tasks("client", 1)?.remove(0), lab.wait_tasks("web", 1)?.remove(0));
    for change in ["--network-add", "--network-rm"].repeat(3) {
        lab.service_update("web", &[change, added])?;
        task = until("a new task", CONVERGE_TIMEOUT, || {
            lab.tasks("web")?.into_iter().find(|new| new.id != task.id).context("there is none")
        })?;
        until(&format!("the name after {change}"), GOSSIP_TIMEOUT, || {
            let resolved = resolve(&lab.engines, &client, "tasks.web")?;
            ensure!(resolved.contains(&task.ip(kept, false)?), "{resolved:?}");
            Ok(())
        })?;
    }
    Ok(())
}
