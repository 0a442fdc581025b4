//! Reads the rules of nftables and iptables-nft. The numbers are those of `nf_tables.h`.

use std::io;

use netlink_packet_netfilter::NetfilterProtoFamily;
use overlay_common::header::protocol;

use super::{Egress, Match, Outcome, Rule, Verdict, Walk};
use crate::{
    firewall::{
        attributes::Attributes,
        batch::{self, ChainId},
        expression::{
            self, Field, KEY, MASK, META_OIFNAME, NOT_EQUAL, OPERAND, OPERATOR, XT_INFO, XT_NAME, value,
        },
        others::{NAME, is_forward},
    },
    netlink::device_index,
};

/// The keys of `meta` and `ct`.
const META_IIF: u32 = 4;
const META_OIF: u32 = 5;
const META_IIFNAME: u32 = 6;
const META_NFPROTO: u32 = 15;
const META_L4PROTO: u32 = 16;
const CT_STATE: u32 = 0;
/// The bit of the state `new`, also in the matches of iptables.
const NEW: u8 = 8;
/// The offset of `match_flags`, `invert_flags` and `state_mask` in `xt_conntrack_mtinfo3`, and `XT_CONNTRACK_STATE`.
const XT_FLAGS: usize = 146;
const XT_STATE: u8 = 1;

/// What an expression has loaded for the next.
enum Register {
    Known(Vec<u8>),
    Source { prefix_len: u32 },
    Destination,
    Protocol,
    Port,
    Unknown,
}

pub(super) fn forward_chains(egress: Egress<'_>) -> io::Result<Vec<Outcome>> {
    let mut outcomes = Vec::new();
    for family in [family(egress), NetfilterProtoFamily::Inet] {
        for chain in batch::chains(family)?.iter().filter(|chain| is_forward(chain)) {
            let table = chain.text(batch::CHAIN_TABLE);
            let read = |name: &str| {
                Ok(ChainId { family, table, name }
                    .rules()?
                    .iter()
                    .filter_map(|rule| parse(rule, egress))
                    .collect())
            };
            if !table.starts_with(batch::TABLE) {
                outcomes.push(Walk::base_chain(read, chain.text(NAME), batch::has_drop_policy(chain))?);
            }
        }
    }
    Ok(outcomes)
}

fn family(egress: Egress<'_>) -> NetfilterProtoFamily {
    if egress.subnet.addr().is_ipv4() { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 }
}

fn parse(rule: &Attributes, egress: Egress<'_>) -> Option<Rule> {
    let (mut register, mut matches, mut verdict) = (Register::Unknown, Vec::new(), None);
    for (name, data) in batch::expressions(rule) {
        match (name.as_str(), &mut register) {
            ("counter" | "log", _) | ("bitwise", Register::Destination) => {}
            ("meta" | "ct" | "payload", _) => {
                register = load(&name, &data, egress).unwrap_or(Register::Unknown);
            }
            ("bitwise", Register::Known(bytes)) => {
                bytes.iter_mut().zip(value(&data, MASK)).for_each(|(byte, mask)| *byte &= mask);
            }
            ("bitwise", Register::Source { prefix_len }) => {
                *prefix_len = expression::prefix_len(&value(&data, MASK));
            }
            ("cmp" | "lookup" | "range", Register::Port) | ("lookup", Register::Protocol) => {
                matches.push(Match::Some);
            }
            ("cmp", _) if data.number(OPERATOR) <= Some(NOT_EQUAL) => {
                let equal = compare(&register, &value(&data, OPERAND), egress).unwrap_or(Match::Unknown);
                matches.push(if data.number(OPERATOR) == Some(NOT_EQUAL) { equal.negated() } else { equal });
            }
            ("lookup", Register::Destination) => matches.push(Match::Destinations),
            ("match", _) => matches.push(extension(&data)),
            ("immediate", _) => verdict = Verdict::of(&data),
            ("reject" | "target", _) if name == "reject" || data.text(XT_NAME) == "REJECT" => {
                verdict = Some(Verdict::Drop);
            }
            _ => {
                register = Register::Unknown;
                matches.push(Match::Unknown);
            }
        }
    }
    Some(Rule { matches, verdict: verdict? })
}

fn load(name: &str, data: &Attributes, egress: Egress<'_>) -> Option<Register> {
    if name == "payload" {
        return Some(match Field::of(data, egress.subnet.addr().is_ipv4())? {
            Field::Protocol => Register::Protocol,
            Field::Source => Register::Source { prefix_len: u32::MAX },
            Field::Destination => Register::Destination,
            Field::Port => Register::Port,
        });
    }
    let padded = |device: &str| [device.as_bytes(), &[0; 16]].concat();
    Some(Register::Known(match (name, data.number(KEY)?) {
        ("meta", META_L4PROTO) => return Some(Register::Protocol),
        ("meta", META_IIF) => device_index(egress.input)?.0.to_ne_bytes().into(),
        ("meta", META_OIF) => device_index(egress.output?)?.0.to_ne_bytes().into(),
        ("meta", META_IIFNAME) => padded(egress.input),
        ("meta", META_OIFNAME) => padded(egress.output?),
        ("meta", META_NFPROTO) => vec![family(egress).into()],
        ("ct", CT_STATE) => u32::from(NEW).to_ne_bytes().into(),
        _ => return None,
    }))
}

fn compare(register: &Register, operand: &[u8], egress: Egress<'_>) -> Option<Match> {
    Some(match register {
        Register::Known(bytes) => Match::of(bytes.starts_with(operand)),
        Register::Source { prefix_len } => {
            Match::source(expression::prefix(operand, *prefix_len, egress.subnet.addr().is_ipv4())?, egress)
        }
        Register::Destination => Match::Destinations,
        Register::Protocol if !matches!(operand, [protocol::TCP | protocol::UDP]) => Match::None,
        Register::Protocol | Register::Port => Match::Some,
        Register::Unknown => Match::Unknown,
    })
}

/// A match of iptables. Its flags are little-endian, as on all supported architectures.
fn extension(data: &Attributes) -> Match {
    match (data.text(XT_NAME), data.get(XT_INFO).and_then(|info| info.get(XT_FLAGS..))) {
        ("comment", _) => Match::All,
        ("tcp" | "udp" | "multiport", _) => Match::Some,
        ("conntrack", Some([XT_STATE, _, inverted, _, states, ..])) => {
            Match::of((states & NEW != 0) == (inverted & XT_STATE == 0))
        }
        _ => Match::Unknown,
    }
}
