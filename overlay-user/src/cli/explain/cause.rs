//! Names the cause from what was seen of a probe. No I/O.

use overlay_common::DropReason;
use serde::Serialize;

use super::path::{Path, contains};
use crate::{
    api::types::{EndpointInfo, EndpointState, Flow, FlowVerdict, NetworkInfo, Problem},
    cli::container::name,
    kernel::traffic::{Outcome, Probe},
    problem::ProblemCode,
    util::words::list,
};

/// The code of a probe that got its reply.
pub(super) const REACHED: &str = "reached";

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

/// One sentence of cause and one of remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Cause {
    /// A drop reason, a problem code, or one of this module's.
    pub(super) code: String,
    pub(super) message: String,
    pub(super) remedy: Option<String>,
}

impl Cause {
    fn new(code: &str, message: String, remedy: impl Into<String>) -> Self {
        Self { code: code.to_owned(), message, remedy: Some(remedy.into()) }
    }
}

impl From<&Problem> for Cause {
    fn from(problem: &Problem) -> Self {
        Self::new(&problem.code, problem.message.clone(), &problem.fix)
    }
}

/// The results of a probe.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) outcome: Outcome,
    pub(super) is_source_up: bool,
    /// Whether the destination's address is assigned inside the client.
    pub(super) source_has_destination: bool,
    pub(super) is_server_down: bool,
    /// Whether the server's endpoint has left the cluster since the probe was planned.
    pub(super) is_withdrawn: bool,
    /// The probe's flows.
    pub(super) flows: Vec<Flow>,
    /// The nodes on the path that could not be asked.
    pub(super) unasked: Vec<String>,
    /// Why the server's node does not reply over VXLAN.
    pub(super) blocked_path: Option<Problem>,
    /// The problems of both nodes.
    pub(super) problems: Vec<Problem>,
}

impl Evidence {
    /// The endpoint that the probe was sent to.
    pub(super) fn server<'p>(&self, path: &'p Path) -> Option<&'p EndpointInfo> {
        let was_chosen = |server: &&EndpointInfo| {
            self.flows.iter().any(|flow| flow.destination.endpoint.as_ref() == Some(&server.id))
        };
        path.servers
            .iter()
            .find(was_chosen)
            .or_else(|| path.servers.first().filter(|_| path.service.is_none()))
    }

    pub(super) fn dropped(&self) -> Option<&Flow> {
        self.flows.iter().find(|flow| flow.verdict == FlowVerdict::Dropped)
    }

    fn is_delivered(&self, path: &Path) -> bool {
        self.server(path).is_some_and(|server| self.flows.iter().any(|flow| flow.node == server.node))
    }

    /// Whether no further event can change the cause.
    pub(super) fn is_complete(&self, path: &Path) -> bool {
        self.dropped().is_some()
            || self.is_delivered(path)
            || path.servers.is_empty() && !self.flows.is_empty()
    }

    fn problem(&self, codes: &[ProblemCode]) -> Option<Cause> {
        codes
            .iter()
            .find_map(|code| self.problems.iter().find(|problem| problem.code == code.as_str()))
            .map(Cause::from)
    }
}

fn label(network: &NetworkInfo) -> &str {
    network.label.as_ref().unwrap_or(&network.name)
}

/// The cause if the destination is unknown while these nodes are dead.
pub(super) fn of_dead_nodes(to: &str, nodes: &[String]) -> Cause {
    let message = format!("{to} is on no live node, and may be on a dead one: {}", list(nodes));
    Cause::new(
        "node_dead",
        message,
        "check that its host is up and its agent is running, then the routes and firewalls between the two hosts",
    )
}

/// The causes that make a probe pointless or misleading.
pub(super) fn without_probe(path: &Path) -> Option<Cause> {
    let (from, to, own) = (name(&path.from), &path.to, label(&path.network));
    if let Some(other) = path.unrouted.as_ref().map(label) {
        let message =
            format!("{from} is in network {own} and {to} in {other}, and there is no route between them");
        return Some(Cause::new(
            "no_common_network",
            message,
            format!("attach both to one network, or run `overlay route add {own} {other}`"),
        ));
    }
    let ends = [&path.from].into_iter().chain(path.servers.first().filter(|_| path.service.is_none()));
    ends.into_iter().find_map(|end| match end.state {
        EndpointState::Unbound => Some(Cause::new(
            "not_attached",
            format!("{} has no interface", name(end)),
            "start its container, or attach it with `overlay endpoint add`",
        )),
        EndpointState::Quarantined => {
            let why = end.why.as_deref().unwrap_or("it conflicts with another endpoint");
            Some(Cause::new(
                ProblemCode::Quarantined.as_str(),
                format!("{} gets no traffic: {why}", name(end)),
                ProblemCode::Quarantined.remedy(),
            ))
        }
        EndpointState::Ready | EndpointState::Remote => None,
    })
}

