//! Finds the host ports that other software translates with a DNAT or REDIRECT rule. Such a port has a server, but no socket.

use std::collections::BTreeSet;

use overlay_model::cluster::NodePort;

use super::foreign::{Condition, Connections, Match, Step, Table, Target, Test};

/// Selects the ports for which a rule translates one of the `connections`, each of which is for one address of this host.
///
/// The rule must name the port. A rule for all ports belongs to a transparent proxy, which connects to the same port again.
pub fn with_nat_rule(ports: &BTreeSet<NodePort>, connections: &[Connections<'_>]) -> BTreeSet<NodePort> {
    let mut found = BTreeSet::new();
    let (v4, v6): (Vec<_>, Vec<_>) = connections.iter().partition(|it| it.source.addr().is_ipv4());
    for (connections, is_v4) in [(v4, true), (v6, false)].into_iter().filter(|(all, _)| !all.is_empty()) {
        for (table, chain) in Table::dnat_chains(is_v4).unwrap_or_default() {
            for inbound in &connections {
                // One walk for all ports spares a walk for each port that no rule names.
                let named = translated_ranges(&table, &chain, inbound);
                let is_named =
                    |at: &&NodePort| named.iter().any(|[low, high]| (*low..=*high).contains(&at.port));
                found.extend(ports.iter().filter(is_named).filter(|at| {
                    let to_port = Connections { port: Some((at.protocol.number(), at.port)), ..*inbound };
                    !translated_ranges(&table, &chain, &to_port).is_empty()
                }));
            }
        }
    }
    found
}

/// The ranges of ports in the rules that may translate the connections, and in the jumps to those rules.
fn translated_ranges(table: &Table, chain: &str, inbound: &Connections<'_>) -> Vec<[u16; 2]> {
    let meets = |condition: &Condition| {
        if condition.test == Test::LocalDestination {
            Match::of(!condition.is_negated)
        } else {
            inbound.meet(condition)
        }
    };
    let (steps, _) = table.walk(chain, &meets);
    let translating = steps.iter().filter(|step| step.rule.target == Target::Dnat);
    let rules = translating.flat_map(|Step { jumps, rule }| jumps.iter().chain([rule]));
    let ranges = rules.flat_map(|rule| &rule.conditions).filter_map(|condition| match condition {
        Condition { test: Test::Ports(ranges), is_negated: false } => Some(ranges),
        _ => None,
    });
    ranges.flatten().copied().collect()
}
