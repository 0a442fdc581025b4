//! Finds what containers expect of a bridge, and do not get.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::types::NetworkInfo;
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::{list, quoted};

use super::{Reviewed, ignored, table};
use crate::{
    driver::is_placeholder,
    engine::{Container, NetworkSpec},
    store::Network,
};

impl Reviewed<'_> {
    pub(super) fn of_containers(&self) -> Vec<Problem> {
        let (mut found, mut by_fault) = (Vec::new(), BTreeMap::<_, BTreeSet<_>>::new());
        let api_clients = self.api_clients();
        for (id, container) in &self.view.containers {
            let Some((network, settings)) = self.stored.network_of(id).zip(container.settings.as_ref())
            else {
                continue;
            };
            let name = workload(container);
            found.extend(ignored(
                table::ENDPOINT,
                &name,
                container.attachment(id).iter().flat_map(|it| &it.options),
            ));
            let mut report = |fault, fix| _ = by_fault.entry((fault, fix)).or_default().insert(name.clone());
            let spoofed = self.stored.endpoints.get(id).and_then(|it| self.spoofing.get(&it.id));
            if is_unlabelled_router(container) && spoofed.is_some_and(|time| settings.had_started(*time)) {
                report(
                    "anti-spoofing drops packets with a foreign source address, also replies, that are routed by",
                    table::ROUTER,
                );
            }
            let has_any_port = settings.ports.iter().any(|it| it.port == 0 || it.last.is_some());
            if network.create.egress && !container.has_ports && has_any_port {
                report("Docker does not show the host ports that were chosen for", table::ANY_PORT);
            }
            if settings.exposes
                && !container.lists_ports
                && container.service.is_none()
                && api_clients.need_port_list(container)
            {
                report("clients of Docker's API, such as Traefik, see no ports of", table::UNLISTED);
            }
            if self.has_silent_resolver(container, &settings.servers) {
                report("a gateway that serves it no DNS is the resolver of", table::OWN_GATEWAY);
            }
        }
        found.extend(by_fault.into_iter().map(|((fault, fix), names)| {
            Problem::new(ProblemCode::OptionIgnored, format!("{fault} {}", list(names))).with_fix(fix)
        }));
        found
    }

    /// Whether it asks the gateway of a network that it has left, or of one without DNS.
    fn has_silent_resolver(&self, container: &Container, servers: &[String]) -> bool {
        let joined: BTreeSet<_> = container
            .networks
            .keys()
            .filter_map(|id| Some(&self.stored.network_of(id)?.create.name))
            .collect();
        servers.first().is_some_and(|server| {
            let mut owners = self.ours.iter().filter(|network| network.gateways.contains(server)).peekable();
            owners.peek().is_some() && !owners.any(|network| network.dns && joined.contains(&network.name))
        })
    }

    /// A host reaches all containers of a bridge, even of an internal one. Containers with `network_mode: host` rely on
    /// that: the project's own, and proxies that find their backends in Docker's API.
    pub(super) fn host_access(
        &self,
        spec: &NetworkSpec,
        stored: &Network,
        network: &NetworkInfo,
    ) -> Option<Problem> {
        let reaches_local = network.egress || stored.adds_names && stored.uses_gateway_bridge();
        let is_client = |container: &Container| {
            let is_own =
                spec.project.is_some() && container.compose_label("project") == spec.project.as_deref();
            container.uses_host_network() && (is_own || container.has_socket && !reaches_local)
        };
        let is_expected = self.view.containers.values().any(|it| is_client(it));
        let has_container = self
            .stored
            .endpoints
            .values()
            .any(|it| self.view.networks.get(&it.network).is_some_and(|it| it.name == spec.name));
        let reaches_all = network.egress && has_container && spec.subnets.iter().copied().any(is_placeholder);
        if network.host
            || reaches_all
            || !is_expected
            || spec.given.get(table::GATEWAY_MODE).is_some_and(|mode| mode == "isolated")
        {
            return None;
        }
        let reached = if reaches_local { "only the local" } else { "no" };
        let message = format!(
            "unlike on a bridge, this host reaches {reached} containers of network {}",
            quoted(&spec.name)
        );
        let fix =
            format!("if a program on a host needs them, run: overlay network update {} --host", network.name);
        Some(Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix))
    }
}

/// The quoted name of a container's service, or its own.
pub(super) fn workload(container: &Container) -> String {
    let service = container.compose.as_ref().map(ToString::to_string).or_else(|| container.service.clone());
    quoted(service.as_ref().unwrap_or(&container.name))
}

/// Whether a container may forward packets without allowed addresses. That works if the container masquerades the packets.
pub(crate) fn is_unlabelled_router(container: &Container) -> bool {
    container.settings.as_ref().is_some_and(|it| it.forwards || it.is_network_admin)
        && container.allow_ips.is_none()
        && !container.uses_host_network()
}
