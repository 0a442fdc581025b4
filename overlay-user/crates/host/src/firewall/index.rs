//! Replaces long runs of NAT rules with verdict maps, so that a new connection's cost does not grow with the number of ports.
//!
//! Rules that match different ports, or different addresses, exclude each other. So their order does not matter, and each value
//! can get a chain of its own.

use std::{collections::BTreeMap, net::IpAddr};

use netlink_packet_netfilter::nftables::{
    DataAttribute, ListAttribute, NfTablesMessage, SetAttribute, SetDescription, SetElementAttribute,
    SetElementList, SetElementMessage, SetFlags, SetMessage, Verdict, VerdictAttribute,
};

use super::{
    chains::Chain,
    rule::{Match, Rule, octets},
};

/// The longest run that stays as it is. A few rules are easier to read in one chain.
const MAX_RUN: usize = 8;
/// The number of elements per message, whose attributes have 16-bit lengths.
const MAX_ELEMENTS: usize = 256;
/// `NFT_SET_ANONYMOUS`, `NFT_SET_CONSTANT` and `NFT_SET_MAP`. No other process can change such a map, so the fingerprint
/// need not read it.
const FLAGS: u32 = 0x1 | 0x2 | 0x8;
/// `NFT_DATA_VERDICT`.
const VERDICT: u32 = 0xffff_ff00;
/// The name of any anonymous map. Its ID tells it from the others in a batch.
const MAP_NAME: &str = "__map%d";

/// The chains of a table, and the messages that create their maps.
pub(super) struct Indexed<'t> {
    table: &'t str,
    pub(super) chains: Vec<Chain>,
    pub(super) maps: Vec<NfTablesMessage>,
}

/// Finds the value of one field that a rule matches.
type Field = fn(&Rule) -> Option<Match>;

impl<'t> Indexed<'t> {
    pub(super) fn new(table: &'t str, chains: Vec<Chain>) -> Self {
        let mut indexed = Self { table, chains: Vec::new(), maps: Vec::new() };
        for chain in chains {
            // The counters of the filter chains are read by the chain's name.
            let fields: &[Field] = if chain.is_nat() {
                &[|rule| rule.port.map(Match::Port), |rule| rule.daddr.map(Match::Daddr)]
            } else {
                &[]
            };
            indexed.add(chain, fields);
        }
        indexed
    }

    fn add(&mut self, mut chain: Chain, fields: &[Field]) {
        if let Some((field, rest)) = fields.split_first() {
            let rules = std::mem::take(&mut chain.rules);
            for (number, run) in rules.chunk_by(|one, next| field(one).and(field(next)).is_some()).enumerate()
            {
                if run.len() > MAX_RUN {
                    let lookups = self.split(&format!("{}-{number}", chain.name), run, *field, rest);
                    chain.rules.extend(lookups);
                } else {
                    chain.rules.extend_from_slice(run);
                }
            }
        }
        self.chains.push(chain);
    }

    /// Moves a run into one chain per value, and returns the rules that jump there.
    fn split(&mut self, prefix: &str, run: &[Rule], field: Field, rest: &[Field]) -> Vec<Rule> {
        let mut by_value = BTreeMap::<_, Vec<_>>::new();
        for (value, rule) in run.iter().filter_map(|rule| Some((field(rule)?, rule))) {
            by_value.entry(value).or_default().push(rule.clone());
        }
        let mut targets = Vec::new();
        for (value, rules) in by_value {
            let name = match value {
                Match::Port(at) => format!("{prefix}-{}-{}", at.protocol, at.port),
                // `nft -f` accepts no colon in a name.
                Match::Daddr(ip) => format!("{prefix}-{ip}").replace(':', "."),
            };
            self.add(Chain { name: name.clone().into(), base: None, rules }, rest);
            targets.push((value, name));
        }
        targets
            .chunk_by(|(one, _), (next, _)| key_type(*one) == key_type(*next))
            .map(|same| self.add_map(same))
            .collect()
    }

    /// Creates a map from values of one type to chains, and returns the rule that uses it.
    fn add_map(&mut self, targets: &[(Match, String)]) -> Rule {
        let (id, like) = (self.maps.len() as u32 + 1, targets[0].0);
        let attributes = vec![
            SetAttribute::Table(self.table.to_owned()),
            SetAttribute::Name(MAP_NAME.to_owned()),
            SetAttribute::Flags(SetFlags::from_bits_retain(FLAGS)),
            SetAttribute::KeyType(key_type(like)),
            SetAttribute::KeyLen(key(like).len() as u32),
            SetAttribute::DataType(VERDICT),
            SetAttribute::Description(vec![SetDescription::Size(targets.len() as u32)]),
            SetAttribute::Id(id),
        ];
        self.maps.push(NfTablesMessage::NewSet(SetMessage { attributes }));
        let element = |(value, chain): &(Match, String)| {
            let jump = vec![VerdictAttribute::Code(Verdict::Jump), VerdictAttribute::Chain(chain.clone())];
            ListAttribute::Element(vec![
                SetElementAttribute::Key(DataAttribute::Value(key(*value))),
                SetElementAttribute::Data(DataAttribute::Verdict(jump)),
            ])
        };
        for some in targets.chunks(MAX_ELEMENTS) {
            let attributes = vec![
                SetElementList::Table(self.table.to_owned()),
                SetElementList::Set(MAP_NAME.to_owned()),
                SetElementList::SetId(id),
                SetElementList::Elements(some.iter().map(element).collect()),
            ];
            self.maps.push(NfTablesMessage::NewSetElement(SetElementMessage { attributes }));
        }
        Rule::new("by destination").vmap(like, MAP_NAME, id)
    }
}

/// The type by which `nft` prints the keys: `inet_proto . inet_service`, `ipv4_addr` or `ipv6_addr`.
const fn key_type(value: Match) -> u32 {
    match value {
        Match::Port(_) => (12 << 6) + 13,
        Match::Daddr(IpAddr::V4(_)) => 7,
        Match::Daddr(IpAddr::V6(_)) => 8,
    }
}

/// Each part of a key fills whole 32-bit registers.
fn key(value: Match) -> Vec<u8> {
    match value {
        Match::Port(at) => [&[at.protocol.number(), 0, 0, 0][..], &at.port.to_be_bytes(), &[0, 0]].concat(),
        Match::Daddr(ip) => octets(ip),
    }
}
