//! Finds the rules in iptables' table `nat` that exempt our containers from masquerading, and have no effect on ours.
//!
//! Only a rule that translates a connection hides it from our chain. The rules are read from the kernel, because the DaemonSet
//! has no `iptables`.

mod legacy;
mod nft;

use std::collections::BTreeSet;

use ipnet::IpNet;
use overlay_model::problem::{Problem, ProblemCode};

use super::{Legacy, OWN_DEVICES, Rules};

const POSTROUTING: &str = "POSTROUTING";
/// The most nested jumps that are followed, as in nftables.
const MAX_DEPTH: usize = 16;

/// The first such rule that no `NETMAP` rule replaces.
pub fn ignored_exemption(rules: &Rules) -> Option<Problem> {
    Legacy::BOTH.into_iter().find_map(|family| {
        let subnets = rules.interfaces.iter().filter(|iface| iface.egress).flat_map(|iface| &iface.subnets);
        let ours: Vec<_> =
            subnets.copied().filter(|subnet| subnet.addr().is_ipv4() == family.is_v4).collect();
        ours.first()?;
        find(family.nft_name(), &ours, &|chain| nft::rules(family.is_v4, chain)).or_else(|| {
            let chains = legacy::chains(family)?;
            find(family.name(), &ours, &|chain| chains.get(chain).cloned().unwrap_or_default())
        })
    })
}

/// Reads the rules of a chain.
type Read<'a> = &'a dyn Fn(&str) -> Vec<Rule>;

fn find(program: &str, ours: &[IpNet], read: Read<'_>) -> Option<Problem> {
    let (chain, number, source) = ours.iter().find_map(|&subnet| {
        let all =
            Traffic { source: subnet, destination: IpNet::new(subnet.addr(), 0).ok()?.trunc(), output: None };
        Walk { read, subnet, kept: Vec::new(), visited: BTreeSet::new() }.chain(POSTROUTING, &all, 0)
    })?;
    let message = format!(
        "the rule `{program} -t nat -S {chain} {number}` does not exempt {source} from overlay's masquerading"
    );
    let fix = format!(
        "to keep the source address, insert a copy with `-s {source} -j NETMAP --to {source}` before it, or before the jump to its chain"
    );
    Some(Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix))
}

/// A rule, without its other matches.
#[derive(Clone, Default)]
struct Rule {
    source: Option<Prefix>,
    destination: Option<Prefix>,
    /// The output device or the start of its name, unless the match is negated.
    output: Option<String>,
    target: Target,
}

impl Rule {
    /// Whether a `RETURN` keeps external destinations from a later rule, as those of ip-masq-agent do. kube-proxy returns by a
    /// mark, and flannel for the traffic between the pods that it masquerades.
    fn is_exception_to(&self, masquerade: &Self) -> bool {
        self.destination.is_some() && (self.source.is_none() || self.destination != masquerade.source)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Prefix {
    net: IpNet,
    is_negated: bool,
}

#[derive(Clone, Default, PartialEq, Eq)]
enum Target {
    Accept,
    Return,
    Jump(String),
    Masquerade,
    Netmap,
    #[default]
    Other,
}

impl Target {
    fn of_extension(name: &str) -> Self {
        match name {
            "MASQUERADE" | "SNAT" => Self::Masquerade,
            "NETMAP" => Self::Netmap,
            _ => Self::Other,
        }
    }
}

/// A part of the containers' egress.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Traffic {
    source: IpNet,
    destination: IpNet,
    output: Option<String>,
}

impl Traffic {
    /// The part that a rule may match.
    fn matched_by(&self, rule: &Rule) -> Option<Self> {
        let narrow = |all: IpNet, prefix| match prefix {
            Some(Prefix { net, is_negated }) if net.contains(&all) => (!is_negated).then_some(all),
            None | Some(Prefix { is_negated: true, .. }) => Some(all),
            Some(Prefix { net, .. }) => all.contains(&net).then_some(net),
        };
        let output = rule.output.clone().or_else(|| self.output.clone());
        if output.as_ref().is_some_and(|device| device == "lo" || device.starts_with(OWN_DEVICES)) {
            return None;
        }
        Some(Self {
            source: narrow(self.source, rule.source)?,
            destination: narrow(self.destination, rule.destination)?,
            output,
        })
    }

    fn contains(&self, other: &Self) -> bool {
        self.source.contains(&other.source)
            && self.destination.contains(&other.destination)
            && (self.output.is_none() || self.output == other.output)
    }
}

/// Follows the egress of one subnet through the chains.
struct Walk<'a> {
    read: Read<'a>,
    subnet: IpNet,
    /// What the `NETMAP` rules so far have matched.
    kept: Vec<Traffic>,
    visited: BTreeSet<(String, Traffic)>,
}

impl Walk<'_> {
    /// The chain, the number and the sources of the first exemption.
    fn chain(&mut self, name: &str, traffic: &Traffic, depth: usize) -> Option<(String, usize, IpNet)> {
        if depth > MAX_DEPTH || !self.visited.insert((name.to_owned(), traffic.clone())) {
            return None;
        }
        let rules = (self.read)(name);
        let is_masquerade =
            |rule: &Rule| rule.target == Target::Masquerade && traffic.matched_by(rule).is_some();
        let masquerade = rules.iter().rposition(is_masquerade);
        rules.iter().enumerate().find_map(|(index, rule)| {
            let matched = traffic.matched_by(rule)?;
            let exempts = match &rule.target {
                Target::Jump(chain) => return self.chain(chain, &matched, depth + 1),
                Target::Netmap => {
                    self.kept.push(matched);
                    return None;
                }
                Target::Accept => true,
                Target::Return => {
                    depth == 0
                        || masquerade.is_some_and(|last| index < last && rule.is_exception_to(&rules[last]))
                }
                Target::Masquerade | Target::Other => false,
            };
            let is_masqueraded = !self.subnet.contains(&matched.destination)
                && !self.kept.iter().any(|kept| kept.contains(&matched));
            (exempts && is_masqueraded).then(|| (name.to_owned(), index + 1, matched.source))
        })
    }
}
