//! Names the cause from what was seen of a probe. No I/O.

pub(super) mod drops;
pub(super) mod kernel;
pub(super) mod names;
mod outside;
mod reached;
mod routes;

use std::net::IpAddr;

use overlay_api::types::{EndpointInfo, EndpointState, NetworkInfo, Problem, TracedPacket};
use overlay_common::dns;
use overlay_host::traffic::{Outcome, Probe};
use overlay_model::problem::{Cause, ProblemCode};
use overlay_util::words::list;

pub(super) use self::reached::{caveat, with_caveats};
use self::{reached::reached, routes::no_route};
use super::{
    evidence::Evidence,
    frames::Response,
    path::{Path, contains},
};
use crate::cli::container::{name, set_link};

/// What may drop large packets silently.
pub(super) const SIZE_REMEDY: &str = "look for a link with a smaller MTU whose ICMP errors are dropped, a qdisc whose burst is below the MTU, or a rule that matches by length";

/// The problems that stop packets between two nodes, the most specific first.
const OF_PATH: [ProblemCode; 12] = [
    ProblemCode::VtepUnroutable,
    ProblemCode::VtepFamily,
    ProblemCode::VtepMismatch,
    ProblemCode::Underlay,
    ProblemCode::KeyRevoked,
    ProblemCode::KeyMismatch,
    ProblemCode::NotEncrypted,
    ProblemCode::Wireguard,
    ProblemCode::WireguardBlocked,
    ProblemCode::ChecksumOffload,
    ProblemCode::InputBlocked,
    ProblemCode::Datapath,
];
/// Those that stop packets to the outside.
const OF_EGRESS: [ProblemCode; 5] = [
    ProblemCode::NotForwarding,
    ProblemCode::EgressBlocked,
    ProblemCode::Firewall,
    ProblemCode::NoGateway,
    ProblemCode::Host,
];

impl Evidence {
    fn problem(&self, codes: &[ProblemCode]) -> Option<Problem> {
        codes.iter().find_map(|code| self.problems.iter().find(|problem| problem.is(*code))).cloned()
    }
}

pub(super) fn label(network: &NetworkInfo) -> &str {
    network.label.as_ref().unwrap_or(&network.name)
}

/// The cause if the destination is unknown while these nodes are dead.
pub(super) fn of_dead_nodes<'n>(to: &str, nodes: impl IntoIterator<Item = &'n String>) -> Problem {
    let message = format!("{to} is on no live node, and may be on a dead one: {}", list(nodes));
    let remedy = "check that its host is up and its agent is running, then the routes and firewalls between the two hosts";
    Problem::of(Cause::NodeDead, message, remedy)
}

/// The causes that make a probe pointless or misleading.
pub(super) fn without_probe(path: &Path) -> Option<Problem> {
    let (from, to, own) = (name(&path.from), &path.to, label(&path.network));
    if let Some(cause) = routes::no_host_interface(path) {
        return Some(cause);
    }
    if let Some(other) = path.unrouted.as_ref().map(label) {
        let message =
            format!("{from} is in network {own} and {to} in {other}, and there is no route between them");
        let remedy = format!("attach both to one network, or run `overlay route add {own} {other}`");
        return Some(Problem::of(Cause::NoCommonNetwork, message, remedy));
    }
    let ends = [&path.from].into_iter().chain(path.servers.first().filter(|_| path.service.is_none()));
    ends.into_iter().find_map(|end| match end.state {
        EndpointState::Unbound => Some(Problem::of(
            Cause::NotAttached,
            format!("{} has no interface", name(end)),
            "start its container, or attach it with `overlay endpoint add`",
        )),
        EndpointState::Quarantined => {
            let why = end.why.as_deref().unwrap_or("it conflicts with another endpoint");
            Some(Problem::of(
                ProblemCode::Quarantined,
                format!("{} gets no traffic: {why}", name(end)),
                ProblemCode::Quarantined.remedy(),
            ))
        }
        EndpointState::Ready | EndpointState::Remote => None,
    })
}

