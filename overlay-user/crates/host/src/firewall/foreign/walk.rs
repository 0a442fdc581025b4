//! Follows connections through the chains of a table, as `nft_do_chain` does with one packet.

use std::{mem::take, rc::Rc};

use super::{Condition, Match, Rule, Table, Target};

/// The most nested jumps that are followed, as in nftables.
const MAX_DEPTH: usize = 16;
/// The most rules that are visited, because the number of paths can grow exponentially.
const MAX_RULES: usize = 50_000;

/// Whether at least one of the connections gets to a rule or a verdict.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::firewall) enum Reach {
    #[default]
    No,
    Perhaps,
    Yes,
}

/// What a chain does with the connections.
#[derive(Clone, Copy, Default)]
pub(in crate::firewall) struct Outcome {
    pub(in crate::firewall) accepts: Reach,
    pub(in crate::firewall) drops: bool,
    returns: Reach,
    /// Whether a connection may get a verdict that is not known.
    pub(in crate::firewall) is_incomplete: bool,
}

/// A rule that may match, and the jumps that lead to the rule.
pub(in crate::firewall) struct Step {
    pub(in crate::firewall) jumps: Vec<Rc<Rule>>,
    pub(in crate::firewall) rule: Rc<Rule>,
}

struct Walk<'a> {
    table: &'a Table,
    meets: &'a dyn Fn(&Condition) -> Match,
    jumps: Vec<Rc<Rule>>,
    steps: Vec<Step>,
    visited: usize,
}

impl Table {
    /// Returns the rules that may match, in the order of their evaluation, and the outcome with the chain's policy.
    pub(in crate::firewall) fn walk(
        &self,
        chain: &str,
        meets: &dyn Fn(&Condition) -> Match,
    ) -> (Vec<Step>, Outcome) {
        let mut walk = Walk { table: self, meets, jumps: Vec::new(), steps: Vec::new(), visited: 0 };
        let mut outcome = walk.chain(chain);
        if self.dropping.contains(chain) {
            outcome.drops |= outcome.returns != Reach::No;
        } else {
            outcome.accepts = outcome.accepts.max(outcome.returns);
        }
        (walk.steps, outcome)
    }
}

impl Walk<'_> {
    fn chain(&mut self, name: &str) -> Outcome {
        let mut all = Outcome::default();
        if self.jumps.len() > MAX_DEPTH || self.visited > MAX_RULES {
            return Outcome { returns: Reach::Perhaps, is_incomplete: true, ..all };
        }
        let mut reach = Reach::Yes;
        for rule in self.table.rules(name) {
            self.visited += 1;
            let matches: Vec<_> = rule.conditions.iter().map(self.meets).collect();
            if matches.contains(&Match::None) {
                continue;
            }
            let (one, continues) = self.apply(&rule);
            let is_certain = matches.iter().all(|it| matches!(it, Match::All | Match::Some));
            let hit = if is_certain { reach } else { Reach::Perhaps };
            all.accepts = all.accepts.max(one.accepts.min(hit));
            all.returns = all.returns.max(one.returns.min(hit));
            all.drops |= one.drops;
            all.is_incomplete |= one.is_incomplete;

            let is_partial = matches.iter().any(|it| matches!(it, Match::Some | Match::Destinations));
            if !is_partial && is_certain {
                reach = reach.min(continues);
            } else if !is_partial && one.drops {
                reach = reach.min(continues.max(Reach::Perhaps));
            }
            if reach == Reach::No {
                break;
            }
        }
        Outcome { returns: all.returns.max(reach), ..all }
    }

    /// What a rule does with the connections that it matches, and whether any continues with the next rule.
    fn apply(&mut self, rule: &Rc<Rule>) -> (Outcome, Reach) {
        self.steps.push(Step { jumps: self.jumps.clone(), rule: Rc::clone(rule) });
        let none = Outcome::default();
        match &rule.target {
            Target::Continue => (none, Reach::Yes),
            Target::Unknown => (Outcome { is_incomplete: true, ..none }, Reach::Yes),
            Target::Accept | Target::Snat | Target::Dnat | Target::Redirect | Target::Netmap => {
                (Outcome { accepts: Reach::Yes, ..none }, Reach::No)
            }
            Target::Drop => (Outcome { drops: true, ..none }, Reach::No),
            Target::Return => (Outcome { returns: Reach::Yes, ..none }, Reach::No),
            Target::Jump(chain) | Target::Goto(chain) => {
                self.jumps.push(Rc::clone(rule));
                let mut outcome = self.chain(chain);
                self.jumps.pop();
                let continues = if matches!(rule.target, Target::Jump(_)) {
                    take(&mut outcome.returns)
                } else {
                    Reach::No
                };
                (outcome, continues)
            }
        }
    }
}
