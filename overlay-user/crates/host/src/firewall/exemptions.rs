//! Finds the rules in iptables' table `nat` that exempt our containers from masquerading, and have no effect on ours.
//!
//! Only a rule that translates a connection hides the connection from our chain.

use std::collections::BTreeSet;

use ipnet::IpNet;
use overlay_model::problem::{Problem, ProblemCode};

use super::{
    OWN_DEVICES,
    foreign::{Condition, Connections, Match, Rule, Step, Table, Target, Test},
};

/// In these chains, kube-proxy and flannel limit their own masquerading by `RETURN`.
const NOT_EXEMPTIONS: [&str; 2] = ["KUBE-POSTROUTING", "FLANNEL-POSTRTG"];

/// The exemptions that no `NETMAP` rule replaces.
pub(super) fn find(table: &Table, subnet: IpNet) -> Vec<Problem> {
    let all = Egress { connections: Connections::of(subnet), conditions: BTreeSet::new() };
    let mut kept: Vec<Egress> = Vec::new();
    let mut found = Vec::new();
    for Step { jumps, rule } in table.walk("POSTROUTING", &|condition| all.meets(condition)).0 {
        let Some(entered) = jumps.iter().try_fold(all.clone(), |egress, jump| egress.matched_by(jump)) else {
            continue;
        };
        let Some(matched) = entered.matched_by(&rule) else { continue };
        let skips_snat = || {
            let mut later = table.rules(&rule.chain).into_iter().skip(rule.number);
            !NOT_EXEMPTIONS.contains(&rule.chain.as_str())
                && later.any(|it| it.target == Target::Snat && entered.matched_by(&it).is_some())
        };
        let exempts = rule.target == Target::Accept
            || rule.target == Target::Return && (jumps.is_empty() || skips_snat());
        if rule.target == Target::Netmap {
            kept.push(matched);
        } else if exempts
            && !subnet.contains(&matched.connections.destination)
            && !kept.iter().any(|kept| kept.contains(&matched))
        {
            found.push(problem(table.variant(), &rule, matched.connections.source));
        }
    }
    found
}

fn problem(program: &str, Rule { chain, number, .. }: &Rule, source: IpNet) -> Problem {
    let message = format!(
        "the rule `{program} -t nat -S {chain} {number}` does not exempt {source} from overlay's masquerading"
    );
    let fix = format!(
        "to keep the source address, insert a copy with `-s {source} -j NETMAP --to {source}` before it, or before the jump to its chain; exclude the nodes' addresses from both rules, because a node may reply through the overlay"
    );
    Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix)
}

/// A part of the containers' egress.
#[derive(Clone)]
struct Egress {
    connections: Connections<'static>,
    /// The conditions that narrow it beyond the prefixes.
    conditions: BTreeSet<Condition>,
}

impl Egress {
    fn meets(&self, condition: &Condition) -> Match {
        if let Test::Output(device) = &condition.test
            && (device == "lo" || device.starts_with(OWN_DEVICES))
        {
            return Match::of(condition.is_negated);
        }
        self.connections.meet(condition)
    }

    /// The part that a rule may match.
    fn matched_by(&self, rule: &Rule) -> Option<Self> {
        let mut part = self.clone();
        for condition in &rule.conditions {
            match (part.meets(condition), &condition.test, condition.is_negated) {
                (Match::None, ..) => return None,
                (Match::All, ..) => {}
                (_, Test::Source(prefix), false) => part.connections.source = *prefix,
                (_, Test::Destination(prefix), false) => part.connections.destination = *prefix,
                _ => _ = part.conditions.insert(condition.clone()),
            }
        }
        Some(part)
    }

    fn contains(&self, other: &Self) -> bool {
        self.connections.source.contains(&other.connections.source)
            && self.connections.destination.contains(&other.connections.destination)
            && self.conditions.is_subset(&other.conditions)
    }
}
