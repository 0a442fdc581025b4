//! Finds the administrator's rules in `DOCKER-USER` that select containers by Docker's bridges or subnets, and so miss ours.

use std::{cmp::Reverse, collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_model::{
    cluster::{NodePort, prefixes_overlap},
    problem::{Problem, ProblemCode},
};

use super::{
    OWN_DEVICES,
    foreign::{Condition, Connections, Match, Rule, Table, Target, Test},
    user_nat,
};

/// The most rules that are reported for one table. Each takes a run of `iptables`.
const MAX_REPORTED: usize = 8;
const CHAIN: &str = "DOCKER-USER";
/// The bridge through which Docker gives egress to the containers of a network that has no gateway.
pub const GATEWAY_BRIDGE: &str = "docker_gwbridge";

/// The containers that an interface or a prefix selects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selected {
    Ours,
    /// Those of one bridge network that still exists.
    OneBridge,
    /// Those that ours may have replaced.
    Dockers,
}

/// The subnets of the host's containers.
struct Subnets<'s> {
    ours: &'s [IpNet],
    bridges: Vec<(IpNet, String)>,
}

/// A rule, and its conditions with our devices in place of any containers.
struct Equivalent<'r> {
    rule: &'r Rule,
    conditions: Vec<Condition>,
    selected: Vec<Selected>,
}

/// The rules in `DOCKER-USER` that have no equivalent for `ours`, and the rules of `user_nat`. The most serious rule is first.
pub fn ignored_docker_rules(ours: &[IpNet], mesh_ports: &[NodePort]) -> Vec<Problem> {
    let mut found = Vec::new();
    for is_v4 in [true, false] {
        let Some(subnet) = ours.iter().find(|subnet| subnet.addr().is_ipv4() == is_v4) else { continue };
        let mut subnets = Subnets { ours, bridges: Vec::new() };
        for nat in Table::of_iptables("nat", is_v4) {
            subnets
                .bridges
                .extend(nat.rules("POSTROUTING").iter().filter_map(|rule| masqueraded_bridge(rule)));
            found.extend(
                user_nat::find(&nat, Connections::of(*subnet).destination, mesh_ports).take(MAX_REPORTED),
            );
        }
        found.extend(Table::of_iptables("filter", is_v4).flat_map(|filter| find(&filter, &subnets)));
    }
    found.sort_by_key(|problem| Reverse(problem.code.severity()));
    found
}

fn find(filter: &Table, subnets: &Subnets<'_>) -> Vec<Problem> {
    let (steps, _) = filter.walk(CHAIN, &|_| Match::Some);
    let rules = || steps.iter().map(|step| &*step.rule);
    if !rules().any(is_restriction) {
        return Vec::new();
    }
    let unseen = rules().filter(|rule| is_restriction(rule) && is_within_network(rule, subnets.ours));
    let unseen = unseen.filter_map(|rule| {
        let message =
            format!("the rule `{}` does not see the traffic between containers", filter.text(rule)?);
        let fix = "replace it with a policy; see `overlay policy add --help`";
        Some(Problem::new(ProblemCode::RestrictionIgnored, message).with_fix(fix))
    });
    let (matching, mut missing): (Vec<_>, Vec<_>) = rules()
        .filter_map(|rule| subnets.equivalent(rule))
        .partition(|it| it.selected.iter().all(|it| *it == Selected::Ours));
    missing.retain(|rule| !matching.iter().any(|other| other.key() == rule.key()));
    missing.sort_by_key(|rule| !rule.is_serious());
    unseen.chain(missing.iter().filter_map(|rule| rule.problem(filter))).take(MAX_REPORTED).collect()
}

impl Equivalent<'_> {
    fn key(&self) -> (&str, BTreeSet<&Condition>, &Target) {
        (&self.rule.chain, self.conditions.iter().collect(), &self.rule.target)
    }

    fn is_serious(&self) -> bool {
        is_restriction(self.rule) && !self.selected.contains(&Selected::OneBridge)
    }

    fn problem(&self, filter: &Table) -> Option<Problem> {
        let Rule { chain, number, conditions, .. } = self.rule;
        let text = filter.text(self.rule)?;
        // iptables lists addresses and interfaces first.
        let replaced = conditions.iter().filter_map(option).collect::<String>().split(' ').count();
        let rest = without_comment(text.splitn(replaced + 2, ' ').last()?);
        let options: String = self.conditions.iter().filter_map(option).collect();
        let code =
            if self.is_serious() { ProblemCode::RestrictionIgnored } else { ProblemCode::OptionIgnored };
        let message = format!("the rule `{text}` matches Docker's bridges, but not overlay's networks");
        let fix = format!(
            "add its equivalent, and save it; run: {} -I {chain} {number} {options}{rest}",
            filter.program()
        );
        Some(Problem::new(code, message).with_fix(fix))
    }
}

