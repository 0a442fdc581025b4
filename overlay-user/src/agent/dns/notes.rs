//! Tells why a name may not resolve as its user expects.

use std::collections::{BTreeMap, BTreeSet};

use overlay_common::dns::DOMAIN;
use overlay_model::{
    cluster::{Cluster, Endpoint, check_dns_name},
    problem::{Problem, ProblemCode},
    projects::{Projects, shared_names},
    tables::state::State,
};
use overlay_util::words::{list, quoted};

use super::Dns;
use crate::agent::endpoints::Bindings;

/// The number of services that are named.
const MAX_SHADOWED: usize = 8;

impl Dns {
    pub(in crate::agent) fn notes(&self, state: &State, bindings: &Bindings) -> Vec<Problem> {
        let Some(cluster) = state.cluster() else { return Vec::new() };
        let local = bindings.iter().filter_map(|(id, _)| cluster.endpoints.get(id));
        let mut local: Vec<_> = local.filter(|endpoint| has_dns(cluster, endpoint)).collect();
        let withheld = withheld_names(cluster, &local, &self.projects.all);
        let served: BTreeSet<_> = self.sandboxes.all().into_values().flat_map(|it| it.endpoints).collect();
        local.retain(|endpoint| endpoint.is_dockers() && !served.contains(&endpoint.id().to_string()));
        incomplete(state)
            .chain(shadowed_services(cluster, &local))
            .chain(local_replicas(cluster, &local))
            .chain(withheld)
            .chain(self.redirects.failure.clone())
            .collect()
    }
}

fn project(endpoint: &Endpoint) -> Option<&String> {
    endpoint.compose().map(|compose| &compose.project)
}

/// The endpoints that have each alias, in the networks of the local ones.
fn owners<'c>(cluster: &'c Cluster, local: &[&Endpoint]) -> BTreeMap<String, Vec<&'c Endpoint>> {
    let networks: BTreeSet<&str> = local.iter().map(|endpoint| endpoint.network.as_str()).collect();
    let mut owners = BTreeMap::<_, Vec<_>>::new();
    for network in cluster.networks.keys().filter(|name| networks.contains(name.as_str())) {
        for (_, endpoint) in cluster.endpoints_of(network) {
            shared_names(endpoint).for_each(|name| owners.entry(name).or_default().push(endpoint));
        }
    }
    owners
}

/// The names of a local project that only other projects have at the moment.
fn withheld_names(cluster: &Cluster, local: &[&Endpoint], projects: &Projects) -> Vec<Problem> {
    let withheld = projects.iter().filter_map(|(own, known)| {
        let askers: Vec<_> = local.iter().copied().filter(|it| project(it) == Some(own)).collect();
        let mut names = owners(cluster, &askers);
        names.retain(|name, owners| {
            known.names.contains(name) && owners.iter().all(|it| project(it).is_some_and(|it| it != own))
        });
        let other = names.values().next()?.first()?.name.as_ref()?;
        let (own, names) = (quoted(own), list(names.keys()));
        let message =
            format!("project {own} has no running {names}, and does not resolve that to another project");
        let fix = format!("start it; to reach the other project, use its container's name, such as {other}");
        Some(Problem::new(ProblemCode::NetworkShared, message).with_fix(fix))
    });
    withheld.take(MAX_SHADOWED).collect()
}

/// Docker answers a name with only the local containers that have it.
fn local_replicas(cluster: &Cluster, local: &[&Endpoint]) -> Vec<Problem> {
    let (owners, mut found) = (owners(cluster, local), BTreeMap::new());
    for own in local {
        let is_replica = |other: &&&Endpoint| {
            other.node != own.node && other.network == own.network && project(other) == project(own)
        };
        let replicated = shared_names(own).find_map(|name| {
            let nodes: BTreeSet<_> =
                owners.get(&name)?.iter().filter(is_replica).map(|it| it.node.as_str()).collect();
            (!nodes.is_empty()).then_some((name, nodes))
        });
        let Some((name, nodes)) = replicated else { continue };
        let service = own.workload().unwrap_or_else(|| name.clone());
        let message = format!(
            "{service} runs on this host and on {}, and Docker resolves {} only to the local containers",
            list(nodes),
            quoted(&name)
        );
        let fix = format!(
            "connect to {name}.{}.{DOMAIN} to use all; if it should run once, remove the copy, and give `docker compose` --no-deps",
            own.network
        );
        found.insert(service, Problem::new(ProblemCode::DnsBypassed, message).with_fix(fix));
    }
    found.into_values().take(MAX_SHADOWED).collect()
}

fn has_dns(cluster: &Cluster, endpoint: &Endpoint) -> bool {
    cluster.networks.get(endpoint.network.as_str()).is_some_and(|network| network.dns)
}

/// Docker answers a service's name with the local containers of any project.
fn shadowed_services(cluster: &Cluster, local: &[&Endpoint]) -> impl Iterator<Item = Problem> {
    let mut networks = BTreeMap::<&str, BTreeSet<_>>::new();
    for endpoint in local {
        networks.entry(&endpoint.network).or_default().extend(endpoint.compose());
    }
    let shadowed = networks.into_iter().flat_map(|(network, local)| {
        let services: BTreeSet<_> =
            cluster.endpoints_of(network).filter_map(|(_, endpoint)| endpoint.compose()).collect();
        services.into_iter().filter_map(move |own| {
            local.iter().find(|asker| asker.project == own.project && asker.service != own.service)?;
            let other =
                local.iter().find(|other| other.service == own.service && other.project != own.project)?;
            let (name, project) = (&own.service, quoted(&own.project));
            let message = format!(
                "Docker resolves {} to {other} on this host, also for project {project}",
                quoted(name)
            );
            let fix = format!("use {name}.{network}.{DOMAIN}, or give each project its own network");
            Some(Problem::new(ProblemCode::DnsBypassed, message).with_fix(fix))
        })
    });
    shadowed.take(MAX_SHADOWED)
}

/// A note for each local container that has lost a name or a label.
fn incomplete(state: &State) -> impl Iterator<Item = Problem> {
    state.bindings().filter_map(|(id, _)| {
        let cluster = state.cluster()?;
        let (endpoint, network) = (cluster.endpoints.get(id)?, cluster.networks.get(id.network())?);
        let name = endpoint.name.as_deref()?;
        let identity = endpoint.identity.as_ref();
        if !network.dns && !identity?.lacks_labels() {
            return None;
        }
        let omitted = identity.and_then(|identity| identity.omitted.clone());
        let fault = omitted.or_else(|| check_dns_name(name).err())?;
        Some(Problem::new(ProblemCode::IdentityIncomplete, format!("container {}: {fault}", quoted(name))))
    })
}
