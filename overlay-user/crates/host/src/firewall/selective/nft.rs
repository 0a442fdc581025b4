//! Reads the rules of nftables and iptables-nft. The numbers are those of `nf_tables.h`.

use std::{io, net::IpAddr};

use ipnet::IpNet;
use netlink_packet_netfilter::NetfilterProtoFamily;
use overlay_common::header::protocol;

use super::{Egress, Match, Outcome, Rule, Verdict, Walk};
use crate::{
    firewall::{
        attributes::Attributes,
        batch::{self, ChainId},
        others::{NAME, is_forward},
    },
    netlink::device_index,
};

/// The attributes of `meta` and `ct`, and their keys.
const KEY: u16 = 2;
const META_IIF: u32 = 4;
const META_OIF: u32 = 5;
const META_IIFNAME: u32 = 6;
const META_OIFNAME: u32 = 7;
const META_NFPROTO: u32 = 15;
const META_L4PROTO: u32 = 16;
const CT_STATE: u32 = 0;
/// The bit of the state `new`, also in the matches of iptables.
const NEW: u8 = 8;
/// The attributes of `payload`, and its bases.
const BASE: u16 = 2;
const OFFSET: u16 = 3;
const NETWORK: u32 = 1;
const TRANSPORT: u32 = 2;
/// The attributes of `cmp` and `bitwise`.
const OPERATOR: u16 = 2;
const NOT_EQUAL: u32 = 1;
const OPERAND: u16 = 3;
const MASK: u16 = 4;
const VALUE: u16 = 1;
/// The attributes of `immediate`, and the verdicts.
const DATA: u16 = 2;
const VERDICT: u16 = 2;
const CODE: u16 = 1;
const CHAIN: u16 = 2;
const DROP: i32 = 0;
const ACCEPT: i32 = 1;
const JUMP: i32 = -3;
const GOTO: i32 = -4;
const RETURN: i32 = -5;
/// The attributes of `match` and `target`.
const XT_NAME: u16 = 1;
const XT_INFO: u16 = 3;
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
                *prefix_len = value(&data, MASK).iter().map(|byte| byte.count_ones()).sum();
            }
            ("cmp" | "lookup" | "range", Register::Port) | ("lookup", Register::Protocol) => {
                matches.push(Match::Some);
            }
            ("cmp", _) if data.number(OPERATOR) <= Some(NOT_EQUAL) => {
                let equal = compare(&register, value(&data, OPERAND), egress).unwrap_or(Match::Unknown);
                matches.push(if data.number(OPERATOR) == Some(NOT_EQUAL) { equal.negated() } else { equal });
            }
            ("lookup", Register::Destination) => matches.push(Match::Destinations),
            ("match", _) => matches.push(extension(&data)),
            ("immediate", _) => verdict = verdict_of(&data),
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

fn value(data: &Attributes, kind: u16) -> Vec<u8> {
    data.nested(kind).and_then(|nested| Some(nested.get(VALUE)?.to_vec())).unwrap_or_default()
}

fn load(name: &str, data: &Attributes, egress: Egress<'_>) -> Option<Register> {
    if name == "payload" {
        return Some(match (data.number(BASE)?, data.number(OFFSET)?, egress.subnet) {
            (NETWORK, 9, IpNet::V4(_)) | (NETWORK, 6, IpNet::V6(_)) => Register::Protocol,
            (NETWORK, 12, IpNet::V4(_)) | (NETWORK, 8, IpNet::V6(_)) => {
                Register::Source { prefix_len: u32::MAX }
            }
            (NETWORK, 16, IpNet::V4(_)) | (NETWORK, 24, IpNet::V6(_)) => Register::Destination,
            (TRANSPORT, 2, _) => Register::Port,
            _ => return None,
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

fn compare(register: &Register, mut operand: Vec<u8>, egress: Egress<'_>) -> Option<Match> {
    Some(match register {
        Register::Known(bytes) => Match::of(bytes.starts_with(&operand)),
        Register::Source { prefix_len } => {
            // A prefix of whole bytes has a short operand in place of a mask.
            let prefix_len = (operand.len() as u32 * 8).min(*prefix_len) as u8;
            operand.resize(16, 0);
            let ip = if egress.subnet.addr().is_ipv4() {
                IpAddr::from(*operand.first_chunk::<4>()?)
            } else {
                IpAddr::from(*operand.first_chunk::<16>()?)
            };
            Match::source(IpNet::new(ip, prefix_len).ok()?, egress)
        }
        Register::Destination => Match::Destinations,
        Register::Protocol if !matches!(operand[..], [protocol::TCP | protocol::UDP]) => Match::None,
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

fn verdict_of(data: &Attributes) -> Option<Verdict> {
    let verdict = data.nested(DATA)?.nested(VERDICT)?;
    Some(match verdict.number(CODE)?.cast_signed() {
        ACCEPT => Verdict::Accept,
        DROP => Verdict::Drop,
        RETURN => Verdict::Return,
        JUMP => Verdict::Jump(verdict.text(CHAIN).to_owned()),
        GOTO => Verdict::Goto(verdict.text(CHAIN).to_owned()),
        _ => return None,
    })
}