pub(super) fn find(path: &Path, evidence: &Evidence) -> Problem {
    if let Some(cause) = kernel::foreign_dnat(&evidence.kernel.packets).filter(|_| path.is_published) {
        return cause;
    }
    let guess = without_trace(path, evidence);
    if let Some(cause) = routes::no_host_access(path, evidence).filter(|_| !guess.is(Cause::Reached)) {
        return cause;
    }
    if let Some(cause) =
        kernel::behind_own_drop(&evidence.kernel.packets).or_else(|| outside::ambiguous(path, evidence))
    {
        return cause;
    }
    let certain = [Cause::Reached, Cause::Stalled, Cause::LargePacketsLost, Cause::DuplicateAddress];
    if guess.is_any(&certain) || guess.is(ProblemCode::ChecksumOffload) || evidence.dropped().is_some() {
        return guess;
    }
    if let Some(cause) = routes::other_interface(path, evidence).filter(|_| guess.is(Cause::SourceFirewall)) {
        return cause;
    }
    let missing = evidence.kernel.missing_ips.iter().find(|ip| ip.is_ipv4() == path.address.is_ipv4());
    if let Some((ip, to)) = missing.zip(evidence.server(path).map(name)).filter(|_| guess.is(Cause::NoReply))
    {
        let sysctl = if ip.is_ipv6() { ", and check its disable_ipv6" } else { "" };
        return Problem::of(
            Cause::NoReply,
            format!("{to} no longer has its address {ip}"),
            format!("restart {to}{sysctl}"),
        );
    }
    guess
        .is(Cause::NoReply)
        .then(|| one_way(path, evidence))
        .flatten()
        .unwrap_or_else(|| refine(guess, path, evidence))
}

/// The result if a datagram has arrived at its server's socket, and the server has sent nothing. A DNS server must reply.
fn one_way(path: &Path, evidence: &Evidence) -> Option<Problem> {
    let packets = &evidence.kernel.packets;
    let arrived = packets.iter().find(|packet| packet.is_delivered)?;
    let message = format!(
        "the datagram was delivered to the server on {} in {}, which did not reply, as is normal for many UDP servers",
        evidence.translated(path.probe),
        arrived.place
    );
    let is_unharmed = packets.iter().all(|packet| !packet.is_reply && packet.fault.is_none());
    (is_unharmed && matches!(path.probe, Probe::Udp(port) if port != dns::PORT))
        .then(|| Problem::of(Cause::Delivered, message, ""))
}

fn refine(guess: Problem, path: &Path, evidence: &Evidence) -> Problem {
    let subnets: Vec<_> = path.network.subnets.iter().filter_map(|subnet| subnet.parse().ok()).collect();
    let mut cause = kernel::refine(guess, &evidence.kernel, &subnets);
    if cause.is(Cause::NoListener) && path.address.is_loopback() {
        cause.fix = loopback_remedy(path);
    } else if cause.is(Cause::NoListener) && evidence.translated(path.probe) != path.probe {
        cause.fix = format!("correct the target port of service {}, or {}", path.to, cause.fix);
    } else if cause.is(Cause::NoListener) && may_expect_remote_port(path, evidence) {
        let remote = "if the port belongs to a service on another host, use that service's name, because `ports:` opens the port only on the container's own host";
        cause.fix = format!("{remote}; otherwise {}", cause.fix);
    }
    cause
}

/// Whether a Compose service has probed its own host, and that host has no server on the port.
fn may_expect_remote_port(path: &Path, evidence: &Evidence) -> bool {
    let is_refused = |packet: &TracedPacket| {
        packet.is_host
            && packet.place == path.from.node
            && packet.fault.as_ref().is_some_and(|it| it.is(Cause::NoListener))
    };
    path.from.service.as_ref().is_some_and(|it| it.contains('/'))
        && evidence.kernel.packets.iter().any(is_refused)
}

