//! The one model of other software's firewall rules.
//!
//! `nft` and `legacy` read the rules from the kernel, because the DaemonSet has no `iptables`. `connections` says which
//! connections meet a condition, and `walk` follows them through the chains.

mod connections;
mod extension;
mod legacy;
mod nft;
mod port_set;
mod walk;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io,
    rc::Rc,
};

use ipnet::IpNet;
use netlink_packet_netfilter::NetfilterProtoFamily;

pub use self::connections::Connections;
pub(super) use self::{
    connections::Match,
    walk::{Outcome, Reach, Step},
};
use super::{
    Legacy, OtherFirewall,
    attributes::Attributes,
    batch::{self, ChainId},
    forward_rules::run_program,
    other_firewalls,
    others::{NAME, is_dnat, is_forward},
};

#[derive(Clone, Debug, Default)]
pub(super) struct Rule {
    pub(super) chain: String,
    /// The position in the chain, from 1.
    pub(super) number: usize,
    pub(super) conditions: BTreeSet<Condition>,
    pub(super) target: Target,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Condition {
    pub(super) test: Test,
    pub(super) is_negated: bool,
}

/// The first four variants are in the order in which iptables lists them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Test {
    Source(IpNet),
    Destination(IpNet),
    /// The name of a device. A final `+` matches any suffix.
    Input(String),
    Output(String),
    Protocol(u8),
    /// Ranges of destination ports.
    Ports(Vec<[u16; 2]>),
    TcpFlags {
        mask: u8,
        set: u8,
    },
    /// The bits of `xt_conntrack`'s states.
    States(u16),
    LocalDestination,
    Family(u8),
    /// Sets of nftables whose elements are not read. The first has protocols, or ports that could not be listed.
    PortSet,
    DestinationSet,
    /// Any other match, as the kernel encodes it.
    Other(Vec<u8>),
}

