//! Finds what a Compose service has lost because another service of its project runs on another host.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::types::EndpointInfo;
use overlay_model::{
    links::LINK_REMEDY,
    problem::{Problem, ProblemCode},
};
use overlay_util::words::{list, quoted};

use super::{Reviewed, containers::workload, table};
use crate::{
    engine::{Container, Peers},
    snapshot::HostView,
    unenforced::primary_endpoint,
};

/// Whether a service of a container's project has no running container on this host.
pub(super) fn is_elsewhere(view: &HostView, container: &Container, service: &str) -> bool {
    let is_it = |other: &Container| {
        other.compose_label("project") == container.compose_label("project")
            && other.compose_label("service") == Some(service)
    };
    !view.running.iter().any(|other| is_it(other))
}

/// The endpoints of a service in a container's project.
fn endpoints_of<'e>(
    container: &Container,
    service: &str,
    endpoints: &'e [EndpointInfo],
) -> impl Iterator<Item = &'e EndpointInfo> + use<'e> {
    let name = container.compose.as_ref().map(|own| format!("{}/{service}", own.project));
    endpoints.iter().filter(move |it| name.is_some() && it.service == name)
}

/// Whether a container may have a link that neither Docker nor the driver knows.
pub(crate) fn may_lack_link(view: &HostView, container: &Container) -> bool {
    container.settings.as_ref().is_some_and(|settings| settings.peers.fault.is_some())
        && container.dependencies().any(|service| is_elsewhere(view, container, service))
}

impl Reviewed<'_> {
    pub(super) fn unknown_links(&self, endpoints: &[EndpointInfo]) -> Vec<Problem> {
        // The name may have appeared since the lookup, for example through the remedy.
        let exists = |name: &str| {
            let mut names = endpoints.iter().flat_map(|it| it.name.iter().chain(&it.aliases));
            names.any(|it| it.eq_ignore_ascii_case(name))
        };
        let notes = self.view.containers.iter().filter_map(|(id, container)| {
            let settings = container.settings.as_ref()?;
            let fault = settings.peers.fault.as_ref()?;
            let names = self.failed_lookups.get(&self.stored.endpoints.get(id)?.id)?.iter();
            let names: Vec<_> = names
                .filter(|(name, time)| {
                    settings.had_started(*time) && !container.depends_on(name) && !exists(name)
                })
                .map(|(name, _)| quoted(name))
                .collect();
            (!names.is_empty() && may_lack_link(self.view, container)).then(|| {
                let (client, names) = (workload(container), list(names));
                format!(
                    "{client} cannot resolve {names}, which may be an alias in `links`: the driver {fault}"
                )
            })
        });
        with_fix(notes, LINK_REMEDY)
    }

    /// The running containers whose settings are known.
    fn with_peers(&self) -> impl Iterator<Item = (&Container, &Peers)> {
        self.view.running.iter().filter_map(|it| Some((&**it, &it.settings.as_ref()?.peers)))
    }

    /// Whether the findings depend on the containers of other hosts.
    pub(crate) fn needs_absent_service(&self) -> bool {
        self.with_peers().any(|(container, peers)| {
            let mut services =
                peers.host_ports.values().chain(peers.shared_mounts.iter().map(|(_, other)| other));
            services.any(|service| is_elsewhere(self.view, container, service))
        })
    }

    /// The quoted name and a node of a service in a container's project, if that service runs only on other hosts.
    fn remote<'e>(
        &self,
        container: &Container,
        service: &str,
        endpoints: &'e [EndpointInfo],
    ) -> Option<(String, &'e String)> {
        let endpoint = endpoints_of(container, service, endpoints).find(|it| !it.local)?;
        let name = endpoint.service.as_ref()?;
        is_elsewhere(self.view, container, service).then(|| (quoted(name), &endpoint.node))
    }

    /// Whether the agent leads a container from its own host to the ports of a remote service in its project.
    fn reaches_ports(&self, container: &Container, service: &str, endpoints: &[EndpointInfo]) -> bool {
        let network = primary_endpoint(container, self.stored).and_then(|id| self.stored.network_of(id));
        network.is_some_and(|network| {
            network.create.egress
                && endpoints_of(container, service, endpoints).any(|it| it.network == network.create.name)
        })
    }

    pub(super) fn remote_host_ports(&self, endpoints: &[EndpointInfo]) -> Vec<Problem> {
        let notes = self.with_peers().flat_map(|(container, peers)| {
            peers.host_ports.iter().filter_map(move |(port, service)| {
                let (client, (server, node)) =
                    (workload(container), self.remote(container, service, endpoints)?);
                (!self.reaches_ports(container, service, endpoints)).then(|| {
                    format!(
                        "{client} expects port {port} on its host, but {server} publishes that port on {node}"
                    )
                })
            })
        });
        with_fix(notes, table::REMOTE_HOST_PORT)
    }

    pub(super) fn split_mounts(&self, endpoints: &[EndpointInfo]) -> Vec<Problem> {
        let mut users = BTreeMap::<_, [BTreeSet<String>; 2]>::new();
        for (container, peers) in self.with_peers() {
            for (source, service) in &peers.shared_mounts {
                let Some((other, node)) = self.remote(container, service, endpoints) else { continue };
                let [local, remote] = users.entry((container.compose_label("project"), source)).or_default();
                local.insert(workload(container));
                remote.insert(format!("{other} on {node}"));
            }
        }
        let notes = users.into_iter().map(|((_, source), [local, remote])| {
            let (source, local, remote) = (quoted(source), list(local), list(remote));
            format!("each host has its own copy of {source}, which is mounted by {local} on this host and by {remote}")
        });
        with_fix(notes, table::SPLIT_MOUNT)
    }
}

/// The replicas of a service get one note.
pub(super) fn with_fix(messages: impl Iterator<Item = String>, fix: &str) -> Vec<Problem> {
    let messages: BTreeSet<_> = messages.collect();
    messages.into_iter().map(|it| Problem::new(ProblemCode::OptionIgnored, it).with_fix(fix)).collect()
}
