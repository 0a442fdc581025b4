//! Finds the `NETMAP` rules that keep the containers' addresses in TCP connections to other nodes.
//!
//! A node that has an interface in the network replies through the overlay. That reply bypasses this host's connection
//! tracking, so the rest of the connection is invalid.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_common::header::protocol;
use overlay_model::problem::{Problem, ProblemCode};

use super::foreign::{Condition, Connections, Match, Step, Table, Target, Test};

/// A rule that certainly matches connections to one of the `nodes`, which the host reaches through the device `underlay`.
pub(super) fn find(table: &Table, subnet: IpNet, underlay: &str, nodes: &[IpAddr]) -> Option<Problem> {
    let egress = Connections { output: Some(underlay), ..Connections::of(subnet) };
    let candidates = netmap_steps(table, &egress);
    let to_nodes = nodes.iter().filter(|node| node.is_ipv4() == subnet.addr().is_ipv4());
    to_nodes
        .map(|node| Connections { destination: IpNet::from(*node), ..egress })
        .filter(|to_node| candidates.iter().any(|step| is_certain(step, to_node)))
        .find_map(|to_node| {
            // An earlier rule may take the connections to this node.
            let step = netmap_steps(table, &to_node).into_iter().find(|step| is_certain(step, &to_node))?;
            Some(problem(table, &step, &to_node))
        })
}

fn netmap_steps(table: &Table, connections: &Connections<'_>) -> Vec<Step> {
    let (mut steps, _) = table.walk("POSTROUTING", &|condition| meets(connections, condition));
    steps.retain(|step| step.rule.target == Target::Netmap);
    steps
}

fn is_certain(Step { jumps, rule }: &Step, connections: &Connections<'_>) -> bool {
    let mut conditions = jumps.iter().chain([rule]).flat_map(|rule| &rule.conditions);
    conditions.all(|condition| matches!(meets(connections, condition), Match::All | Match::Some))
}

fn meets(connections: &Connections<'_>, condition: &Condition) -> Match {
    if let Test::Protocol(number) = condition.test {
        return Match::of((number == protocol::TCP) != condition.is_negated);
    }
    connections.meet(condition)
}

fn problem(table: &Table, Step { rule, .. }: &Step, to_node: &Connections<'_>) -> Problem {
    let message = format!(
        "the NETMAP rule `{} -t nat -S {} {}` breaks the TCP connections from {} to other nodes, such as {}",
        table.variant(),
        rule.chain,
        rule.number,
        to_node.source,
        to_node.destination.addr()
    );
    let fix =
        "exclude the nodes' addresses from that rule, for example with `-m iprange ! --dst-range FIRST-LAST`";
    Problem::new(ProblemCode::EgressBlocked, message).with_fix(fix)
}
