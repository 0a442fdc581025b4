//! Finds the administrator's rules in iptables' table `nat` that precede Docker's routing mesh, and have no effect on our ports.

use std::{collections::BTreeSet, net::UdpSocket};

use ipnet::IpNet;
use overlay_model::{
    cluster::NodePort,
    problem::{Problem, ProblemCode},
};

use super::foreign::{Condition, Connections, Match, Rule, Table, Target, Test};

/// The chain of Docker's routing mesh.
const INGRESS: &str = "DOCKER-INGRESS";

/// The rules that would see a connection to a port, each with the first such port. `clients` has all addresses of the table's family.
pub(super) fn find<'a>(
    nat: &'a Table,
    clients: IpNet,
    mesh_ports: &'a [NodePort],
) -> impl Iterator<Item = Problem> + 'a {
    let to_mesh = nat.rules("PREROUTING").into_iter().find(|rule| rule.target.chain() == Some(INGRESS));
    let last = to_mesh.map_or(usize::MAX, |rule| rule.number);
    let mut seen = BTreeSet::new();
    let steps = mesh_ports.iter().flat_map(move |at| {
        let inbound = Connections { port: Some((at.protocol.number(), at.port)), ..Connections::of(clients) };
        let (mut steps, _) = nat.walk("PREROUTING", &|condition| meets(&inbound, condition));
        steps.retain(|step| {
            step.jumps.first().unwrap_or(&step.rule).number <= last && !is_dockers(&step.rule)
        });
        steps.into_iter().map(|step| (step.rule, *at))
    });
    steps
        .filter(move |(rule, _)| seen.insert((rule.chain.clone(), rule.number)))
        .filter_map(|(rule, at)| bypassed(nat, &rule, at))
}

/// The connections are for this host's own addresses, which are the addresses that can be bound.
fn meets(inbound: &Connections<'_>, condition: &Condition) -> Match {
    match (&condition.test, condition.is_negated) {
        (Test::Destination(to), false) if UdpSocket::bind((to.addr(), 0)).is_ok() => Match::Destinations,
        (Test::Destination(_), _) | (Test::LocalDestination, true) => Match::None,
        _ => inbound.meet(condition),
    }
}

fn is_dockers(rule: &Rule) -> bool {
    let ends_chain = rule.target == Target::Return && rule.conditions.is_empty();
    rule.chain == "DOCKER" || rule.chain == INGRESS && (rule.target == Target::Dnat || ends_chain)
}

/// Our chain translates the ports of the routing mesh before the whole table.
fn bypassed(nat: &Table, rule: &Rule, at: NodePort) -> Option<Problem> {
    let excludes_clients =
        rule.conditions.iter().any(|it| it.is_negated && matches!(it.test, Test::Source(_)));
    let code = match (rule.chain.as_str(), &rule.target) {
        // In other chains, `RETURN` leads back to Docker's rules.
        (_, Target::Accept) | ("PREROUTING" | INGRESS, Target::Return) => ProblemCode::RestrictionIgnored,
        (_, target) if target.is_dnat() || *target == Target::Netmap => {
            if excludes_clients {
                ProblemCode::RestrictionIgnored
            } else {
                ProblemCode::OptionIgnored
            }
        }
        _ => return None,
    };
    let message =
        format!("the rule `{}` in the table nat does not see the published port {at}", nat.text(rule)?);
    let fix = "restrict the port in DOCKER-USER instead, and exclude it from that rule";
    Some(Problem::new(code, message).with_fix(fix))
}
