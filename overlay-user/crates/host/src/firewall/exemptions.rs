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
/// The most jumps that are followed, because the number of paths can grow exponentially.
const MAX_JUMPS: usize = 1000;
/// In these chains, kube-proxy and flannel limit their own masquerading by `RETURN`.
const NOT_EXEMPTIONS: [&str; 2] = ["KUBE-POSTROUTING", "FLANNEL-POSTRTG"];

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
        let all = Traffic {
            source: subnet,
            destination: IpNet::new(subnet.addr(), 0).ok()?.trunc(),
            conditions: BTreeSet::new(),
        };
        Walk { read, subnet, kept: Vec::new(), jumps: 0 }.chain(POSTROUTING, &all, 0)
    })?;
    let message = format!(
        "the rule `{program} -t nat -S {chain} {number}` does not exempt {source} from overlay's masquerading"
    );
    let fix = format!(
        "to keep the source address, insert a copy with `-s {source} -j NETMAP --to {source}` before it, or before the jump to its chain"
    );
    Some(Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix))
}

#[derive(Clone, Default)]
struct Rule {
    conditions: BTreeSet<Condition>,
    target: Target,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Source(Prefix),
    Destination(Prefix),
    /// The output device or the start of its name.
    Output(String),
    /// Any other match, as the kernel encodes it.
    Other(Vec<u8>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
#[derive(Clone)]
struct Traffic {
    source: IpNet,
    destination: IpNet,
    /// What narrows it beyond those prefixes.
    conditions: BTreeSet<Condition>,
}

impl Traffic {
    /// The part that a rule may match.
    fn matched_by(&self, rule: &Rule) -> Option<Self> {
        rule.conditions.iter().try_fold(self.clone(), Self::narrowed)
    }

    fn narrowed(mut self, condition: &Condition) -> Option<Self> {
        let (all, Prefix { net, is_negated }) = match condition {
            Condition::Source(prefix) => (&mut self.source, *prefix),
            Condition::Destination(prefix) => (&mut self.destination, *prefix),
            Condition::Output(device) if device == "lo" || device.starts_with(OWN_DEVICES) => return None,
            Condition::Output(_) | Condition::Other(_) => {
                self.conditions.insert(condition.clone());
                return Some(self);
            }
        };
        match (net.contains(&*all), all.contains(&net), is_negated) {
            (true, _, true) | (false, false, false) => return None,
            (true, _, false) | (false, false, true) => {}
            (false, true, false) => *all = net,
            (false, true, true) => _ = self.conditions.insert(condition.clone()),
        }
        Some(self)
    }

    fn contains(&self, other: &Self) -> bool {
        self.source.contains(&other.source)
            && self.destination.contains(&other.destination)
            && self.conditions.is_subset(&other.conditions)
    }
}

/// Follows the egress of one subnet through the chains.
struct Walk<'a> {
    read: Read<'a>,
    subnet: IpNet,
    /// What the `NETMAP` rules so far have matched.
    kept: Vec<Traffic>,
    jumps: usize,
}

impl Walk<'_> {
    /// The chain, the number and the sources of the first exemption.
    fn chain(&mut self, name: &str, traffic: &Traffic, depth: usize) -> Option<(String, usize, IpNet)> {
        self.jumps += 1;
        if depth > MAX_DEPTH || self.jumps > MAX_JUMPS {
            return None;
        }
        let rules = (self.read)(name);
        let is_masquerade =
            |rule: &Rule| rule.target == Target::Masquerade && traffic.matched_by(rule).is_some();
        let masquerade = rules.iter().rposition(is_masquerade).filter(|_| !NOT_EXEMPTIONS.contains(&name));
        rules.iter().enumerate().find_map(|(index, rule)| {
            let matched = traffic.matched_by(rule)?;
            let exempts = match &rule.target {
                Target::Jump(chain) => return self.chain(chain, &matched, depth + 1),
                Target::Netmap => {
                    self.kept.push(matched);
                    return None;
                }
                Target::Accept => true,
                Target::Return => depth == 0 || masquerade.is_some_and(|last| index < last),
                Target::Masquerade | Target::Other => false,
            };
            let is_masqueraded = !self.subnet.contains(&matched.destination)
                && !self.kept.iter().any(|kept| kept.contains(&matched));
            (exempts && is_masqueraded).then(|| (name.to_owned(), index + 1, matched.source))
        })
    }
}
