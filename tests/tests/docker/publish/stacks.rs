//! Stacks with the topology and the TCP ports of well-known ones, and nginx in place of their servers.

use std::fmt::Write as _;

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, Container, DockerLab, WEB},
    figure, until,
};
use serde_json::{Map, Value, json};

use super::datagram;
use crate::{
    cli::{is_ours, wait_reported},
    egress::client_address,
    external::{CLIENT, ECHO_CLIENT, answering_swarm, external_client, wait_published, with_client},
    ipvs::runs_with_ipvs,
    requests::{Kind, Requests},
    scenario::{NET, plugin, swarm},
    vips::ANSWER,
};

struct Service {
    name: &'static str,
    networks: &'static [&'static str],
    /// The ports on which it listens, each with its published port or 0.
    ports: &'static [(u16, u16)],
    /// The services and ports to which it connects.
    uses: &'static [(&'static str, u16)],
    is_global: bool,
}

const SERVICE: Service =
    Service { name: "", networks: &["default"], ports: &[], uses: &[], is_global: false };

const STACKS: [(&str, &[Service]); 5] = [
    (
        "edge",
        &[
            Service {
                name: "traefik",
                networks: &["public"],
                ports: &[(80, 80), (443, 443)],
                uses: &[("site", 80)],
                is_global: true,
            },
            Service {
                name: "site",
                networks: &["public", "back"],
                ports: &[(80, 0)],
                uses: &[("db", 3306)],
                ..SERVICE
            },
            Service { name: "db", networks: &["back"], ports: &[(3306, 0)], ..SERVICE },
        ],
    ),
    (
        "monitoring",
        &[
            Service {
                name: "prometheus",
                ports: &[(9090, 9090)],
                uses: &[("tasks.exporter", 9100)],
                ..SERVICE
            },
            Service { name: "grafana", ports: &[(3000, 3000)], uses: &[("prometheus", 9090)], ..SERVICE },
            Service { name: "exporter", ports: &[(9100, 0)], is_global: true, ..SERVICE },
        ],
    ),
    (
        "voting",
        &[
            Service {
                name: "vote",
                networks: &["front"],
                ports: &[(80, 5000)],
                uses: &[("redis", 6379)],
                ..SERVICE
            },
            Service { name: "redis", networks: &["front"], ports: &[(6379, 0)], ..SERVICE },
            Service {
                name: "worker",
                networks: &["front", "back"],
                uses: &[("redis", 6379), ("db", 5432)],
                ..SERVICE
            },
            Service { name: "db", networks: &["back"], ports: &[(5432, 0)], ..SERVICE },
            Service {
                name: "result",
                networks: &["back"],
                ports: &[(80, 5001)],
                uses: &[("db", 5432)],
                ..SERVICE
            },
        ],
    ),
    (
        "mail",
        &[Service {
            name: "smtp",
            ports: &[(25, 25), (587, 587), (993, 993)],
            uses: &[("dns", 80)],
            ..SERVICE
        }],
    ),
    (
        "portainer",
        &[
            Service {
                name: "portainer",
                ports: &[(9443, 9443), (9000, 9000), (8000, 8000)],
                uses: &[("tasks.agent", 9001)],
                ..SERVICE
            },
            Service {
                name: "agent",
                ports: &[(9001, 0)],
                uses: &[("tasks.agent", 9001)],
                is_global: true,
                ..SERVICE
            },
        ],
    ),
];

#[test]
fn well_known_stacks_work_and_log_the_client() -> Result<()> {
    if !is_ours("publish::stacks::well_known_stacks_work_and_log_the_client") {
        return Ok(());
    }
    let lab = answering_swarm("stacks")?;
    deploy_and_check(&lab, &STACKS)?;
    for engine in &lab.engines {
        until("UDP", CONVERGE_TIMEOUT, || datagram(&lab, engine))?;
        wait_reported(engine, "problems", &[])?;
        wait_reported(engine, "notes", &[])?;
    }
    Ok(())
}

#[test]
fn the_proxy_stack_works_beside_the_routing_mesh() -> Result<()> {
    const NAME: &str = "publish::stacks::the_proxy_stack_works_beside_the_routing_mesh";
    if !is_ours(NAME) || !runs_with_ipvs(NAME) {
        return Ok(());
    }
    let lab = with_client(swarm("beside")?)?;
    let manager = lab.manager()?;
    manager.docker(&["network", "create", "--driver", "overlay", "dockers"])?;
    let options = ["--endpoint-mode", "vip", "--publish", "8080:80"];
    lab.service_create("meshed", "dockers", &options, &[WEB, "sh", "-c", ECHO_CLIENT])?;
    deploy_and_check(&lab, &STACKS[..1])?;
    for engine in &lab.engines {
        let request = || client_address(external_client(&lab), engine.address, 8080);
        let seen = until("the mesh responds", 2 * CONVERGE_TIMEOUT, request)?;
        ensure!(seen != CLIENT.to_string(), "control: the mesh hides the client");
        let rules = engine.run(&["iptables", "--wait", "-t", "nat", "--list-rules", "DOCKER-INGRESS"])?;
        ensure!(rules.contains("--dport 443"), "control: Docker has no rule for our port: {rules}");
        wait_reported(engine, "problems", &[])?;
    }
    Ok(())
}