pub(super) fn find(path: &Path, evidence: &Evidence) -> Cause {
    let (from, probe) = (name(&path.from), path.probe);
    let to = evidence.server(path).map_or(path.to.as_str(), name);
    if evidence.source_has_destination
        && evidence.server(path).is_some_and(|server| server.id != path.from.id)
    {
        let address = path.address;
        return Cause::new(
            "duplicate_address",
            format!("{from} also has {address}, the address of {to}, so the probe did not leave it"),
            format!(
                "remove that address in {from}; if it is from another network, give the networks different subnets"
            ),
        );
    }
    if evidence.outcome == Outcome::Replied {
        return reached(path, evidence, to);
    }
    if let Some(flow) = evidence.dropped() {
        // A node's problem is the cause of such a drop.
        let problem = match flow.reason.as_deref() {
            Some("no_route" | "not_encrypted" | "unknown_vtep") => evidence.problem(&OF_PATH),
            // The endpoints of a node that has just been declared dead are withdrawn.
            Some("unknown_mac" | "unknown_neigh") if !path.servers.is_empty() => evidence
                .problem(&OF_PATH)
                .or_else(|| evidence.blocked_path.as_ref().map(Cause::from))
                .or_else(|| {
                    (!evidence.unasked.is_empty() && evidence.is_withdrawn)
                        .then(|| of_dead_nodes(to, &evidence.unasked))
                }),
            Some("not_routed") if path.network.egress => evidence.problem(&OF_EGRESS).or_else(|| {
                let message = format!("node {} has not set up the egress of this network yet", flow.node);
                let remedy = "try again in a few seconds, then run `overlay status` there";
                (!contains(&path.network, path.address)).then(|| Cause::new("not_routed", message, remedy))
            }),
            _ => None,
        };
        return problem.unwrap_or_else(|| of_drop(path, flow));
    }
    let down = |who: &str| {
        Cause::new(
            "interface_down",
            format!("the interface of {who} is down"),
            format!("set it up in {who} with `ip link set DEVICE up`, or restart that container"),
        )
    };
    match evidence.outcome {
        _ if !evidence.is_source_up => down(from),
        _ if evidence.is_server_down => down(to),
        Outcome::NoRoute => no_route(path),
        Outcome::Unreachable if evidence.flows.is_empty() => no_route(path),
        Outcome::Filtered | Outcome::Silent | Outcome::Refused if evidence.flows.is_empty() => {
            let message = format!(
                "the probe did not leave {from} through its interface in network {}",
                label(&path.network)
            );
            Cause::new("source_firewall", message, format!("check the firewall and the routes inside {from}"))
        }
        Outcome::Refused => {
            let remedy =
                format!("start the server in {to}, and let it listen on all addresses, not only on loopback");
            Cause::new(
                "no_listener",
                format!("the probe was delivered, but nobody listens on {probe} in {to}"),
                remedy,
            )
        }
        _ if evidence.is_delivered(path) => delivered(path, evidence, to),
        Outcome::Replied | Outcome::Silent | Outcome::Unreachable | Outcome::Filtered => {
            lost(path, evidence, to)
        }
    }
}

fn reached(path: &Path, evidence: &Evidence, to: &str) -> Cause {
    let audited = evidence
        .flows
        .iter()
        .find_map(|flow| flow.policy.as_ref().filter(|_| flow.verdict == FlowVerdict::Audited));
    let but = audited
        .map(|policy| format!(", but policy {policy} would deny it without audit mode"))
        .unwrap_or_default();
    let message = format!("{} reaches {to} at {}{but}", name(&path.from), path.probe);
    Cause { code: REACHED.to_owned(), message, remedy: None }
}

fn no_route(path: &Path) -> Cause {
    let (from, network) = (name(&path.from), label(&path.network));
    if path.servers.is_empty() && !path.network.egress && !contains(&path.network, path.address) {
        let message = format!("{} is outside network {network}, which has no egress", path.address);
        return Cause::new("no_egress", message, "attach the container to a network with egress");
    }
    Cause::new(
        "no_container_route",
        format!("{from} has no address or route for {}", path.address),
        format!("restore them in {from}, or restart it"),
    )
}

fn delivered(path: &Path, evidence: &Evidence, to: &str) -> Cause {
    let problem = evidence
        .blocked_path
        .as_ref()
        .map(Cause::from)
        .or_else(|| evidence.problem(&[ProblemCode::ChecksumOffload]));
    problem.unwrap_or_else(|| {
        let udp = if matches!(path.probe, Probe::Udp(_)) {
            "; most UDP servers do not reply to an empty datagram"
        } else {
            ""
        };
        Cause::new(
            "no_reply",
            format!("the probe was delivered to {to}, which did not reply{udp}"),
            format!("check the firewall and the routes inside {to}"),
        )
    })
}

