//! What the cluster must have for the objects of the fake engine. Each fact is a line of text.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::{
    super::fake,
    engine,
    objects::{Service, address, network_id},
};

type Facts = BTreeSet<String>;

/// The driver reports a late policy for five minutes, which is no fault.
const TRANSIENT_NOTE: &str = "policy_late";

pub(super) fn check(docker: &engine::State, agent: &fake::State) -> Result<()> {
    for container in docker.containers.values() {
        ensure!(container.is_running == container.should_run, "{} is {}", container.name, container.state());
    }
    let mut expected = container_facts(docker);
    let found = cluster_facts(agent);
    for (index, network) in &docker.networks {
        let fact = format!("network {}", network_id(*index));
        ensure!(network.options.is_some(), "{fact} is not allocated");
        // If the leader's driver exits right after an allocation, the node of the first task creates the network.
        if network.is_local || found.contains(&fact) {
            expected.insert(fact);
        }
    }
    expected.extend(docker.services.iter().flat_map(|(name, service)| service_facts(name, service)));
    if docker.is_swarm {
        expected.insert("note manager_without_plugin".to_owned());
    }
    let lacking: Vec<_> = expected.difference(&found).collect();
    let surplus: Vec<_> = found.difference(&expected).collect();
    ensure!(
        found == expected,
        "the cluster lacks {lacking:?}, and has {surplus:?}; the notes are {:?}",
        agent.notes
    );
    Ok(())
}

/// Outside a swarm, the containers of a booting engine have their names and rules, if the driver has seen their image.
pub(super) fn check_boot(docker: &engine::State, agent: &fake::State) -> Result<()> {
    let knows_image = docker.driver.as_ref().is_some_and(|it| it.read(|content| !content.images.is_empty()));
    if knows_image && !docker.is_swarm {
        let lacking = &container_facts(docker) - &cluster_facts(agent);
        ensure!(lacking.is_empty(), "while the engine boots, the cluster lacks {lacking:?}");
    }
    Ok(())
}

fn container_facts(docker: &engine::State) -> Facts {
    let mut facts = Facts::new();
    for container in docker.containers.values() {
        for (rank, endpoint) in container.endpoints.values().enumerate() {
            facts.insert(format!("endpoint {} {} {}", endpoint.ip, endpoint.mac, container.name));
            if container.flags.has_port && rank == 0 {
                facts.insert(format!("host port of {}", endpoint.ip));
            }
            if container.flags.has_rules {
                facts.insert(format!("rules of {}", endpoint.ip));
            }
        }
    }
    facts
}

/// With Docker's driver, a VIP works for as long as a task runs that has started with the VIP.
fn service_facts(name: &str, service: &Service) -> Facts {
    let Service { spec, tasks, .. } = service;
    let mut backends = BTreeMap::<_, Vec<_>>::new();
    if spec.has_vip {
        backends.extend(spec.networks.iter().map(|network| (*network, Vec::new())));
    }
    for (host, own) in tasks {
        for network in
            own.networks.iter().filter(|it| own.has_vip || spec.has_vip && spec.networks.contains(it))
        {
            backends.entry(*network).or_default().push(address(*network, *host));
        }
    }
    let id = |network| format!("{}.{name}", network_id(network));
    let vip = |(network, backends)| {
        format!("service {} {} {backends:?}", id(network), address(network, service.id))
    };
    let mut facts: Facts = backends.into_iter().map(vip).collect();
    let running = tasks.values().next().unwrap_or(spec);
    if spec.has_port {
        facts.extend(running.networks.first().map(|it| format!("published {} {}", service.port(), id(*it))));
    }
    if spec.has_rules {
        facts.extend(spec.networks.iter().map(|network| format!("policy {}", id(*network))));
    }
    facts
}

fn cluster_facts(agent: &fake::State) -> Facts {
    let mut facts: Facts = agent.networks.iter().map(|it| format!("network {}", it.name)).collect();
    for endpoint in &agent.endpoints {
        let ip = &endpoint.ips[0];
        facts.insert(format!(
            "endpoint {ip} {} {}",
            endpoint.mac,
            endpoint.name.as_deref().unwrap_or_default()
        ));
        if agent.ports.get(&endpoint.id).is_some_and(|ports| !ports.is_empty()) {
            facts.insert(format!("host port of {ip}"));
        }
        if agent
            .labels
            .get(&endpoint.id)
            .and_then(|it| it.identity.as_ref())
            .is_some_and(|it| it.rules.is_some())
        {
            facts.insert(format!("rules of {ip}"));
        }
    }
    facts.extend(
        agent.services.iter().map(|(id, it)| format!("service {id} {} {:?}", it.vips[0], it.endpoints)),
    );
    facts.extend(agent.published.values().map(|it| format!("published {} {}", it.port, it.service)));
    facts.extend(
        agent.policies.values().filter(|it| it.text.has_rules()).map(|it| format!("policy {}", it.name)),
    );
    facts.extend(
        agent.notes.iter().filter(|it| it.code != TRANSIENT_NOTE).map(|it| format!("note {}", it.code)),
    );
    facts
}