fn without_trace(path: &Path, evidence: &Evidence) -> Problem {
    let from = name(&path.from);
    let to = evidence.server(path).map_or(path.to.as_str(), name);
    if evidence.client.has_destination
        && evidence.server(path).is_some_and(|server| server.id != path.from.id)
    {
        let address = path.address;
        return Problem::of(
            Cause::DuplicateAddress,
            format!("{from} also has {address}, the address of {to}, so the probe did not leave it"),
            format!(
                "remove that address in {from}; if it is from another network, give the networks different subnets"
            ),
        );
    }
    if evidence.client.outcome == Outcome::Replied {
        return reached(path, evidence, to);
    }
    if let Some(other) = &evidence.detour {
        return wrong_next_hop(path, other, to);
    }
    if let Some(flow) = evidence.dropped() {
        return drops::find(path, evidence, flow, to);
    }
    match evidence.client.frames.response {
        Some(Response::Rejected(sender)) => rejected(path, evidence, sender, to),
        Some(Response::Reply) if evidence.client.outcome == Outcome::Refused => {
            no_listener(path, evidence, to)
        }
        Some(Response::Reply) => evidence.problem(&[ProblemCode::ChecksumOffload]).unwrap_or_else(|| {
            let message = format!("the reply of {to} was delivered to {from}, which dropped it");
            let remedy = format!("let the firewall inside {from} accept replies, and check its rp_filter");
            Problem::of(Cause::SourceFirewall, message, remedy)
        }),
        None => without_response(path, evidence, to),
    }
}

/// No node has dropped the probe, and the tap has seen no response. On a busy interface it may have missed one.
fn without_response(path: &Path, evidence: &Evidence, to: &str) -> Problem {
    let from = name(&path.from);
    let down = |who: &str, end: Option<&EndpointInfo>| {
        let remedy = end
            .and_then(|end| set_link(end, "up"))
            .unwrap_or_else(|| format!("set it up in {who}, or restart that container"));
        Problem::of(Cause::InterfaceDown, format!("the interface of {who} is down"), remedy)
    };
    let has_left = !evidence.flows.is_empty() || evidence.is_delivered(path);
    match evidence.client.outcome {
        _ if !evidence.client.is_up => down(from, Some(&path.from)),
        _ if evidence.is_server_down => down(to, evidence.server(path)),
        Outcome::NoSourcePort => Problem::of(
            Cause::PortsExhausted,
            format!("all ephemeral ports of {from} are in use"),
            format!("close its idle connections, or widen net.ipv4.ip_local_port_range in {from}"),
        ),
        Outcome::Refused if evidence.client.has_destination || path.address.is_loopback() => {
            no_listener(path, evidence, to)
        }
        Outcome::NoRoute => no_route(path, evidence),
        Outcome::Unreachable if !has_left => no_route(path, evidence),
        Outcome::Filtered | Outcome::Silent | Outcome::Refused if !has_left => {
            let message = format!(
                "the probe did not leave {from} through its interface in network {}",
                label(&path.network)
            );
            let remedy = format!("check the firewall and the routes inside {from}");
            Problem::of(Cause::SourceFirewall, message, remedy)
        }
        Outcome::Refused => no_listener(path, evidence, to),
        _ if evidence.is_delivered(path) => delivered(path, evidence, to),
        Outcome::Replied | Outcome::Silent | Outcome::Unreachable | Outcome::Filtered => {
            lost(path, evidence, to)
        }
    }
}

fn wrong_next_hop(path: &Path, receiver: &str, to: &str) -> Problem {
    let (from, address) = (name(&path.from), path.address);
    let (receiver, remedy) = if receiver == from {
        let command = set_link(&path.from, "arp on");
        ("its own MAC address", command.unwrap_or_else(|| format!("turn ARP on in {from}")))
    } else {
        (receiver, format!("remove the route or the neighbour entry in {from} that sends {address} there"))
    };
    Problem::of(Cause::WrongNextHop, format!("{from} sent the probe to {receiver} instead of {to}"), remedy)
}

