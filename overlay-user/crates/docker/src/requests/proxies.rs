//! Finds the containers that a proxy cannot discover in Docker's API.
//!
//! That API lists only the containers of its own host, and dockerd discards the port list of a plugin.

use std::collections::BTreeSet;

use overlay_api::types::EndpointInfo;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::list;

use super::{Reviewed, containers::workload, table};
use crate::{driver::Scope, engine::Container};

/// The label with the name of an image's program. A derived image inherits it.
const TITLE_LABEL: &str = "org.opencontainers.image.title";

/// A proxy that discovers its backends in Docker's API.
struct Proxy {
    name: &'static str,
    /// The programs that read the API for it.
    programs: &'static [&'static str],
    /// Whether a container asks to be its backend.
    is_backend: fn(&Container) -> bool,
}

const TRAEFIK: Proxy =
    Proxy { name: "Traefik", programs: &["traefik", "traefik-kop"], is_backend: is_routed_by_traefik };

const PROXIES: [Proxy; 3] = [
    TRAEFIK,
    Proxy {
        name: "nginx-proxy",
        programs: &["nginx-proxy", "docker-gen"],
        is_backend: |container| container.settings.as_ref().is_some_and(|it| it.has_virtual_host),
    },
    Proxy {
        name: "Caddy",
        programs: &["caddy", "caddy-docker-proxy"],
        is_backend: |container| {
            container.all_labels.keys().any(|key| key.split(['.', '_']).next() == Some("caddy"))
        },
    },
];

impl Proxy {
    /// Whether a container, its Compose service or its image is named after one of the programs.
    fn is_name_of(&self, container: &Container) -> bool {
        let title = container.all_labels.get(TITLE_LABEL).map(String::as_str);
        let names =
            [Some(&*container.image_name), title, Some(&*container.name), container.compose_label("service")];
        names.into_iter().flatten().any(|name| self.programs.iter().any(|it| name.eq_ignore_ascii_case(it)))
    }

    /// An image that the user has built has any name. Unlike an updater or a log shipper, a proxy exposes an HTTP port.
    fn may_run_in(&self, container: &Container) -> bool {
        self.is_name_of(container)
            || container.has_socket && container.settings.as_ref().is_some_and(|it| it.exposes_http)
    }
}

impl Reviewed<'_> {
    /// The backends of a proxy that does not run on this host, each with the name of one of its cluster networks.
    fn without_local<'r>(&'r self, proxy: &'r Proxy) -> impl Iterator<Item = (&'r Container, &'r String)> {
        let is_absent =
            self.scope == Scope::Cluster && !self.view.running.iter().any(|it| proxy.may_run_in(it));
        let backends = self.view.containers.iter().filter(move |(_, it)| is_absent && (proxy.is_backend)(it));
        backends.filter_map(|(id, container)| Some((&**container, &self.stored.network_of(id)?.create.name)))
    }

    /// Whether the findings depend on the containers of other hosts.
    pub(crate) fn has_backend_without_proxy(&self) -> bool {
        PROXIES.iter().any(|proxy| self.without_local(proxy).next().is_some())
    }

    /// A network that has only local containers lacks its proxy on a bridge too.
    pub(super) fn remote_proxies(&self, endpoints: &[EndpointInfo]) -> Vec<Problem> {
        // With egress, every host has an endpoint without an address.
        let remote = || endpoints.iter().filter(|it| !it.local && !it.ips.is_empty());
        let spans_hosts = |network: &String| remote().any(|it| it.network == *network);
        let note = |proxy: &Proxy| {
            let backends = self.without_local(proxy).filter(|(_, network)| spans_hosts(network));
            let names: BTreeSet<_> = backends.map(|(container, _)| workload(container)).collect();
            let message = format!(
                "{} does not run on this host, and cannot discover {} from another host: Docker's API lists only local containers",
                proxy.name,
                list(&names)
            );
            (!names.is_empty())
                .then(|| Problem::new(ProblemCode::OptionIgnored, message).with_fix(table::REMOTE_PROXY))
        };
        PROXIES.iter().filter_map(note).collect()
    }

    /// The local clients of Docker's API.
    pub(super) fn api_clients(&self) -> ApiClients<'_> {
        let running = || self.view.running.iter().map(|it| &**it);
        ApiClients {
            // Traefik may get the API from another container.
            containers: running().filter(|it| it.has_socket || TRAEFIK.is_name_of(it)).collect(),
            is_selective: running().any(|it| PROXIES.iter().any(|proxy| (proxy.is_backend)(it))),
        }
    }
}

pub(super) struct ApiClients<'v> {
    containers: Vec<&'v Container>,
    /// Whether some container asks to be a backend. Otherwise Traefik routes every container by default.
    is_selective: bool,
}

impl ApiClients<'_> {
    /// Whether a client needs the list of a container's ports. nginx-proxy reads the exposed ports instead.
    pub(super) fn need_port_list(&self, container: &Container) -> bool {
        if is_routed_by_traefik(container) {
            let names_port = |key: &String| key.to_ascii_lowercase().contains(".loadbalancer.server.port");
            return !self.containers.is_empty() && !container.all_labels.keys().any(names_port);
        }
        let reaches = |network: &String| network == "host" || container.configured_networks.contains(network);
        let mut others = self.containers.iter().filter(|client| client.id != container.id);
        !self.is_selective
            && !container.has_socket
            && others.any(|client| client.configured_networks.iter().any(reaches))
    }
}

fn is_routed_by_traefik(container: &Container) -> bool {
    let labels = &container.all_labels;
    labels.keys().any(|key| key.starts_with("traefik."))
        && labels.get("traefik.enable").is_none_or(|it| it != "false")
}
