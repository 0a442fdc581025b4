//! Reads a rule of nftables or iptables-nft. The numbers are those of `nf_tables.h`.

use std::mem::take;

use nix::net::if_::if_indextoname;

use super::{Condition, Rule, Target, Test, extension};
use crate::firewall::{
    attributes::{Attributes, text},
    batch,
    expression::{self, KEY, Verdict, XT_INFO, XT_NAME, value},
};

/// The keys of `meta` and `ct`.
const META_IIF: u32 = 4;
const META_OIF: u32 = 5;
const META_IIFNAME: u32 = 6;
const META_OIFNAME: u32 = 7;
const META_NFPROTO: u32 = 15;
const META_L4PROTO: u32 = 16;
const CT_STATE: u32 = 0;
/// The states `invalid`, `established`, `related` and `new` have the same bits in iptables.
const COMMON_STATES: u32 = 0xf;
/// The attributes of `payload`, and its bases.
const BASE: u16 = 2;
const OFFSET: u16 = 3;
const NETWORK: u32 = 1;
const TRANSPORT: u32 = 2;
/// The attributes of `cmp` and `range`, and their operators.
const OPERATOR: u16 = 2;
const OPERAND: u16 = 3;
const RANGE_END: u16 = 4;
const NOT_EQUAL: u32 = 1;
const LESS: u32 = 2;
const AT_MOST: u32 = 3;
const GREATER: u32 = 4;
const AT_LEAST: u32 = 5;
/// The attributes of `bitwise`.
const MASK: u16 = 4;
const XOR: u16 = 5;
/// The attributes of `lookup`. A verdict map writes to register 0.
const RESULT_REGISTER: u16 = 3;
const LOOKUP_FLAGS: u16 = 5;
/// The result `NFT_FIB_RESULT_ADDRTYPE` of `fib`, the attribute with its flags, `NFTA_FIB_F_DADDR`, and `RTN_LOCAL`.
const FIB_ADDRESS_TYPE: u32 = 3;
const FIB_FLAGS: u16 = 3;
const FIB_DESTINATION: u32 = 2;
const LOCAL: [u8; 4] = 2_u32.to_ne_bytes();
/// The attribute of `nat` with its type, and `NFT_NAT_DNAT`.
const NAT_TYPE: u16 = 1;
const DNAT: u32 = 1;

/// Returns the ranges of ports in the set with this name.
type PortsOf<'a> = &'a dyn Fn(&str) -> Option<Vec<[u16; 2]>>;

/// What an expression has loaded into a register.
#[derive(Clone, Copy)]
enum Field {
    Source,
    Destination,
    DestinationType,
    Protocol,
    Port,
    State,
    Meta(u32),
}

/// The expressions since the last comparison.
#[derive(Default)]
struct Loaded {
    field: Option<Field>,
    mask: Option<Vec<u8>>,
    encoded: Vec<u8>,
}

pub(super) fn parse(attributes: &Attributes, is_v4: bool, ports_of: PortsOf<'_>) -> Rule {
    let mut rule = Rule::default();
    let mut loaded = Loaded::default();
    for (name, data) in batch::expressions(attributes) {
        match name.as_str() {
            "counter" | "log" => {}
            "match" => rule
                .conditions
                .extend(extension::conditions(data.text(XT_NAME), data.get(XT_INFO).unwrap_or_default())),
            "target" => rule.target = extension::target(data.text(XT_NAME)),
            "immediate" => rule.target = Verdict::of(&data).map_or(rule.target, target),
            "reject" => rule.target = Target::Drop,
            "masq" => rule.target = Target::Snat,
            "redir" => rule.target = Target::Redirect,
            "nat" if data.number(NAT_TYPE) == Some(DNAT) => rule.target = Target::Dnat,
            "nat" | "queue" | "synproxy" => rule.target = Target::Unknown,
            "lookup" if data.number(RESULT_REGISTER) == Some(0) => rule.target = Target::Unknown,
            "meta" | "ct" | "payload" | "fib" => {
                // Several loads in a row form a concatenation.
                loaded.field = if loaded.encoded.is_empty() { field(&name, &data, is_v4) } else { None };
                loaded.mask = None;
                loaded.record(&name, &data);
            }
            "bitwise" if loaded.mask.is_none() && value(&data, XOR).iter().all(|byte| *byte == 0) => {
                loaded.mask = Some(value(&data, MASK));
                loaded.record(&name, &data);
            }
            _ => {
                loaded.record(&name, &data);
                let known = loaded.condition(&name, &data, is_v4, ports_of);
                if known.is_none() {
                    loaded.field = None;
                }
                let other = Test::Other(take(&mut loaded.encoded)).negated_if(false);
                rule.conditions.insert(known.unwrap_or(other));
            }
        }
    }
    rule
}

