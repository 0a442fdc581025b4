//! Tells why a name may not resolve as its user expects.

use std::collections::{BTreeMap, BTreeSet};

use overlay_common::dns::DOMAIN;
use overlay_model::{
    cluster::{Cluster, Endpoint, check_dns_name},
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::quoted;

use crate::agent::endpoints::Bindings;

/// The number of services that are named.
const MAX_SHADOWED: usize = 8;

pub(in crate::agent) fn notes(state: &State, bindings: &Bindings) -> impl Iterator<Item = Problem> {
    incomplete(state)
        .chain(state.cluster().into_iter().flat_map(|cluster| shadowed_services(cluster, bindings)))
}

fn has_dns(cluster: &Cluster, endpoint: &Endpoint) -> bool {
    cluster.networks.get(endpoint.network.as_str()).is_some_and(|network| network.dns)
}

/// Docker answers a service's name with the local containers of any project.
fn shadowed_services(cluster: &Cluster, bindings: &Bindings) -> impl Iterator<Item = Problem> {
    // Only Docker gives a container's ID.
    let is_dockers =
        |endpoint: &Endpoint| endpoint.identity.as_ref().is_some_and(|own| own.container.is_some());
    let local = bindings.iter().filter_map(|(id, _)| cluster.endpoints.get(id));
    let mut networks = BTreeMap::<&str, BTreeSet<_>>::new();
    for endpoint in local.filter(|endpoint| is_dockers(endpoint) && has_dns(cluster, endpoint)) {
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