fn rejected(path: &Path, evidence: &Evidence, sender: IpAddr, to: &str) -> Problem {
    let probe = evidence.translated(path.probe);
    if sender == path.address || evidence.is_delivered(path) {
        let message = format!("the probe was delivered, and the firewall of {to} rejected it");
        return Problem::of(Cause::Rejected, message, format!("allow {probe} in the firewall inside {to}"));
    }
    evidence.problem(&OF_EGRESS).unwrap_or_else(|| {
        let message = format!("the host or router {sender} replied that {to} is unreachable");
        let remedy = format!("let its firewall forward {probe}, and check that it reaches {to} itself");
        Problem::of(Cause::Rejected, message, remedy)
    })
}

fn loopback_remedy(path: &Path) -> String {
    format!("{} is the container itself; connect to the server's name or address", path.address)
}

fn no_listener(path: &Path, evidence: &Evidence, to: &str) -> Problem {
    let probe = evidence.translated(path.probe);
    if path.address.is_loopback() {
        let message = format!("nobody listens on {probe} in {}", name(&path.from));
        return Problem::of(Cause::NoListener, message, loopback_remedy(path));
    }
    if path.is_external() {
        let message =
            format!("{to} refuses {probe}: nobody listens there, or a firewall on the path rejects it");
        let remedy = "check its server and that firewall; if it is a router that forwards the port back into this site, turn on its hairpin NAT";
        return Problem::of(Cause::NoListener, message, remedy);
    }
    let remedy = format!(
        "start the server in {to} on all addresses, not only on loopback; if it runs, look for a REJECT rule in its firewall"
    );
    Problem::of(
        Cause::NoListener,
        format!("the probe was delivered, but nobody listens on {probe} in {to}"),
        remedy,
    )
}

fn delivered(path: &Path, evidence: &Evidence, to: &str) -> Problem {
    let of_node = evidence.problem(&[ProblemCode::ChecksumOffload, ProblemCode::PacketLoss]);
    let problem = evidence.blocked_path.clone().or(of_node);
    problem.unwrap_or_else(|| {
        let udp = if matches!(path.probe, Probe::Udp(port) if port != dns::PORT) {
            "; most UDP servers do not reply to an empty datagram"
        } else {
            ""
        };
        Problem::of(
            Cause::NoReply,
            format!("the probe was delivered to {to}, which did not reply{udp}"),
            format!(
                "check the server's access list, and the addresses, the firewall and the routes inside {to}"
            ),
        )
    })
}

/// The probe has left its container, and nothing more was seen of it.
fn lost(path: &Path, evidence: &Evidence, to: &str) -> Problem {
    let (node, address) = (&path.from.node, path.address);
    let Some(server) = evidence.server(path) else {
        let (message, remedy) = outside::silent(path, evidence, to);
        let has_left = evidence.kernel.packets.iter().any(|packet| packet.is_host && packet.output.is_some());
        return evidence
            .problem(&OF_EGRESS)
            .filter(|_| !has_left)
            .unwrap_or_else(|| Problem::of(Cause::NoReply, message, remedy));
    };
    let loss = evidence.problem(&[ProblemCode::PacketLoss]);
    let problem = evidence.problem(&OF_PATH).or_else(|| evidence.blocked_path.clone()).or(loss);
    problem.unwrap_or_else(|| {
        let filters = "the switch's port filters: direct routing with a node before 0.4.0 does not avoid them, but the routing mode vxlan does";
        let filters = if path.network.routing.is_direct() { format!(", and {filters}") } else { String::new() };
        if evidence.unasked.contains(&server.node) {
            let message = format!("the probe left node {node}, and node {} cannot be asked what became of it", server.node);
            return Problem::of(Cause::NodeNotAsked, message, format!("start the agent there if it is stopped, and run `overlay flows --denied --to {address}` there; if it lists nothing, check the firewall inside {to}{filters}"));
        }
        let message = format!("the probe left node {node}, and did not arrive at node {}", server.node);
        let remedy = if path.network.encrypted {
            "open WireGuard's two UDP ports between the hosts (encryption.port and the next, by default 51789 and 51790), also in their firewalls"
        } else if path.network.routing.is_direct() {
            &format!("check the firewalls between the two hosts{filters}")
        } else {
            "check the firewalls between the two hosts, and run `overlay check`"
        };
        Problem::of(Cause::LostOnUnderlay, message, remedy)
    })
}
