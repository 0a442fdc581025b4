//! Swarm services published on every node by the label `overlay.publish`.

use std::net::{IpAddr, Ipv6Addr};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    add_address,
    docker::{CONVERGE_TIMEOUT, DockerLab},
    figure, until,
};

use super::{allow, allow_by, client_address, status_field};
use crate::{
    cli::{is_ours, overlay, refused, rows, text},
    external::{CLIENT, answering_swarm, external_client, wait_published, wait_refused},
    scenario::NET,
    vips::ANSWER,
};

/// The IPv6 addresses of the client and of the first node. The other nodes follow in sequence.
const CLIENT_V6: Ipv6Addr = Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, 0x99);
const NODE_V6: Ipv6Addr = Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, 1);
/// The maximum number of services to create in search of a VIP of each family. One in eight gets an IPv6 VIP.
const MAX_SERVICES: u16 = 48;

/// A network with `service1` on the second host only.
fn with_service(name: &str, label: &str) -> Result<DockerLab> {
    let lab = empty(name)?;
    lab.network_create(NET, &["--opt", "egress"])?;
    add_service(&lab, "service1", NET, label)?;
    lab.wait_tasks("service1", 1)?;
    Ok(lab)
}

fn empty(name: &str) -> Result<DockerLab> {
    let lab = answering_swarm(name)?;
    lab.engines.iter().try_for_each(allow)?;
    Ok(lab)
}

fn add_service(lab: &DockerLab, name: &str, network: &str, label: &str) -> Result<()> {
    let options = ["--endpoint-mode", "vip", "--constraint", "node.hostname==h2", "--label", label];
    lab.service_create(name, network, &options, &[ANSWER])
}

/// Waits until the manager's status has a note with all these words.
fn wait_note(lab: &DockerLab, words: &[&str]) -> Result<()> {
    until(&format!("the status reports {words:?}"), CONVERGE_TIMEOUT, || {
        let reported = status_field(lab.manager()?, "notes")?;
        ensure!(words.iter().all(|word| reported.contains(word)), "it reports {reported}");
        Ok(())
    })
}

#[test]
fn service_is_reachable_through_nodes_without_a_task() -> Result<()> {
    if !is_ours("egress::label::service_is_reachable_through_nodes_without_a_task") {
        return Ok(());
    }
    let lab = with_service("label", "overlay.publish=8080:80,8081:80")?;
    let manager = lab.manager()?;
    wait_published(&lab, 8080)?;
    wait_published(&lab, 8081)?;
    wait_refused(&lab, 8082)?;
    // Label changes do not affect ports that a user published.
    overlay(manager, &["publish", "add", "9090:80", "service1"])?;
    wait_published(&lab, 9090)?;
    lab.service_update("service1", &["--label-add", "overlay.publish=8081:80, 8082:80"])?;
    wait_refused(&lab, 8080)?;
    wait_published(&lab, 8082)?;
    wait_published(&lab, 8081)?;
    lab.service_update("service1", &["--label-add", "overlay.publish=http"])?;
    wait_note(&lab, &["service1", "overlay.publish=http", "like 80, 80:8080"])?;
    wait_published(&lab, 8082).context("an invalid label keeps the published ports")?;
    lab.service_update("service1", &["--label-rm", "overlay.publish"])?;
    wait_refused(&lab, 8082)?;
    wait_refused(&lab, 8081)?;
    wait_published(&lab, 9090)?;
    until("nothing is wrong any more", CONVERGE_TIMEOUT, || {
        for part in ["problems", "notes"] {
            let reported = status_field(manager, part)?;
            ensure!(reported == "[]", "it reports {reported}");
        }
        Ok(())
    })
}

#[test]
fn a_service_in_several_networks_replies_on_its_port() -> Result<()> {
    if !is_ours("egress::label::a_service_in_several_networks_replies_on_its_port") {
        return Ok(());
    }
    let lab = empty("several")?;
    lab.network_create("a-plain", &[])?;
    let names = ["b", "c", "d", "e"];
    names.iter().try_for_each(|name| lab.network_create(name, &["--opt", "egress"]).map(drop))?;
    // The networks' IDs are random. Take each pair, so that some are in another order than their names.
    let pairs =
        names.iter().enumerate().flat_map(|(at, one)| names[..at].iter().map(move |other| (*one, *other)));
    for (port, (one, other)) in (8080..).zip(pairs) {
        let label = format!("overlay.publish={port}:80");
        let options = ["--endpoint-mode", "vip", "--network", one, "--network", other, "--label", &label];
        lab.service_create(&format!("service{port}"), "a-plain", &options, &[ANSWER])?;
    }
    (8080..8086).try_for_each(|port| wait_published(&lab, port))
}

