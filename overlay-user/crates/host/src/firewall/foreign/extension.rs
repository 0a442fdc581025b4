//! Decodes the matches and targets of iptables, which both of its variants pass to the kernel in the same structures.

use super::{Condition, Target, Test};

const ALL_PORTS: [u16; 2] = [0, u16::MAX];

pub(super) fn target(name: &str) -> Target {
    match name {
        "REJECT" => Target::Drop,
        "MASQUERADE" | "SNAT" => Target::Snat,
        "DNAT" => Target::Dnat,
        "REDIRECT" => Target::Redirect,
        "NETMAP" => Target::Netmap,
        "LOG" | "NFLOG" | "MARK" | "CONNMARK" | "TCPMSS" => Target::Continue,
        _ => Target::Unknown,
    }
}

pub(super) fn conditions(name: &str, info: &[u8]) -> Vec<Condition> {
    let known = match name {
        "comment" => Some(Vec::new()),
        "tcp" => tcp(info),
        "udp" => info.get(8).and_then(|inverted| ports(info, *inverted)),
        "multiport" => multiport(info).map(|it| vec![it]),
        "conntrack" => conntrack(info).map(|it| vec![it]),
        "addrtype" => address_type(info).map(|it| vec![it]),
        _ => None,
    };
    known.unwrap_or_else(|| vec![Test::Other([name.as_bytes(), info].concat()).negated_if(false)])
}

fn word(info: &[u8], offset: usize) -> Option<u16> {
    info.get(offset..)?.first_chunk().copied().map(u16::from_ne_bytes)
}

/// The start of `xt_tcp` and `xt_udp`, and their `invflags`.
fn ports(info: &[u8], inverted: u8) -> Option<Vec<Condition>> {
    let mut found = Vec::new();
    if [word(info, 0)?, word(info, 2)?] != ALL_PORTS {
        found.push(Test::Other(info[..4].to_vec()).negated_if(inverted & 1 != 0));
    }
    let destination = [word(info, 4)?, word(info, 6)?];
    if destination != ALL_PORTS {
        found.push(Test::Ports(vec![destination]).negated_if(inverted & 2 != 0));
    }
    Some(found)
}

/// `xt_tcp`, unless it tests an option.
fn tcp(info: &[u8]) -> Option<Vec<Condition>> {
    let &[0, mask, set, inverted] = info.get(8..12)? else { return None };
    let mut found = ports(info, inverted)?;
    if mask != 0 {
        found.push(Test::TcpFlags { mask, set }.negated_if(inverted & 4 != 0));
    }
    Some(found)
}

/// `xt_multiport_v1`, if it tests destination ports.
fn multiport(info: &[u8]) -> Option<Condition> {
    const DESTINATION: u8 = 1;
    const PORTS: usize = 2;
    const STARTS_RANGE: usize = 32;
    const INVERT: usize = 47;
    let &[DESTINATION, count, ..] = info else { return None };
    let mut ranges = Vec::new();
    let mut indexes = 0..usize::from(count);
    while let Some(first) = indexes.next() {
        let last = if *info.get(STARTS_RANGE + first)? == 0 { first } else { indexes.next()? };
        ranges.push([word(info, PORTS + 2 * first)?, word(info, PORTS + 2 * last)?]);
    }
    Some(Test::Ports(ranges).negated_if(*info.get(INVERT)? != 0))
}

/// `xt_conntrack_mtinfo3`, if it tests only the state.
fn conntrack(info: &[u8]) -> Option<Condition> {
    const MATCH_FLAGS: usize = 146;
    const INVERT_FLAGS: usize = 148;
    const STATE_MASK: usize = 150;
    const STATE: u16 = 1;
    const STATE_ALIAS: u16 = 1 << 13;
    let states = Test::States(word(info, STATE_MASK)?).negated_if(word(info, INVERT_FLAGS)? & STATE != 0);
    (word(info, MATCH_FLAGS)? & !STATE_ALIAS == STATE).then_some(states)
}

/// `xt_addrtype_info_v1`, for `--dst-type LOCAL`.
fn address_type(info: &[u8]) -> Option<Condition> {
    const LOCAL: u16 = 4;
    const INVERT_DEST: u16 = 2;
    let [0, LOCAL, flags] = [word(info, 0)?, word(info, 2)?, word(info, 4)?] else { return None };
    Some(Test::LocalDestination.negated_if(flags & INVERT_DEST != 0))
}
