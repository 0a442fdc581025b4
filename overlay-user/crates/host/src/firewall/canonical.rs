//! A canonical encoding of chains and rules, identical for what we send and what we read back. The kernel reorders
//! attributes and adds some.

use std::collections::BTreeSet;

use netlink_packet_core::NlasIterator;

use super::attributes::Attributes;

/// The attributes that define a chain: name, hook, policy and type.
const OF_CHAIN: [u16; 4] = [3, 4, 5, 7];
/// The chain of a rule, and its expressions.
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
/// The name of an expression, and its attributes.
const NAME: u16 = 1;
const DATA: u16 = 2;
/// The elements in a message of a set, and the data of one, which follows its key.
pub(super) const ELEMENTS: u16 = 3;
const ELEMENT_DATA: u16 = 2;
/// The attribute that inverts a lookup. The kernel chooses the name of its set.
const LOOKUP_FLAGS: u16 = 5;
/// The verdict member of a data attribute (`enum nft_data_attributes`).
const VERDICT: u16 = 2;
/// For each expression: its name, its last significant attribute, and the attributes that hold a value or verdict. The
/// kernel adds the later attributes, such as counters and defaults.
const EXPRESSIONS: [(&[u8], u16, &[u16]); 13] = [
    (b"bitwise\0", 5, &[4, 5]),
    (b"cmp\0", 3, &[3]),
    (b"counter\0", 0, &[]),
    (b"ct\0", 3, &[]),
    (b"exthdr\0", 4, &[]),
    (b"fib\0", 3, &[]),
    (b"immediate\0", 2, &[2]),
    (b"log\0", 2, &[]),
    (b"lookup\0", 0, &[]),
    (b"masq\0", 0, &[]),
    (b"meta\0", 3, &[]),
    (b"nat\0", 6, &[]),
    (b"payload\0", 4, &[]),
];

/// The canonical form of a chain.
pub(super) fn of_chain(chain: &Attributes) -> Vec<u8> {
    let mut out = Vec::new();
    for kind in OF_CHAIN {
        push(&mut out, kind, get(chain, kind));
    }
    out
}

/// The canonical form of a rule, without its comment.
pub(super) fn of_rule(rule: &Attributes) -> Vec<u8> {
    let mut out = Vec::new();
    push(&mut out, RULE_CHAIN, get(rule, RULE_CHAIN));
    out.extend(of_expressions(rule));
    out
}

/// The same without the rule's chain.
pub(super) fn of_expressions(rule: &Attributes) -> Vec<u8> {
    let mut out = Vec::new();
    for expression in NlasIterator::new(get(rule, RULE_EXPRESSIONS)).map_while(Result::ok) {
        let expression = read(expression.value());
        let name = get(&expression, NAME);
        push(&mut out, NAME, name);
        if name == b"lookup\0" {
            out.push(u8::from(
                read(get(&expression, DATA)).number(LOOKUP_FLAGS).is_some_and(|flags| flags != 0),
            ));
        }
        let known = EXPRESSIONS.iter().find(|(known, ..)| *known == name);
        let (last, values) = known.map_or((u16::MAX, &[][..]), |(_, last, values)| (*last, *values));
        for (kind, data) in read(get(&expression, DATA)).up_to(last) {
            if values.contains(&kind) {
                push_value(&mut out, kind, data);
            } else {
                push(&mut out, kind, data);
            }
        }
    }
    out
}

/// The canonical form of each element in the messages of one set.
pub(super) fn of_elements(messages: &[Attributes]) -> Elements {
    let all =
        messages.iter().flat_map(|message| NlasIterator::new(get(message, ELEMENTS)).map_while(Result::ok));
    let canonical = all.map(|element| {
        let mut out = Vec::new();
        read(element.value()).up_to(ELEMENT_DATA).for_each(|(kind, data)| push_value(&mut out, kind, data));
        out
    });
    canonical.collect()
}

/// Appends a value or verdict. A verdict has the nested flag when we send it, but not when we read it.
fn push_value(out: &mut Vec<u8>, kind: u16, data: &[u8]) {
    push(out, kind, &[]);
    for (kind, value) in read(data).up_to(u16::MAX) {
        if kind == VERDICT {
            for (kind, part) in read(value).up_to(u16::MAX) {
                push(out, kind, part);
            }
        } else {
            push(out, kind, value);
        }
    }
}

/// Truncated input yields no attributes.
fn read(bytes: &[u8]) -> Attributes {
    Attributes::read(bytes).unwrap_or_default()
}

fn get(attributes: &Attributes, kind: u16) -> &[u8] {
    attributes.get(kind).unwrap_or_default()
}

/// Appends an attribute with its length, so that the encoding is unambiguous.
fn push(out: &mut Vec<u8>, kind: u16, value: &[u8]) {
    out.extend(kind.to_be_bytes());
    out.extend((value.len() as u32).to_be_bytes());
    out.extend(value);
}

/// The canonical elements of a set.
pub(super) type Elements = BTreeSet<Vec<u8>>;

/// Hashes the canonical form of chains, rules and sets.
pub(super) fn digest(chains: &[Attributes], rules: &[Attributes], sets: &[Elements]) -> String {
    /// Enough to detect a change.
    const DIGEST_BYTES: usize = 8;
    let mut all: Vec<_> = chains.iter().map(of_chain).chain(rules.iter().map(of_rule)).collect();
    for elements in sets {
        all.push(elements.len().to_be_bytes().into());
        all.extend(elements.iter().cloned());
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, &all.concat());
    data_encoding::HEXLOWER.encode(&digest.as_ref()[..DIGEST_BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
        let mut bytes = [&(4 + value.len() as u16).to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    fn rule(expressions: &[(&[u8], Vec<u8>)]) -> Vec<u8> {
        let expression = |(name, data): &(&[u8], Vec<u8>)| {
            attribute(1, &[attribute(NAME, name), attribute(DATA, data)].concat())
        };
        let expressions: Vec<u8> = expressions.iter().flat_map(expression).collect();
        let rule = [attribute(RULE_CHAIN, b"input\0"), attribute(RULE_EXPRESSIONS, &expressions)].concat();
        of_rule(&read(&rule))
    }

    #[test]
    fn sent_and_dumped_rules_have_the_same_canonical_form() {
        const NESTED: u16 = 0x8000;
        let verdict = |flag, code: u8| {
            let code = attribute(1, &[0, 0, 0, code]);
            [attribute(1, &[0; 4]), attribute(2, &attribute(VERDICT | flag, &code))].concat()
        };
        let count = attribute(1, &[0, 0, 0, 0, 0, 0, 0, 7]);
        let sent = rule(&[(b"counter\0", vec![]), (b"immediate\0", verdict(NESTED, 1))]);
        assert_eq!(rule(&[(b"counter\0", count.clone()), (b"immediate\0", verdict(0, 1))]), sent);
        assert_ne!(rule(&[(b"counter\0", count), (b"immediate\0", verdict(0, 0))]), sent, "another verdict");
        assert_ne!(rule(&[(b"immediate\0", verdict(0, 1))]), sent, "one expression fewer");
        // `meta` and `cmp` in the kernel's order.
        let [key, register] = [attribute(2, &[0, 0, 0, 6]), attribute(1, &[0, 0, 0, 1])];
        let meta = |parts: [&[u8]; 2]| rule(&[(b"meta\0", parts.concat())]);
        assert_eq!(meta([&key, &register]), meta([&register, &key]));
    }
}
