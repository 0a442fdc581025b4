//! The causes in the routes of the client.

use overlay_api::types::TracedPacket;
use overlay_model::{
    cluster::host_name,
    problem::{Cause, Setup},
};

use super::{Evidence, Path, Problem, contains, label};
use crate::cli::container::name;

pub(super) fn no_route(path: &Path, evidence: &Evidence) -> Problem {
    let (from, network, address) = (name(&path.from), label(&path.network), path.address);
    let is_outside = path.servers.is_empty() && !contains(&path.network, address);
    if is_outside && !path.network.egress {
        let message = format!("{address} is outside network {network}, which has no egress");
        let remedy =
            "attach the container to a network with egress; for Docker, create that network with -o publish";
        return Problem::of(Cause::NoEgress, message, remedy);
    }
    if is_outside && !path.network.gateways.iter().any(|ip| ip.contains(':') == address.is_ipv6()) {
        let family = if address.is_ipv6() { "IPv6" } else { "IPv4" };
        let message = format!("network {network} has no {family} gateway, and so no egress to {address}");
        return Problem::of(Cause::NoEgress, message, format!("give it an {family} subnet with a gateway"));
    }
    let (message, remedy) = if evidence.lacks_address {
        (
            format!("{from} has no address for {address} in network {network}"),
            format!("restore it in {from}, or restart it"),
        )
    } else {
        let kind = if is_outside { ", such as a default route," } else { "" };
        (
            format!("{from} has no usable route{kind} to {address}"),
            format!(
                "see `ip route` and `ip rule` in {from}, or restart it; an interface that was set down has lost its routes"
            ),
        )
    };
    Problem::of(Cause::NoContainerRoute, message, remedy)
}

/// The cause, if the probe has left through another interface of the client, such as a VPN's, and no node has seen it.
pub(super) fn other_interface(path: &Path, evidence: &Evidence) -> Option<Problem> {
    let (packets, own) = (&evidence.kernel.packets, evidence.client.ifname.as_ref()?);
    let (first, from) =
        (packets.first().filter(|_| !packets.iter().any(|packet| packet.is_host))?, name(&path.from));
    let TracedPacket { output: Some(output), routed_by, translated_by: None, .. } = first else {
        return None;
    };
    let rule = routed_by.map(|rule| format!(" (table {}, by routing rule {})", rule.table, rule.priority));
    let is_stopped = first.fault.as_ref().is_some_and(|fault| !fault.is(Cause::KernelDrop));
    (output != own && output != "lo" && !is_stopped).then(|| {
        let message = format!(
            "in {from}, the route to {} leads through {output}{}, and not through {own}, its interface in network {}",
            path.address,
            rule.unwrap_or_default(),
            label(&path.network)
        );
        Problem::of(Cause::SourceFirewall, message, format!("unless that is intended, route {} through {own} in {from}", path.address))
    })
}

/// The cause if a host probes a container on another node, and the network gives hosts no access.
pub(super) fn no_host_access(path: &Path, setup: Setup) -> Option<Problem> {
    let (node, network) = (&path.from.node, &path.network);
    let is_host = path.from.name.as_deref() == Some(&host_name(node));
    let is_remote = path.service.is_none() && !path.servers.is_empty() && !path.has_server_on(node);
    (is_host && is_remote && !network.host).then(|| {
        Problem::of(
            Cause::NoHostAccess,
            format!("node {node} reaches only its own containers in network {}", label(network)),
            if setup == Setup::Swarm {
                "publish the port, and connect to the published port".to_owned()
            } else {
                format!(
                    "connect to a published port, or run `overlay network update {} --host`",
                    network.name
                )
            },
        )
    })
}