/// The option of iptables for an address or an interface, followed by a space.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other options are copied from the listing")]
fn option(Condition { test, is_negated }: &Condition) -> Option<String> {
    let not = if *is_negated { "! " } else { "" };
    Some(match test {
        Test::Source(prefix) => format!("{not}-s {prefix} "),
        Test::Destination(prefix) => format!("{not}-d {prefix} "),
        Test::Input(device) => format!("{not}-i {device} "),
        Test::Output(device) => format!("{not}-o {device} "),
        _ => return None,
    })
}

fn is_within_network(rule: &Rule, ours: &[IpNet]) -> bool {
    let mut tests = rule.conditions.iter().filter(|it| !it.is_negated).map(|it| &it.test);
    matches!([tests.next(), tests.next()], [Some(Test::Source(from)), Some(Test::Destination(to))]
        if ours.iter().any(|subnet| subnet.contains(from) && subnet.contains(to)))
}

fn is_restriction(rule: &Rule) -> bool {
    !matches!(rule.target, Target::Accept | Target::Return | Target::Continue)
}

/// The subnet and the name of a bridge, from Docker's rule for its egress.
fn masqueraded_bridge(rule: &Rule) -> Option<(IpNet, String)> {
    match rule.conditions.iter().map(|it| (&it.test, it.is_negated)).collect::<Vec<_>>()[..] {
        [(Test::Source(subnet), false), (Test::Output(bridge), true)] if rule.target == Target::Snat => {
            Some((*subnet, bridge.clone()))
        }
        _ => None,
    }
}

impl Subnets<'_> {
    /// `None` if the rule selects no containers.
    fn equivalent<'r>(&self, rule: &'r Rule) -> Option<Equivalent<'r>> {
        let [from_ours, to_ours] = [Test::Input, Test::Output].map(|test| test(format!("{OWN_DEVICES}+")));
        let mut found = Equivalent { rule, conditions: Vec::new(), selected: Vec::new() };
        for Condition { test, is_negated } in &rule.conditions {
            #[expect(clippy::wildcard_enum_match_arm, reason = "no other test selects containers")]
            let (selected, ours) = match test {
                Test::Source(prefix) => (self.of_prefix(*prefix, false), &from_ours),
                Test::Destination(prefix) => (self.of_prefix(*prefix, true), &to_ours),
                Test::Input(name) => (self.of_device(name), &from_ours),
                Test::Output(name) => (self.of_device(name), &to_ours),
                _ => (None, test),
            };
            // A rule that also names the NIC is about the hosts there.
            if selected.is_none() && !is_negated && found.conditions.contains(&ours.clone().negated_if(false))
            {
                return None;
            }
            let condition = if selected.is_some() { ours } else { test }.clone().negated_if(*is_negated);
            if !found.conditions.contains(&condition) {
                found.conditions.push(condition);
            }
            if !is_negated {
                found.selected.extend(selected);
            }
        }
        (!found.selected.is_empty()).then_some(found)
    }

    fn of_device(&self, name: &str) -> Option<Selected> {
        if name.starts_with(OWN_DEVICES) {
            Some(Selected::Ours)
        } else if [GATEWAY_BRIDGE, "docker+", "br-+", "br+"].contains(&name) {
            Some(Selected::Dockers)
        } else {
            self.bridges.iter().any(|(_, bridge)| *bridge == name).then_some(Selected::OneBridge)
        }
    }

    fn of_prefix(&self, prefix: IpNet, is_destination: bool) -> Option<Selected> {
        if self.ours.iter().any(|ours| prefixes_overlap(prefix, *ours)) {
            return Some(Selected::Ours);
        }
        if let Some((_, bridge)) = self.bridges.iter().find(|(subnet, _)| subnet.contains(&prefix)) {
            return self.of_device(bridge);
        }
        // The bridge of a network that has moved to this driver is gone. Its subnet was one of Docker's default pools.
        let is_pool = matches!(prefix.addr(), IpAddr::V4(ip) if matches!(
            (ip.octets(), prefix.prefix_len()),
            ([172, 16, 0, 0], 12) | ([172, 17..=30, 0, _], 16 | 32)
        ));
        (is_pool && is_destination || self.bridges.iter().any(|(subnet, _)| prefix.contains(subnet)))
            .then_some(Selected::Dockers)
    }
}

/// A comment is no part of what a rule matches, and must not reach a shell.
fn without_comment(text: &str) -> String {
    let Some((before, comment)) = text.split_once("-m comment --comment ") else { return text.to_owned() };
    let after = if comment.starts_with('"') { comment.rsplit_once("\" ") } else { comment.split_once(' ') };
    format!("{before}{}", after.unwrap_or_default().1)
}
