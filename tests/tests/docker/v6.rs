//! IPv6 networks with the plugin's IPAM driver. Docker's own allocator hands out the same addresses on every host.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use ipnet::IpNet;
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, Container, DockerLab, StopSignal, WEB},
    skip, until,
};
use serde_json::{Value, json};

use crate::{
    addresses::{allocated, network},
    cli::{is_ours, rows},
    external::{ECHO_CLIENT, wait_published, with_client},
    scenario::{NET, all_reach, plugin, services, swarm},
};

#[test]
fn services_reach_each_other_over_v6() -> Result<()> {
    if plugin().is_none() {
        skip(
            "v6::services_reach_each_other_over_v6",
            "with its own driver, Docker 20.10 gives tasks on two nodes the same IPv6 address",
        );
        return Ok(());
    }
    let lab = swarm("six")?;
    network(&lab)?;
    services(&lab, NET, 4)?;
    all_reach(&lab)?;
    over_v6(&lab)?;
    // A restarted manager requests the addresses of all tasks again. Check by address only: afterwards an engine can
    // miss the other's DNS names for more than 30 s, regardless of the driver.
    lab.manager()?.restart(StopSignal::Term)?;
    lab.wait_tasks("service1", 4)?;
    lab.wait_tasks("service2", 2)?;
    over_v6(&lab)?;
    ensure!(!allocated(&lab, 0)?.is_empty(), "control: the manager has allocated nothing");
    lab.manager()?.docker(&["service", "rm", "service1", "service2"])?;
    lab.network_remove(NET)?;
    until("all addresses are released", CONVERGE_TIMEOUT, || {
        for host in [0, 1] {
            let pools = allocated(&lab, host)?;
            ensure!(pools.is_empty(), "h{} has allocated {}", host + 1, json!(pools));
        }
        Ok(())
    })
}

#[test]
fn published_ports_of_a_dual_stack_network_are_ipv4() -> Result<()> {
    if !is_ours("v6::published_ports_of_a_dual_stack_network_are_ipv4") {
        return Ok(());
    }
    let lab = &with_client(swarm("sixports")?)?;
    let manager = lab.manager()?;
    for engine in &lab.engines {
        engine.netns.sysctl("net/ipv6/conf/all/forwarding", "1")?;
    }
    let subnets =
        "--ipv6 --subnet 10.9.0.0/24 --ip-range 10.9.0.128/25 --subnet fd00:9::/64 -o publish --ipam-driver";
    lab.network_create(NET, &[&subnets.split(' ').collect::<Vec<_>>()[..], &[&lab.driver]].concat())?;
    // The allocator tries the IPv6 pool first for about one in eight.
    for number in 0..48 {
        lab.service_create(&format!("s{number}"), NET, &["--endpoint-mode=vip", "--replicas=0"], &[WEB])?;
    }
    lab.service_create(
        "web",
        NET,
        &["--endpoint-mode=vip", "--publish=8080:80"],
        &[WEB, "sh", "-c", ECHO_CLIENT],
    )?;
    wait_published(lab, 8080)?;
    let range: IpNet = "10.9.0.128/25".parse()?;
    let vips: Vec<_> =
        rows(manager, &["service", "list"])?.iter().map(|row| row["vips"][0].clone()).collect();
    let is_in_range = |vip: &&Value| {
        vip.as_str().and_then(|vip| vip.parse::<IpAddr>().ok()).is_some_and(|vip| range.contains(&vip))
    };
    ensure!(vips.iter().filter(is_in_range).count() == 49, "the VIPs are {vips:?}");
    manager.run(&["sh", "-c", "docker service rm $(docker service ls --quiet)"])?;
    lab.network_remove(NET)?;
    until("all addresses are released", CONVERGE_TIMEOUT, || {
        ensure!(allocated(lab, 0)?.is_empty(), "some are left");
        Ok(())
    })
}

/// Waits until every client fetches every server's page from that server's IPv6 address.
fn over_v6(lab: &DockerLab) -> Result<()> {
    until("every client reaches every server over IPv6", CONVERGE_TIMEOUT, || {
        let servers = lab.tasks("service1")?;
        lab.tasks("service2")?.iter().try_for_each(|client| pages(lab, client, &servers))
    })
}

fn pages(lab: &DockerLab, client: &Container, servers: &[Container]) -> Result<()> {
    for server in servers {
        let url = format!("http://[{}]/", server.ip(NET, true)?);
        let page = lab.engine(client.host)?.exec(&client.id, &["timeout", "3", "wget", "-qO-", &url])?;
        ensure!(page == server.hostname, "{url} returns {page:?}, not {} of {WEB}", server.hostname);
    }
    Ok(())
}