fn deploy_and_check(lab: &DockerLab, stacks: &[(&str, &[Service])]) -> Result<()> {
    for (stack, services) in stacks {
        lab.manager()?.stack_deploy(stack, &stack_file(stack, services, &lab.driver).to_string())?;
    }
    for (stack, services) in stacks {
        for service in *services {
            check(lab, stack, service).with_context(|| format!("{stack}_{}", service.name))?;
        }
    }
    Ok(())
}

fn stack_file(stack: &str, services: &[Service], driver: &str) -> Value {
    let mut all: Map<_, _> =
        services.iter().map(|service| (service.name.to_owned(), definition(service))).collect();
    if stack == "mail" {
        all.insert("dns".to_owned(), json!({ "image": ANSWER, "ports": ["5353:80/udp"] }));
    }
    let network = json!({ "driver": driver, "driver_opts": { "publish": "true" } });
    let names = services.iter().flat_map(|service| service.networks);
    let networks: Map<_, _> = names.map(|name| ((*name).to_owned(), network.clone())).collect();
    json!({ "version": "3.7", "services": all, "networks": networks })
}

fn definition(service: &Service) -> Value {
    let mut listen = "listen 1;".to_owned();
    for (port, _) in service.ports {
        let _infallible = write!(listen, " listen {port};");
    }
    let config = format!(
        "user root; daemon off; events {{}} http {{ access_log /access.log; server {{ {listen} return 200 $$remote_addr; }} }}"
    );
    let published = service.ports.iter().filter(|(_, published)| *published != 0);
    json!({
        "image": "web:test",
        "command": ["sh", "-c", format!("echo '{config}' > /nginx.conf; exec nginx -c /nginx.conf")],
        "ports": published.map(|(target, published)| format!("{published}:{target}")).collect::<Vec<_>>(),
        "networks": service.networks,
        "deploy": { "mode": if service.is_global { "global" } else { "replicated" } },
    })
}

fn check(lab: &DockerLab, stack: &str, service: &Service) -> Result<()> {
    let tasks = lab.wait_tasks(&format!("{stack}_{}", service.name), 1 + usize::from(service.is_global))?;
    let exec = |task: &Container, words: &[&str]| lab.engine(task.host)?.exec(&task.id, words);
    for (task, (name, port)) in
        tasks.iter().flat_map(|task| service.uses.iter().map(move |used| (task, used)))
    {
        let url = format!("http://{name}:{port}/");
        until(&url, 2 * CONVERGE_TIMEOUT, || exec(task, &["timeout", "2", "wget", "-qO-", &url]))?;
    }
    for (_, published) in service.ports.iter().filter(|(_, published)| *published != 0) {
        wait_published(lab, *published)?;
        let log = tasks.iter().map(|task| exec(task, &["cat", "/access.log"])).collect::<Result<String>>()?;
        ensure!(log.matches(&format!("{CLIENT} ")).count() >= lab.engines.len(), "nginx has logged {log}");
    }
    Ok(())
}

#[test]
fn no_request_fails_in_a_rolling_update_or_a_plugin_upgrade() -> Result<()> {
    if !is_ours("publish::stacks::no_request_fails_in_a_rolling_update_or_a_plugin_upgrade") {
        return Ok(());
    }
    let (lab, dir) = (&answering_swarm("rolling")?, plugin().context("there is no plugin")?);
    lab.network_create(NET, &["--opt", "publish"])?;
    lab.service_create(
        "web",
        NET,
        &["--endpoint-mode", "vip", "--replicas", "2", "--publish", "80:80"],
        &[ANSWER],
    )?;
    let task = lab.wait_tasks("web", 2)?.pop().context("there is no task")?;
    wait_published(lab, 80)?;
    let client = Container { netns: external_client(lab).path(), ..task };
    let start = |kind| lab.engines.iter().map(move |engine| (engine.address.into(), kind));
    let all = [Kind::Short, Kind::KeepAlive].into_iter().flat_map(start);
    let clients: Vec<_> = all.map(|(node, kind)| Requests::start(&client, node, kind, 2, 50)).collect();
    for engine in &lab.engines {
        engine.docker(&["plugin", "disable", "--force", &lab.driver])?;
        engine.docker(&["plugin", "rm", "--force", &lab.driver])?;
        engine.docker(&["plugin", "create", &lab.driver, &dir.to_string_lossy()])?;
        engine.docker(&["plugin", "enable", &lab.driver])?;
        wait_reported(engine, "problems", &[])?;
        let before = lab.tasks("web")?;
        lab.service_update("web", &["--force"])?;
        until("all tasks are replaced", 2 * CONVERGE_TIMEOUT, || {
            let now = lab.tasks("web")?;
            ensure!(
                now.len() == 2 && now.iter().all(|task| before.iter().all(|old| old.id != task.id)),
                "not yet"
            );
            Ok(())
        })?;
    }
    let responses = clients.into_iter().map(Requests::stop).collect::<Result<Vec<_>>>()?;
    let count: u64 = responses.iter().map(crate::requests::Responses::count).sum();
    let failed: Vec<_> = responses.iter().flat_map(|responses| &responses.failed).collect();
    figure("rolling", "requests to a published port", format!("{count}, and {} failed", failed.len()));
    ensure!(count > 0 && failed.is_empty(), "{failed:?}");
    Ok(())
}
