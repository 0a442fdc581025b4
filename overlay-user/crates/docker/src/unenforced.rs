//! Finds what a container has that policies do not act on: interfaces of other drivers, and labels meant for a service.

use overlay_host::firewall::GATEWAY_BRIDGE;
use overlay_model::{
    cluster::{PUBLISH_LABEL, policy::Bypass},
    problem::{Problem, ProblemCode},
};
use overlay_util::words::quoted;

use super::{
    engine::{Container, Networks, gateway_rank},
    identity::shortened,
    jobs::is_like_rule_label,
    store::Content,
};

/// A container's interfaces of other drivers. `is_ours` tells our networks by name.
pub(super) fn bypasses(
    container: &Container,
    stored: &Content,
    is_ours: impl Fn(&str) -> bool,
) -> Vec<Bypass> {
    let foreign = container.networks.values().filter(|name| !is_ours(name)).map(|name| shortened(name));
    let mut found: Vec<_> = foreign.map(Bypass::through).collect();
    if found.is_empty() && has_gateway_bridge(container, stored) {
        found.push(Bypass { network: GATEWAY_BRIDGE.to_owned(), ingress: container.has_ports });
    }
    found
}

/// Whether Docker gives a container its bridge, as far as that depends on our networks.
fn has_gateway_bridge(container: &Container, stored: &Content) -> bool {
    let ours = || container.networks.keys().filter_map(|id| stored.network_of(id));
    !ours().any(|network| network.create.egress) && !ours().all(|network| network.internal)
}

/// Whether a container reaches the outside through another driver.
pub(super) fn has_foreign_egress(container: &Container, stored: &Content, networks: &Networks) -> bool {
    let mut foreign = container.networks.iter().filter(|(id, _)| !stored.endpoints.contains_key(*id));
    let is_internal = |name: &String| networks.values().any(|it| it.name == *name && it.options.internal);
    foreign.any(|(_, name)| !is_internal(name)) || has_gateway_bridge(container, stored)
}

/// The one of our endpoints that Docker prefers for a container's default route.
pub(super) fn primary_endpoint<'c>(container: &'c Container, stored: &Content) -> Option<&'c str> {
    let ranked = container.networks.iter().filter_map(|(id, name)| {
        let (network, priority) =
            (stored.network_of(id)?, container.attachment(id).map_or(0, |it| it.priority));
        let has_ipv6 = network.subnets().any(|subnet| subnet.addr().is_ipv6());
        Some((!network.create.egress, gateway_rank(priority, has_ipv6, name), id.as_str()))
    });
    ranked.min().map(|(.., id)| id)
}

/// Reports the labels that only a service can have in a swarm. The managers report those of tasks.
pub(super) fn labels(container: &Container) -> impl Iterator<Item = Problem> {
    let name = &container.name;
    container.labels.iter().filter(|_| container.service.is_none()).filter_map(move |key| {
        let (code, remedy) = if key == PUBLISH_LABEL {
            (ProblemCode::PublishRefused, "`-p` or `overlay publish add`".to_owned())
        } else if is_like_rule_label(key) {
            (ProblemCode::PolicyRefused, format!("`overlay policy add` with --for endpoint:{name}"))
        } else {
            return None;
        };
        let message = format!("label {} of container {} has no effect", quoted(key), quoted(name));
        Some(
            Problem::new(code, message)
                .with_fix(format!("it is a label for Swarm services; remove it, and use {remedy}")),
        )
    })
}
