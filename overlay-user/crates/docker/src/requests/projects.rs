//! Finds the Compose projects that share a network, and may not mean to.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::types::EndpointInfo;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::{list, quoted};

use super::Reviewed;
use crate::{
    driver::{Scope, is_placeholder},
    engine::NetworkSpec,
    store::Network,
};

impl Reviewed<'_> {
    /// The networks that Compose projects have created.
    pub(crate) fn of_projects(&self) -> impl Iterator<Item = (&NetworkSpec, &Network)> {
        self.networks().filter(|(spec, _)| self.scope == Scope::Cluster && spec.project.is_some())
    }

    pub(super) fn shared(
        &self,
        spec: &NetworkSpec,
        stored: &Network,
        endpoints: &[EndpointInfo],
    ) -> Option<Problem> {
        let has_twin = self.networks().filter(|(_, it)| it.create.name == stored.create.name).count() > 1;
        let mut services = Vec::new();
        for endpoint in endpoints.iter().filter(|it| it.network == stored.create.name) {
            let Some((project, service)) = endpoint.service.as_ref().and_then(|it| it.split_once('/')) else {
                continue;
            };
            // Another local project may use this Docker network as an external network.
            if !endpoint.local || has_twin || Some(project) == spec.project.as_deref() {
                services.push((project, service));
            }
        }
        // The engine lists only a placeholder for the subnet of a deferred network.
        if spec.subnets.iter().copied().any(is_placeholder) {
            same_services(stored, &services).or_else(|| self.copied_dependency(stored, endpoints))
        } else if spec.options.network.is_some() || spec.ipam_options.contains_key("network") {
            same_services(stored, &services)
        } else {
            same_subnet(
                stored,
                &services.iter().map(|(project, _)| *project).chain(spec.project.as_deref()).collect(),
            )
        }
    }

    /// Compose starts a service's dependencies on the same host, even if they run on another host already.
    fn copied_dependency(&self, network: &Network, endpoints: &[EndpointInfo]) -> Option<Problem> {
        let mut dependencies = self.view.running.iter().flat_map(|container| {
            let project = container.compose_label("project").unwrap_or_default();
            container.dependencies().map(move |service| format!("{project}/{service}"))
        });
        dependencies.find_map(|service| {
            let copies = || {
                endpoints
                    .iter()
                    .filter(|it| it.network == network.create.name && it.service.as_ref() == Some(&service))
            };
            copies().find(|it| it.local)?;
            let other = &copies().find(|it| !it.local)?.node;
            let message = format!(
                "the dependency {service} runs on this host and on {other}, and its name resolves to both"
            );
            let fix = "if it should run once, give it `scale: 0` in the other hosts' compose.override.yaml";
            Some(Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix))
        })
    }
}

/// Two projects with the same services are usually two deployments of one file.
fn same_services(network: &Network, services: &[(&str, &str)]) -> Option<Problem> {
    let mut by_service = BTreeMap::<_, BTreeSet<_>>::new();
    for (project, service) in services {
        by_service.entry(service).or_default().insert(project);
    }
    let (service, projects) = by_service.into_iter().find(|(_, projects)| projects.len() > 1)?;
    let message = format!(
        "the Compose projects {} share network {} and each have a service {}, so a name may resolve to another project",
        list(projects),
        quoted(&network.create.name),
        quoted(service)
    );
    Some(Problem::new(ProblemCode::NetworkShared, message).with_fix("give each project its own network"))
}

fn same_subnet(network: &Network, projects: &BTreeSet<&str>) -> Option<Problem> {
    let message = format!(
        "the Compose projects {} reach each other, because they have the subnet {}",
        list(projects),
        list(&network.create.subnets)
    );
    let fix = format!(
        "give each its own subnet; if that is intended, add `network: {}` to `driver_opts`",
        network.create.name
    );
    (projects.len() > 1).then(|| Problem::new(ProblemCode::NetworkShared, message).with_fix(fix))
}
