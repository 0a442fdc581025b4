//! Tells a firewall that restricts egress on purpose from one that forwards nothing for us.
//!
//! The counters of `forward_stats` look the same for both until an allowed connection passes, so this reads the rules.

mod legacy;
mod nft;

use std::{collections::BTreeMap, io};

use ipnet::IpNet;

use super::expression::Verdict;

/// The new connections of a network's containers to external hosts.
#[derive(Clone, Copy)]
struct Egress<'a> {
    subnet: IpNet,
    input: &'a str,
    output: Option<&'a str>,
}

/// Whether the other firewalls forward some of a subnet's connections from one device to another, and drop the rest. A rule
/// that is not understood counts against that.
pub fn filters_selectively(subnet: IpNet, input: &str, output: Option<&str>) -> io::Result<bool> {
    let egress = Egress { subnet, input, output };
    let mut chains = nft::forward_chains(egress)?;
    chains.extend(legacy::forward_chain(egress)?);
    Ok(chains.iter().all(|chain| chain.accepts) && chains.iter().any(|chain| chain.drops))
}

/// Which of the connections meet one condition of a rule.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Match {
    All,
    None,
    /// The condition selects some containers, or some ports.
    Some,
    /// The condition selects some destination addresses, which may be the host's own containers or VMs.
    Destinations,
    Unknown,
}

impl Match {
    const fn of(matches: bool) -> Self {
        if matches { Self::All } else { Self::None }
    }

    fn source(prefix: IpNet, egress: Egress<'_>) -> Self {
        if prefix != egress.subnet && egress.subnet.contains(&prefix) {
            Self::Some
        } else {
            Self::of(prefix.contains(&egress.subnet))
        }
    }

    const fn negated(self) -> Self {
        match self {
            Self::All => Self::None,
            Self::None | Self::Destinations => Self::All,
            Self::Some | Self::Unknown => self,
        }
    }
}

struct Rule {
    matches: Vec<Match>,
    verdict: Verdict,
}

/// What a chain does to at least some of the connections.
#[derive(Clone, Copy, Default)]
struct Outcome {
    accepts: bool,
    drops: bool,
    returns: bool,
}

/// Follows the connections through the chains of one table.
struct Walk<F> {
    /// Reads the rules of a chain that have a verdict.
    read: F,
    known: BTreeMap<String, Outcome>,
}

impl<F: Fn(&str) -> io::Result<Vec<Rule>>> Walk<F> {
    fn base_chain(read: F, name: &str, has_drop_policy: bool) -> io::Result<Outcome> {
        let mut outcome = Self { read, known: BTreeMap::new() }.chain(name)?;
        outcome.accepts |= outcome.returns && !has_drop_policy;
        outcome.drops |= outcome.returns && has_drop_policy;
        Ok(outcome)
    }

    fn chain(&mut self, name: &str) -> io::Result<Outcome> {
        if let Some(outcome) = self.known.get(name) {
            return Ok(*outcome);
        }
        // The rules may change while they are read, and then seem to loop.
        self.known.insert(name.to_owned(), Outcome::default());
        let outcome = self.rules((self.read)(name)?)?;
        self.known.insert(name.to_owned(), outcome);
        Ok(outcome)
    }

    fn rules(&mut self, rules: Vec<Rule>) -> io::Result<Outcome> {
        let mut all = Outcome::default();
        for Rule { matches, verdict } in rules.into_iter().filter(|rule| !rule.matches.contains(&Match::None))
        {
            let mut one = match &verdict {
                Verdict::Accept => Outcome { accepts: true, ..Outcome::default() },
                Verdict::Drop => Outcome { drops: true, ..Outcome::default() },
                Verdict::Return => Outcome { returns: true, ..Outcome::default() },
                Verdict::Jump(chain) | Verdict::Goto(chain) => self.chain(chain)?,
            };
            let continues = matches!(verdict, Verdict::Jump(_)) && std::mem::take(&mut one.returns);
            let is_certain = matches.iter().all(|one| matches!(one, Match::All | Match::Some));
            let is_partial = matches.iter().any(|one| matches!(one, Match::Some | Match::Destinations));
            all.drops |= one.drops;
            all.accepts |= one.accepts && is_certain;
            all.returns |= one.returns && is_certain;
            if !is_partial && !continues && (is_certain || one.drops) {
                return Ok(all);
            }
        }
        Ok(Outcome { returns: true, ..all })
    }
}
