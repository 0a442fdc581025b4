//! Finds the host ports that other software takes with a DNAT or REDIRECT rule, or with IPVS. Such a port has a server, but no socket.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_model::cluster::NodePort;

use super::{
    foreign::{Condition, Connections, Match, Step, Table, Target, Test},
    ipvs,
};

/// What other software does with the connections to some ports of this host.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct TakenPorts {
    /// Each port that has another server, with the clients and the address of this host for which that holds.
    pub taken: BTreeSet<(NodePort, IpNet, IpAddr)>,
    /// The ports for which the result may be wrong, because a rule could not be evaluated or selects only some of the clients.
    pub uncertain: BTreeSet<NodePort>,
}

/// Checks the `ports` for each of the `connections`, each of which is for one address of this host.
///
/// A NAT rule must name the port. A rule for all ports belongs to a transparent proxy, which connects to the same port again.
pub fn taken_ports(ports: &BTreeSet<NodePort>, connections: &[Connections<'_>]) -> TakenPorts {
    let mut found = TakenPorts::default();
    let (v4, v6): (Vec<_>, Vec<_>) = connections.iter().partition(|it| it.source.addr().is_ipv4());
    for (connections, is_v4) in [(v4, true), (v6, false)].into_iter().filter(|(all, _)| !all.is_empty()) {
        let Ok(chains) = Table::dnat_chains(is_v4) else {
            found.uncertain.extend(ports);
            continue;
        };
        for (table, chain) in &chains {
            for inbound in &connections {
                found.add_chain(table, chain, ports, inbound);
            }
        }
    }
    for (address, at) in ipvs::services().into_iter().filter(|(_, at)| ports.contains(at)) {
        let to_service = connections.iter().filter(|it| it.destination.addr() == address);
        found.taken.extend(to_service.map(|it| (at, it.source, address)));
    }
    found
}

impl TakenPorts {
    fn add_chain(
        &mut self,
        table: &Table,
        chain: &str,
        ports: &BTreeSet<NodePort>,
        inbound: &Connections<'_>,
    ) {
        // One walk for all ports spares a walk for each port that no rule names.
        let (steps, outcome) = table.walk(chain, &|condition| meets(inbound, condition));
        let may_hide_port = |step: &Step| {
            named_ports(step).next().is_none()
                && conditions(step).any(|it| meets(inbound, it) == Match::Unknown)
        };
        if outcome.is_incomplete || translating(&steps).any(may_hide_port) {
            self.uncertain.extend(ports);
        }
        let named: Vec<_> = translating(&steps).flat_map(named_ports).collect();
        for at in ports.iter().filter(|at| named.iter().any(|[low, high]| (*low..=*high).contains(&at.port)))
        {
            let to_port = Connections { port: Some((at.protocol.number(), at.port)), ..*inbound };
            let (steps, _) = table.walk(chain, &|condition| meets(&to_port, condition));
            if translating(&steps).flat_map(named_ports).next().is_none() {
                continue;
            }
            self.taken.insert((*at, inbound.source, inbound.destination.addr()));
            let deciding = steps.iter().filter(|step| step.rule.target != Target::Continue);
            if deciding.flat_map(conditions).any(|it| meets(&to_port, it) != Match::All) {
                self.uncertain.insert(*at);
            }
        }
    }
}

fn meets(inbound: &Connections<'_>, condition: &Condition) -> Match {
    if condition.test == Test::LocalDestination {
        Match::of(!condition.is_negated)
    } else {
        inbound.meet(condition)
    }
}

fn translating(steps: &[Step]) -> impl Iterator<Item = &Step> {
    steps.iter().filter(|step| step.rule.target.is_dnat())
}

/// The conditions of a rule, and of the jumps to that rule.
fn conditions(step: &Step) -> impl Iterator<Item = &Condition> {
    step.jumps.iter().chain([&step.rule]).flat_map(|rule| &rule.conditions)
}

/// The ranges of ports that those conditions select.
fn named_ports(step: &Step) -> impl Iterator<Item = &[u16; 2]> {
    let ranges = conditions(step).filter_map(|condition| match condition {
        Condition { test: Test::Ports(ranges), is_negated: false } => Some(ranges),
        _ => None,
    });
    ranges.flatten()
}
