//! Reads the elements of an nftables set or map whose keys are ports. The numbers are those of `nf_tables.h`.

use std::{
    collections::BTreeSet,
    ops::Bound::{Excluded, Unbounded},
};

use netlink_packet_core::NlasIterator;

use crate::firewall::{attributes::Attributes, canonical::ELEMENTS, expression::value};

/// The attributes of an element, and its flag.
const KEY: u16 = 1;
const FLAGS: u16 = 3;
const INTERVAL_END: u32 = 1;

/// The ranges of ports in a dump of the set. `None` if a key is no port, or the dump is ambiguous.
pub(super) fn ranges(dump: &[Attributes]) -> Option<Vec<[u16; 2]>> {
    let lists = dump.iter().filter_map(|message| message.get(ELEMENTS));
    let (mut starts, mut ends) = (Vec::new(), BTreeSet::new());
    for element in lists.flat_map(|list| NlasIterator::new(list).map_while(Result::ok)) {
        let element = Attributes::read(element.value()).ok()?;
        let port = u16::from_be_bytes(value(&element, KEY).try_into().ok()?);
        if element.number(FLAGS).is_some_and(|flags| flags & INTERVAL_END != 0) {
            ends.insert(port);
        } else {
            starts.push(port);
        }
    }
    // The interval of all ports has no end element, so it looks like the port 0.
    if ends.is_empty() && starts == [0] {
        return None;
    }
    // An interval ends before the next end element. A set without intervals has no such elements.
    let last = |first: u16| match ends.range((Excluded(first), Unbounded)).next() {
        Some(end) => end - 1,
        None if ends.is_empty() => first,
        None => u16::MAX,
    };
    Some(starts.into_iter().map(|first| [first, last(first)]).collect())
}
