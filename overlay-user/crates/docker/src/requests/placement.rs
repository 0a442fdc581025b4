//! Finds what a Compose service has lost because another service of its project runs on another host.

use std::collections::BTreeSet;

use overlay_api::types::EndpointInfo;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::{list, quoted};

use super::{Reviewed, containers::workload, table};
use crate::{engine::Container, snapshot::HostView};

/// Whether a service of a container's project has no running container on this host.
fn is_elsewhere(view: &HostView, container: &Container, service: &str) -> bool {
    let is_it = |other: &Container| {
        other.compose_label("project") == container.compose_label("project")
            && other.compose_label("service") == Some(service)
    };
    !view.running.iter().any(|other| is_it(other))
}

/// Whether a container may have a link that neither Docker nor the driver knows.
pub(crate) fn may_lack_link(view: &HostView, container: &Container) -> bool {
    container.settings.as_ref().is_some_and(|settings| settings.peers.fault.is_some())
        && container.dependencies().any(|service| is_elsewhere(view, container, service))
}

impl Reviewed<'_> {
    pub(super) fn unknown_links(&self) -> Vec<Problem> {
        let notes = self.view.containers.iter().filter_map(|(id, container)| {
            let fault = container.settings.as_ref()?.peers.fault.as_ref()?;
            let names = self.failed_lookups.get(&self.stored.endpoints.get(id)?.id)?.iter();
            let names: Vec<_> =
                names.filter(|name| !container.depends_on(name)).map(|name| quoted(name)).collect();
            (!names.is_empty() && may_lack_link(self.view, container)).then(|| {
                let (client, names) = (workload(container), list(names));
                format!(
                    "{client} cannot resolve {names}, which may be an alias in `links`: the driver {fault}"
                )
            })
        });
        with_fix(notes, table::UNKNOWN_LINK)
    }

    /// Each container that names a port of its host, with that port and the absent service that publishes the port.
    fn absent_host_ports(&self) -> impl Iterator<Item = (&Container, u16, &String)> {
        self.view.running.iter().flat_map(|container| {
            let ports = container.settings.iter().flat_map(|settings| &settings.peers.host_ports);
            let absent = ports.filter(|(_, service)| is_elsewhere(self.view, container, service));
            absent.map(|(port, service)| (&**container, *port, service))
        })
    }

    /// Whether the findings depend on the containers of other hosts.
    pub(crate) fn names_absent_host_port(&self) -> bool {
        self.absent_host_ports().next().is_some()
    }

    pub(super) fn remote_host_ports(&self, endpoints: &[EndpointInfo]) -> Vec<Problem> {
        let notes = self.absent_host_ports().filter_map(|(container, port, service)| {
            let server = format!("{}/{service}", container.compose.as_ref()?.project);
            let node = &endpoints.iter().find(|it| !it.local && it.service.as_ref() == Some(&server))?.node;
            let (client, server) = (workload(container), quoted(&server));
            Some(format!(
                "{client} names port {port} of its host, but {server} publishes that port on {node}"
            ))
        });
        with_fix(notes, table::REMOTE_HOST_PORT)
    }
}

/// The replicas of a service get one note.
fn with_fix(messages: impl Iterator<Item = String>, fix: &str) -> Vec<Problem> {
    let messages: BTreeSet<_> = messages.collect();
    messages.into_iter().map(|it| Problem::new(ProblemCode::OptionIgnored, it).with_fix(fix)).collect()
}
