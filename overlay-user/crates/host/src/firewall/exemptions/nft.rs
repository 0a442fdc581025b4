//! Reads the table `nat` of iptables-nft.

use std::mem::take;

use super::{Condition, Prefix, Rule, Target};
use crate::firewall::{
    attributes::{Attributes, text},
    batch::{self, ChainId},
    expression::{
        self, Field, KEY, MASK, META_OIFNAME, NOT_EQUAL, OPERAND, OPERATOR, Verdict, XT_NAME, value,
    },
};

/// The rules of a chain; none if it does not exist.
pub(super) fn rules(is_v4: bool, name: &str) -> Vec<Rule> {
    ChainId::nat(is_v4, name).rules().iter().flatten().map(|rule| parse(rule, is_v4)).collect()
}

fn parse(attributes: &Attributes, is_v4: bool) -> Rule {
    let mut rule = Rule::default();
    let (mut field, mut is_output, mut prefix_len) = (None, false, u32::MAX);
    // The expressions of the current match.
    let mut encoded = Vec::new();
    for (name, data) in batch::expressions(attributes) {
        if expression::is_annotation(&name, &data) {
            continue;
        }
        encoded.extend(name.as_bytes().iter().chain(data.up_to(u16::MAX).flat_map(|(_, value)| value)));
        match name.as_str() {
            "bitwise" => {
                prefix_len = expression::prefix_len(&value(&data, MASK));
                continue;
            }
            "cmp" => {
                let (operand, is_negated) = (value(&data, OPERAND), data.number(OPERATOR) == Some(NOT_EQUAL));
                let prefix =
                    expression::prefix(&operand, prefix_len, is_v4).map(|net| Prefix { net, is_negated });
                let known = match field {
                    Some(Field::Source) => prefix.map(Condition::Source),
                    Some(Field::Destination) => prefix.map(Condition::Destination),
                    None if is_output && !is_negated => Some(Condition::Output(text(&operand).to_owned())),
                    Some(Field::Protocol | Field::Port) | None => None,
                };
                let other = Condition::Other(take(&mut encoded));
                rule.conditions.insert(known.unwrap_or(other));
            }
            "match" | "range" | "lookup" | "limit" => {
                rule.conditions.insert(Condition::Other(take(&mut encoded)));
            }
            "immediate" => {
                rule.target = match Verdict::of(&data) {
                    Some(Verdict::Accept) => Target::Accept,
                    Some(Verdict::Return) => Target::Return,
                    Some(Verdict::Jump(chain) | Verdict::Goto(chain)) => Target::Jump(chain),
                    Some(Verdict::Drop) | None => Target::Other,
                };
            }
            "target" => rule.target = Target::of_extension(data.text(XT_NAME)),
            "masq" => rule.target = Target::Masquerade,
            _ => {}
        }
        field = Field::of(&data, is_v4).filter(|_| name == "payload");
        (is_output, prefix_len) = (name == "meta" && data.number(KEY) == Some(META_OIFNAME), u32::MAX);
    }
    rule
}
