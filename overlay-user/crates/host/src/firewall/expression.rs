//! Decodes the expressions of other software's nftables rules. The numbers are those of `nf_tables.h`.

use std::net::IpAddr;

use ipnet::IpNet;

use super::attributes::Attributes;

/// The attribute of `meta` and `ct`, and one of its values.
pub(super) const KEY: u16 = 2;
pub(super) const META_OIFNAME: u32 = 7;
/// The attributes of `payload`, and its bases.
const BASE: u16 = 2;
const OFFSET: u16 = 3;
const NETWORK: u32 = 1;
const TRANSPORT: u32 = 2;
/// The attributes of `cmp` and `bitwise`.
pub(super) const OPERATOR: u16 = 2;
pub(super) const NOT_EQUAL: u32 = 1;
pub(super) const OPERAND: u16 = 3;
pub(super) const MASK: u16 = 4;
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
pub(super) const XT_NAME: u16 = 1;
pub(super) const XT_INFO: u16 = 3;

/// The header field that a `payload` expression loads.
#[derive(Clone, Copy)]
pub(super) enum Field {
    Source,
    Destination,
    Protocol,
    Port,
}

impl Field {
    pub(super) fn of(payload: &Attributes, is_v4: bool) -> Option<Self> {
        Some(match (payload.number(BASE)?, payload.number(OFFSET)?, is_v4) {
            (NETWORK, 9, true) | (NETWORK, 6, false) => Self::Protocol,
            (NETWORK, 12, true) | (NETWORK, 8, false) => Self::Source,
            (NETWORK, 16, true) | (NETWORK, 24, false) => Self::Destination,
            (TRANSPORT, 2, _) => Self::Port,
            _ => return None,
        })
    }
}

pub(super) enum Verdict {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

impl Verdict {
    pub(super) fn of(immediate: &Attributes) -> Option<Self> {
        let verdict = immediate.nested(DATA)?.nested(VERDICT)?;
        Some(match verdict.number(CODE)?.cast_signed() {
            ACCEPT => Self::Accept,
            DROP => Self::Drop,
            RETURN => Self::Return,
            JUMP => Self::Jump(verdict.text(CHAIN).to_owned()),
            GOTO => Self::Goto(verdict.text(CHAIN).to_owned()),
            _ => return None,
        })
    }
}

/// Whether an expression has no effect on a packet.
pub(super) fn is_annotation(name: &str, data: &Attributes) -> bool {
    name == "counter" || name == "match" && data.text(XT_NAME) == "comment"
}

pub(super) fn value(data: &Attributes, kind: u16) -> Vec<u8> {
    data.nested(kind).and_then(|nested| Some(nested.get(VALUE)?.to_vec())).unwrap_or_default()
}

pub(super) fn prefix_len(mask: &[u8]) -> u32 {
    mask.iter().map(|byte| byte.count_ones()).sum()
}

/// The prefix that an address is compared with. One of whole bytes has a short operand in place of a mask.
pub(super) fn prefix(operand: &[u8], prefix_len: u32, is_v4: bool) -> Option<IpNet> {
    let padded = [operand, &[0; 16]].concat();
    let ip = if is_v4 {
        IpAddr::from(*padded.first_chunk::<4>()?)
    } else {
        IpAddr::from(*padded.first_chunk::<16>()?)
    };
    IpNet::new(ip, (operand.len() as u32 * 8).min(prefix_len) as u8).ok()
}
