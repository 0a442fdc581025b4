//! Keeps every chain short, however many ports, services, networks and endpoints there are.
//!
//! Similar rules become one lookup in a set or map. What remains of a device's rules gets a chain of its own.

use std::collections::BTreeMap;

use super::{
    chains::Chain,
    rule::{End, Key, Part, Rule, Target},
    set::Set,
};

/// The most rules that stay as they are. A few are cheaper than a lookup, and easier to read.
const MAX_RUN: usize = 4;

/// The chains of a table, and the sets of their rules in the same order.
#[derive(Default)]
pub(super) struct Indexed {
    pub(super) chains: Vec<Chain>,
    pub(super) sets: Vec<Set>,
}

/// A rule, with the set that it looks up.
type Merged = (Rule, Option<Set>);

impl Indexed {
    pub(super) fn new(chains: Vec<Chain>) -> Self {
        let (mut indexed, mut ids) = (Self::default(), 1..);
        for chain in chains {
            let mut rules = Vec::new();
            let is_run = |(one, _): &Merged, (next, _): &Merged| end(one).is_some() && end(one) == end(next);
            for (number, run) in merge(&chain.rules, &mut ids).chunk_by(is_run).enumerate() {
                if run.len() > MAX_RUN {
                    rules.extend(merge(&indexed.split(&format!("{}-{number}", chain.name), run), &mut ids));
                } else {
                    rules.extend_from_slice(run);
                }
            }
            indexed.add(chain, rules);
        }
        indexed
    }

    fn add(&mut self, chain: Chain, rules: Vec<Merged>) {
        let (rules, sets): (_, Vec<_>) = rules.into_iter().unzip();
        self.sets.extend(sets.into_iter().flatten());
        self.chains.push(Chain { rules, ..chain });
    }

    /// Moves a run into one chain per device, and returns the rules that jump there.
    fn split(&mut self, prefix: &str, run: &[Merged]) -> Vec<Rule> {
        let mut by_device = BTreeMap::new();
        for merged in run {
            if let Some(key @ Key::Device(_, device)) = merged.0.keys().next() {
                by_device.entry(device).or_insert((key, Vec::new())).1.push(merged.clone());
            }
        }
        let mut jumps = Vec::new();
        for (device, (key, rules)) in by_device {
            let name = format!("{prefix}-{device}");
            jumps.push(Rule::new("by device").key(key.clone()).jump(&name));
            self.add(Chain { name: name.into(), base: None, rules: Vec::new() }, rules);
        }
        jumps
    }
}

/// The device that a rule matches first. A rule that returns must stay in its chain.
fn end(rule: &Rule) -> Option<End> {
    match rule.keys().next() {
        Some(Key::Device(end, _)) if !rule.ends_with(Rule::back) => Some(*end),
        _ => None,
    }
}

/// Replaces the adjacent rules that differ only in their keys and targets with a lookup. Each counter stays by itself.
fn merge(rules: &[Rule], ids: &mut impl Iterator<Item = u32>) -> Vec<Merged> {
    let mut merged = Vec::new();
    for run in rules.chunk_by(|one, next| one.comment == next.comment && !one.ends_with(Rule::counted)) {
        let mut groups: Vec<Vec<&Rule>> = Vec::new();
        for rule in run {
            match groups.iter_mut().find(|group| is_similar(group[0], rule)) {
                Some(group) => group.push(rule),
                None => groups.push(vec![rule]),
            }
        }
        for (group, id) in groups.iter().zip(&mut *ids) {
            if group.len() > MAX_RUN {
                merged.push(Set::replacing(group, id));
            } else {
                merged.extend(group.iter().map(|rule| ((*rule).clone(), None)));
            }
        }
    }
    merged
}

fn is_similar(one: &Rule, other: &Rule) -> bool {
    let is_alike = |parts: (&Part, &Part)| match parts {
        (Part::Key(one), Part::Key(other)) => one.has_field_of(other),
        (one, other) => one == other,
    };
    let has_same_type = match (&one.target, &other.target) {
        (Some(Target::Dnat(one)), Some(Target::Dnat(other))) => one.is_ipv4() == other.is_ipv4(),
        (Some(Target::Jump(_)), Some(Target::Jump(_)))
        | (Some(Target::Goto(_)), Some(Target::Goto(_)))
        | (None, None) => true,
        _ => false,
    };
    has_same_type && one.parts.len() == other.parts.len() && one.parts.iter().zip(&other.parts).all(is_alike)
}