#[test]
fn publish_errors_are_reported_and_removal_frees_the_ports() -> Result<()> {
    if !is_ours("egress::label::publish_errors_are_reported_and_removal_frees_the_ports") {
        return Ok(());
    }
    let lab = with_service("labels", "overlay.publish=8080:80")?;
    let manager = lab.manager()?;
    wait_published(&lab, 8080)?;
    conflicts(&lab)?;
    lab.network_create("plain", &[])?;
    add_service(&lab, "service2", "plain", "overlay.publish=8081:80")?;
    wait_note(&lab, &["service2", "overlay.publish=8081:80", "-o egress"])?;
    manager.docker(&["service", "rm", "service2"])?;
    add_service(&lab, "service3", NET, "overlay.publish=8080:80")?;
    wait_note(
        &lab,
        &["service3", "port 8080/tcp is already used by service", "service1", "choose another port"],
    )?;
    wait_published(&lab, 8080)?;
    manager.docker(&["service", "rm", "service1"])?;
    until("the other service has the port", CONVERGE_TIMEOUT, || {
        let published = rows(manager, &["publish", "list"])?;
        ensure!(published.iter().any(|row| text(row, "service").ends_with(".service3")), "{published:?}");
        Ok(())
    })?;
    wait_published(&lab, 8080)?;
    manager.docker(&["service", "rm", "service3"])?;
    wait_refused(&lab, 8080)
}

/// A port belongs to the first container or service that requested it.
fn conflicts(lab: &DockerLab) -> Result<()> {
    let manager = lab.manager()?;
    let run = |name: &str, port: &str| {
        manager.docker(&["run", "--detach", "--name", name, "--network", NET, "--publish", port, ANSWER])
    };
    refused(run("late", "8080:80"), &["port 8080/tcp of this host is forwarded to service", "service1"])?;
    run("early", "8090:80")?;
    let publish =
        overlay(manager, &["publish", "add", "8090:80", "service1"]).map(|output| output.to_string());
    refused(publish, &["port 8090/tcp of this host is forwarded to container", "choose another port"])?;
    manager.docker(&["rm", "--force", "late", "early"]).map(drop)
}

/// On a dual-stack network, Docker gives a service a VIP of only one family, and it can be either.
#[test]
fn service_is_reachable_over_the_family_of_its_vip() -> Result<()> {
    if !is_ours("egress::label::service_is_reachable_over_the_family_of_its_vip") {
        return Ok(());
    }
    let lab = empty("label6")?;
    add_address(external_client(&lab), "eth0", CLIENT_V6.into(), 64)?;
    let nodes: Vec<[IpAddr; 2]> = (NODE_V6.to_bits()..)
        .zip(&lab.engines)
        .map(|(v6, engine)| [engine.address.into(), Ipv6Addr::from_bits(v6).into()])
        .collect();
    for ([_, v6], engine) in nodes.iter().zip(&lab.engines) {
        add_address(&engine.netns, "eth0", *v6, 64)?;
        engine.netns.sysctl("net/ipv6/conf/all/forwarding", "1")?;
        // Docker's IPv6 chain exists only if the engine manages ip6tables.
        if engine.run(&["ip6tables", "--wait", "--list-rules", "DOCKER-USER"]).is_ok() {
            allow_by(engine, "ip6tables")?;
        }
    }
    let subnets = ["--ipv6", "--subnet", "10.60.0.0/24", "--subnet", "fd00:60::/64"];
    let options = [&subnets[..], &["--ipam-driver", &lab.driver, "--opt", "egress"]].concat();
    lab.network_create(NET, &options)?;
    let ports = one_of_each_family(&lab)?;
    figure("label6", "ports by the family of the service", format!("{ports:?}"));
    for (family, port) in ports.into_iter().enumerate().filter_map(|(family, port)| Some((family, port?))) {
        let client = [CLIENT.to_string(), CLIENT_V6.to_string()][family].clone();
        until(&format!("port {port} is forwarded to its service"), CONVERGE_TIMEOUT, || {
            for node in &nodes {
                let seen = client_address(external_client(&lab), node[family], port)?;
                ensure!(seen == client, "the server sees {client} as {seen}");
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Creates services until there is a VIP of each family, publishes those two and returns their ports.
fn one_of_each_family(lab: &DockerLab) -> Result<[Option<u16>; 2]> {
    let manager = lab.manager()?;
    let mut ports = [None, None];
    for number in 1..=MAX_SERVICES {
        let name = format!("service{number}");
        let options = ["--endpoint-mode", "vip", "--replicas", "0"];
        lab.service_create(&name, NET, &options, &[ANSWER])?;
        let format = "{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}";
        let address = until("the service has an address", CONVERGE_TIMEOUT, || {
            let address = manager.docker(&["service", "inspect", "--format", format, &name])?;
            ensure!(!address.is_empty(), "it has none");
            Ok(address)
        })?;
        let port = &mut ports[usize::from(address.contains(':'))];
        if port.is_none() {
            *port = Some(8080 + number);
            let label = format!("overlay.publish={}:80", 8080 + number);
            lab.service_update(&name, &["--label-add", &label, "--replicas", "1"])?;
        }
        if ports.iter().all(Option::is_some) {
            break;
        }
    }
    Ok(ports)
}