fn target(verdict: Verdict) -> Target {
    match verdict {
        Verdict::Accept => Target::Accept,
        Verdict::Drop => Target::Drop,
        Verdict::Return => Target::Return,
        Verdict::Jump(chain) => Target::Jump(chain),
        Verdict::Goto(chain) => Target::Goto(chain),
    }
}

fn field(name: &str, data: &Attributes, is_v4: bool) -> Option<Field> {
    Some(match (name, data.number(KEY)?) {
        ("meta", META_L4PROTO) => Field::Protocol,
        ("meta", key) => Field::Meta(key),
        ("ct", CT_STATE) => Field::State,
        ("fib", FIB_ADDRESS_TYPE) if data.number(FIB_FLAGS) == Some(FIB_DESTINATION) => {
            Field::DestinationType
        }
        ("payload", _) => match (data.number(BASE)?, data.number(OFFSET)?, is_v4) {
            (NETWORK, 9, true) | (NETWORK, 6, false) => Field::Protocol,
            (NETWORK, 12, true) | (NETWORK, 8, false) => Field::Source,
            (NETWORK, 16, true) | (NETWORK, 24, false) => Field::Destination,
            (TRANSPORT, 2, _) => Field::Port,
            _ => return None,
        },
        _ => return None,
    })
}

impl Loaded {
    fn record(&mut self, name: &str, data: &Attributes) {
        self.encoded.extend(name.as_bytes().iter().chain(data.up_to(u16::MAX).flat_map(|(_, value)| value)));
    }

    fn condition(
        &self,
        name: &str,
        data: &Attributes,
        is_v4: bool,
        ports_of: PortsOf<'_>,
    ) -> Option<Condition> {
        let operand = value(data, OPERAND);
        let operator = data.number(OPERATOR)?;
        let port = |kind| value(data, kind).try_into().ok().map(u16::from_be_bytes);
        let ports = |range, is_negated| Test::Ports(vec![range]).negated_if(is_negated);
        let is_excluding = data.number(LOOKUP_FLAGS) == Some(1);
        Some(match (name, self.field?, &self.mask) {
            ("lookup", Field::Port, None) if let Some(ranges) = ports_of(data.text(batch::LOOKUP_SET)) => {
                Test::Ports(ranges).negated_if(is_excluding)
            }
            ("lookup", Field::Port | Field::Protocol, _) => Test::PortSet.negated_if(is_excluding),
            ("lookup", Field::Destination, _) => Test::DestinationSet.negated_if(is_excluding),
            ("range", Field::Port, None) => ports([port(OPERAND)?, port(RANGE_END)?], operator == NOT_EQUAL),
            ("cmp", Field::Port, None) => match operator {
                AT_MOST | GREATER => ports([0, port(OPERAND)?], operator == GREATER),
                AT_LEAST | LESS => ports([port(OPERAND)?, u16::MAX], operator == LESS),
                _ => ports([port(OPERAND)?; 2], operator == NOT_EQUAL),
            },
            _ if name != "cmp" || operator > NOT_EQUAL => return None,
            (_, Field::State, Some(mask)) if operand == [0; 4] => {
                states(mask)?.negated_if(operator != NOT_EQUAL)
            }
            _ => self.equality(&operand, is_v4)?.negated_if(operator == NOT_EQUAL),
        })
    }

    fn equality(&self, operand: &[u8], is_v4: bool) -> Option<Test> {
        // A prefix of whole bytes has a short operand in place of a mask.
        let prefix =
            || expression::prefix(operand, self.mask.as_ref().unwrap_or(&vec![0xff; operand.len()]), is_v4);
        let pattern = || format!("{}{}", text(operand), if operand.contains(&0) { "" } else { "+" });
        let device = || if_indextoname(u32::from_ne_bytes(operand.try_into().ok()?)).ok()?.into_string().ok();
        Some(match (self.field?, operand) {
            (Field::Source, _) => Test::Source(prefix()?),
            (Field::Destination, _) => Test::Destination(prefix()?),
            _ if self.mask.is_some() => return None,
            (Field::State, _) => states(operand)?,
            (Field::DestinationType, _) if operand == LOCAL => Test::LocalDestination,
            (Field::Protocol, [number]) => Test::Protocol(*number),
            (Field::Meta(META_NFPROTO), [number]) => Test::Family(*number),
            (Field::Meta(META_IIFNAME), _) => Test::Input(pattern()),
            (Field::Meta(META_OIFNAME), _) => Test::Output(pattern()),
            (Field::Meta(META_IIF), _) => Test::Input(device()?),
            (Field::Meta(META_OIF), _) => Test::Output(device()?),
            _ => return None,
        })
    }
}

fn states(bits: &[u8]) -> Option<Test> {
    Some(Test::States((u32::from_ne_bytes(bits.try_into().ok()?) & COMMON_STATES) as u16))
}