/// The probe has left its container, and nothing more was seen of it.
fn lost(path: &Path, evidence: &Evidence, to: &str) -> Cause {
    let (node, address) = (&path.from.node, path.address);
    let Some(server) = evidence.server(path) else {
        let message = format!("the probe passed the programs of node {node}, and {to} did not reply");
        let remedy = format!("check the firewall of {node}, and whether that host reaches {address} itself");
        return evidence.problem(&OF_EGRESS).unwrap_or_else(|| Cause::new("no_reply", message, remedy));
    };
    let problem = evidence.problem(&OF_PATH).or_else(|| evidence.blocked_path.as_ref().map(Cause::from));
    problem.unwrap_or_else(|| {
        if evidence.unasked.contains(&server.node) {
            let message = format!("the probe left node {node}, and node {} cannot be asked what became of it", server.node);
            return Cause::new("node_not_asked", message, format!("start the agent there if it is stopped, and run `overlay flows --denied --to {address}` there; if it lists nothing, check the firewall inside {to}"));
        }
        let message = format!("the probe left node {node}, and did not arrive at node {}", server.node);
        let remedy = if path.network.encrypted {
            "open WireGuard's two UDP ports between the hosts (encryption.port and the next, by default 51789 and 51790), also in their firewalls"
        } else {
            "check the firewalls between the two hosts, and run `overlay check`"
        };
        Cause::new("lost_on_underlay", message, remedy)
    })
}

fn of_drop(path: &Path, flow: &Flow) -> Cause {
    let (from, node, code) = (name(&path.from), &flow.node, flow.reason.as_deref().unwrap_or_default());
    let (sender, to) =
        (flow.source.name.as_deref().unwrap_or(from), flow.destination.name.as_ref().unwrap_or(&path.to));
    let reason = DropReason::ALL.into_iter().find(|reason| reason.name() == code);
    let general = format!("node {node} drops {}", reason.map_or(code, |reason| reason.describe()));
    let (message, remedy) = match code {
        "policy_ingress" | "policy_egress" => of_policy(flow, from, to),
        "no_backend" if path.service.as_ref().is_some_and(|service| service.backends.is_empty()) => (
            format!("service {to} has no backend"),
            "start its containers, or correct its selector".to_owned(),
        ),
        "no_backend" => (
            format!("service {to} has no ready backend for {}", path.probe),
            format!("use a port that `overlay service show {to}` lists, or add this one"),
        ),
        "unknown_neigh" | "unknown_mac" if path.servers.is_empty() => (
            format!("no endpoint of network {} has the address {}", label(&path.network), path.address),
            "look the address up with `overlay endpoint list`".to_owned(),
        ),
        "unknown_mac" => (general, format!("flush the neighbour table in {sender}: ip neigh flush all")),
        "spoofed_ip" | "spoofed_arp" | "spoofed_nd" | "spoofed_mac" => (
            format!("{sender} sends from an address that is not its own"),
            "restore its IP and MAC addresses, or allow the others for its endpoint".to_owned(),
        ),
        "not_routed" if !path.network.egress && path.servers.is_empty() => return no_route(path),
        "table_full" => (general, ProblemCode::TableFull.remedy().to_owned()),
        "unknown_vtep" => (
            flow.vtep.map_or(general, |source| {
                format!("node {node} drops VXLAN from {source}, which is not a VTEP of the cluster")
            }),
            "remove the NAT between the hosts, or make that address the VTEP of its node".to_owned(),
        ),
        "no_route" => (general, ProblemCode::VtepUnroutable.remedy().to_owned()),
        _ => (general, format!("run `overlay status` on node {node}")),
    };
    Cause::new(code, message, remedy)
}

fn of_policy(flow: &Flow, from: &str, to: &str) -> (String, String) {
    let (node, policy) = (&flow.node, flow.policy.as_deref().unwrap_or("(deleted)"));
    let port = flow
        .destination
        .port
        .map_or_else(|| flow.protocol.clone(), |port| format!("{port}/{}", flow.protocol));
    let is_ingress = flow.reason.as_deref() == Some("policy_ingress");
    let what = format!(
        "{} {from} to {to} at {port}",
        if is_ingress { "the ingress from" } else { "the egress from" }
    );
    match &flow.rule {
        Some(rule) => (
            format!("on node {node}, the rule \"{rule}\" of policy {policy} denies {what}"),
            format!("remove that rule from policy {policy}, or narrow it"),
        ),
        None => (
            format!("on node {node}, policy {policy} has no rule that allows {what}"),
            format!(
                "add one that allows {} {} at {port}",
                if is_ingress { "from" } else { "to" },
                if is_ingress { from } else { to }
            ),
        ),
    }
}