impl Test {
    pub(super) const fn negated_if(self, is_negated: bool) -> Condition {
        Condition { test: self, is_negated }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Target {
    /// The rule only counts, logs or marks.
    #[default]
    Continue,
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
    Snat,
    Dnat,
    /// DNAT to the address of the input device.
    Redirect,
    Netmap,
    /// A queue or a verdict map decides, for example.
    Unknown,
}

impl Target {
    /// Whether the target gives a connection one new destination.
    pub(super) const fn is_dnat(&self) -> bool {
        matches!(self, Self::Dnat | Self::Redirect)
    }

    pub(super) fn chain(&self) -> Option<&str> {
        if let Self::Jump(chain) | Self::Goto(chain) = self { Some(chain) } else { None }
    }
}

/// One table, as it applies to one IP version.
pub(super) struct Table {
    name: String,
    is_v4: bool,
    /// `None` for iptables-legacy.
    family: Option<NetfilterProtoFamily>,
    /// The chains of nftables are read on demand, because kube-proxy may have thousands.
    chains: RefCell<BTreeMap<String, Vec<Rc<Rule>>>>,
    /// The base chains that have the policy `drop`.
    dropping: BTreeSet<String>,
}

const fn family(is_v4: bool) -> NetfilterProtoFamily {
    if is_v4 { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 }
}

impl Table {
    fn new(name: &str, is_v4: bool, family: Option<NetfilterProtoFamily>) -> Self {
        Self { name: name.to_owned(), is_v4, family, chains: RefCell::default(), dropping: BTreeSet::new() }
    }

    /// The tables with this name in iptables-nft and in iptables-legacy.
    pub(super) fn of_iptables(name: &str, is_v4: bool) -> impl Iterator<Item = Self> + use<> {
        [Self::new(name, is_v4, Some(family(is_v4)))].into_iter().chain(legacy::read(name, is_v4))
    }

    /// The base chains at the hook `forward`, each with its table.
    pub(super) fn forward_chains(is_v4: bool) -> io::Result<Vec<(Self, String)>> {
        let legacy = ["mangle", "filter"].into_iter().filter_map(|name| legacy::read(name, is_v4));
        let mut found = Self::base_chains(is_v4, is_forward)?;
        found.extend(legacy.map(|table| (table, "FORWARD".to_owned())));
        Ok(found)
    }

    /// The NAT chains at the hook `prerouting`, each with its table.
    pub(super) fn dnat_chains(is_v4: bool) -> io::Result<Vec<(Self, String)>> {
        let mut found = Self::base_chains(is_v4, is_dnat)?;
        found.extend(legacy::read("nat", is_v4).map(|table| (table, "PREROUTING".to_owned())));
        Ok(found)
    }

    /// The tables that have such a chain, in both IP versions. A table of nftables is listed once, also if its family is `inet`.
    pub(super) fn with_dnat_chain() -> io::Result<Vec<Self>> {
        let chains = Self::dnat_chains(true)?.into_iter().chain(Self::dnat_chains(false)?);
        let mut tables = Vec::<Self>::new();
        for (table, _) in chains {
            let is_same = |other: &Self| other.family == table.family && other.name == table.name;
            if table.family.is_none() || !tables.iter().any(is_same) {
                tables.push(table);
            }
        }
        Ok(tables)
    }

    fn base_chains(is_v4: bool, is_wanted: fn(&Attributes) -> bool) -> io::Result<Vec<(Self, String)>> {
        let mut found = Vec::new();
        for family in [family(is_v4), NetfilterProtoFamily::Inet] {
            for chain in batch::chains(family)?.iter().filter(|chain| is_wanted(chain)) {
                let mut table = Self::new(chain.text(batch::CHAIN_TABLE), is_v4, Some(family));
                if batch::has_drop_policy(chain) {
                    table.dropping.insert(chain.text(NAME).to_owned());
                }
                if !table.name.starts_with(batch::TABLE) {
                    found.push((table, chain.text(NAME).to_owned()));
                }
            }
        }
        Ok(found)
    }

    /// The rules of a chain; none if the chain does not exist.
    pub(super) fn rules(&self, name: &str) -> Vec<Rc<Rule>> {
        let read = || {
            let listed =
                self.family.and_then(|family| ChainId { family, table: &self.name, name }.rules().ok());
            let ports_of =
                |set: &str| port_set::ranges(&batch::set_dump(self.family?, &self.name, set).ok()?);
            numbered(name, listed.iter().flatten().map(|rule| nft::parse(rule, self.is_v4, &ports_of)))
        };
        self.chains.borrow_mut().entry(name.to_owned()).or_insert_with(read).clone()
    }

    /// The targets of the rules in all chains.
    pub(super) fn targets(&self) -> io::Result<Vec<Target>> {
        let Some(family) = self.family else {
            return Ok(self.chains.borrow().values().flatten().map(|rule| rule.target.clone()).collect());
        };
        let rules = batch::rules_in(family, &self.name)?;
        Ok(rules.iter().map(|rule| nft::parse(rule, self.is_v4, &|_| None).target).collect())
    }

    /// The full name of the variant of iptables that has the table.
    pub(super) fn variant(&self) -> &'static str {
        if self.family.is_some() { Legacy::of(self.is_v4).nft_name() } else { Legacy::of(self.is_v4).name() }
    }

    /// The name under which this host runs that variant.
    pub(super) fn program(&self) -> &'static str {
        if self.family.is_none() {
            return Legacy::of(self.is_v4).program().unwrap_or_else(|_| self.variant());
        }
        let is_default = other_firewalls(self.is_v4)
            .iter()
            .any(|it| matches!(it, OtherFirewall::Docker | OtherFirewall::Ufw));
        match (is_default, self.is_v4) {
            (true, true) => "iptables",
            (true, false) => "ip6tables",
            (false, _) => self.variant(),
        }
    }

    /// A rule as iptables prints it, for a message.
    pub(super) fn text(&self, rule: &Rule) -> Option<String> {
        let arguments = ["--wait", "5", "--table", &self.name, "--list-rules", &rule.chain];
        let listing = run_program(self.program(), &arguments).ok()?;
        listing.lines().filter(|line| line.starts_with("-A ")).nth(rule.number - 1).map(str::to_owned)
    }
}

fn numbered(chain: &str, rules: impl Iterator<Item = Rule>) -> Vec<Rc<Rule>> {
    rules.zip(1..).map(|(rule, number)| Rc::new(Rule { chain: chain.to_owned(), number, ..rule })).collect()
}
