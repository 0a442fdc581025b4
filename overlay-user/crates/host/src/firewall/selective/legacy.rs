//! Reads the rules of iptables-legacy from the output of `iptables-save`.

use std::io;

use super::{Egress, Match, Outcome, Rule, Verdict, Walk};
use crate::firewall::{Legacy, forward_rules::run_program};

pub(super) fn forward_chain(egress: Egress<'_>) -> io::Result<Option<Outcome>> {
    let legacy = Legacy::of(egress.subnet.addr().is_ipv4());
    if !legacy.has_filter() {
        return Ok(None);
    }
    let saved = run_program(&format!("{}-save", legacy.program()?), &["--table", "filter"])?;
    let read = |chain: &str| {
        let start = format!("-A {chain} ");
        Ok(saved.lines().filter_map(|line| parse(line.strip_prefix(&start)?, egress)).collect())
    };
    Walk::base_chain(read, "FORWARD", saved.lines().any(|line| line.starts_with(":FORWARD DROP"))).map(Some)
}

fn parse(rule: &str, egress: Egress<'_>) -> Option<Rule> {
    // Only comments and log prefixes are quoted.
    let unquoted = rule.split('"').step_by(2).collect::<Vec<_>>().join("text");
    let (mut words, mut matches) = (unquoted.split(' ').peekable(), Vec::new());
    let verdict = loop {
        let is_negated = words.next_if_eq(&"!").is_some();
        let option = words.next()?;
        let value = words.next_if(|word| !word.starts_with(['-', '!'])).unwrap_or_default();
        let device = |name: &str| {
            Match::of(value.strip_suffix('+').map_or(name == value, |prefix| name.starts_with(prefix)))
        };
        let found = match (option, value) {
            ("-j", "ACCEPT") => break Verdict::Accept,
            ("-j", "DROP" | "REJECT") => break Verdict::Drop,
            ("-j", "RETURN") => break Verdict::Return,
            // A target such as LOG acts like an empty chain.
            ("-j", _) => break Verdict::Jump(value.to_owned()),
            ("-g", _) => break Verdict::Goto(value.to_owned()),
            ("-m" | "--comment", _) => Match::All,
            ("-i", _) => device(egress.input),
            ("-o", _) => egress.output.map_or(Match::Unknown, device),
            ("-s", _) => value.parse().map_or(Match::Unknown, |prefix| Match::source(prefix, egress)),
            ("-d", _) => Match::Destinations,
            ("-p", "tcp" | "udp") | ("--dport" | "--dports", _) => Match::Some,
            ("-p", _) => Match::None,
            ("--state" | "--ctstate", _) => Match::of(value.split(',').any(|state| state == "NEW")),
            _ => Match::Unknown,
        };
        matches.push(if is_negated { found.negated() } else { found });
    };
    Some(Rule { matches, verdict })
}
