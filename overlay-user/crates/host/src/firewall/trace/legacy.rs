//! The rules of iptables-legacy that have matched during a trace. It reports no packets, so its counters must tell.

use std::collections::BTreeMap;

use netlink_packet_netfilter::NetfilterProtoFamily;

use super::{
    super::{Legacy, forward_rules::run_program},
    rules::{Effect, RuleId, RuleInfo},
};

/// The rules and policies of both families, with their packet counts.
#[derive(Debug, Default)]
pub struct LegacyRules(Vec<Counted>);

#[derive(Debug)]
struct Counted {
    rule: RuleId,
    target: String,
    packets: u64,
}

impl LegacyRules {
    /// Reads those of the calling thread's namespace. Empty if it has no such tables, or the host lacks the program.
    pub fn read() -> Self {
        let read = |legacy: Legacy| {
            let saved = run_program(&format!("{}-save", legacy.program().ok()?), &["--counters"]).ok()?;
            let family = if legacy.is_v4 { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 };
            Some(parse(family.into(), &saved))
        };
        Self(Legacy::BOTH.into_iter().filter(|legacy| legacy.is_used()).filter_map(read).flatten().collect())
    }

    /// The rules at a hook, as in `input`, that any packet has matched between these counts and those of `now`.
    pub fn matched(&self, now: &Self, is_ipv4: bool, hook: &str) -> Vec<RuleId> {
        let grown = now.0.iter().zip(&self.0).filter(|(new, old)| {
            new.rule == old.rule && new.packets > old.packets && (new.rule.family() == "ip") == is_ipv4
        });
        let (mut others, mut found): (Vec<_>, Vec<_>) =
            grown.map(|(new, _)| new).partition(|new| !new.rule.chain.eq_ignore_ascii_case(hook));
        let mut next = 0;
        while let Some(jump) = found.get(next) {
            let is_target =
                |other: &mut &Counted| other.rule.table == jump.rule.table && other.rule.chain == jump.target;
            let reached: Vec<_> = others.extract_if(.., is_target).collect();
            found.extend(reached);
            next += 1;
        }
        found.into_iter().map(|counted| counted.rule.clone()).collect()
    }
}

/// Parses the output of `iptables-save --counters`.
fn parse(family: u8, saved: &str) -> Vec<Counted> {
    let (mut table, mut numbers) = ("", BTreeMap::<_, usize>::new());
    let mut parse_line = |line| {
        let line: &str = line;
        table = line.strip_prefix('*').unwrap_or(table);
        let (counters, chain, target, number, text) = if let Some(policy) = line.strip_prefix(':') {
            let [chain, target, counters] = policy.split(' ').collect::<Vec<_>>()[..] else { return None };
            (counters, chain, target, 0, "")
        } else {
            let (counters, rule) = line.split_once(" -A ")?;
            let (chain, text) = rule.split_once(' ')?;
            let number = *numbers.entry((table, chain)).and_modify(|number| *number += 1).or_insert(1);
            let (_, target) = text.rsplit_once("-j ").or_else(|| text.rsplit_once("-g "))?;
            (counters, chain, target.split(' ').next()?, number, text)
        };
        let packets = counters.strip_prefix('[')?.split(':').next()?.parse().ok()?;
        let effect =
            if text.ends_with("--notrack") { Some(Effect::Untracks) } else { Effect::of_target(target) };
        let info = RuleInfo { number, effect, text: text.to_owned(), ..RuleInfo::default() };
        let (table, chain, handle) = (table.to_owned(), chain.to_owned(), None);
        let rule = RuleId { family, table, chain, handle, legacy: Some(info) };
        Some(Counted { rule, target: target.to_owned(), packets })
    };
    saved.lines().filter_map(&mut parse_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_with_new_packets_below_the_hook_have_matched() {
        let at = |n: u8| {
            let saved = format!(
                "# comment\n*filter\n:INPUT ACCEPT [0:0]\n:FORWARD DROP [{n}:60]\n:wall - [0:0]\n:other - [0:0]\n\
                 [{n}:60] -A INPUT -p tcp -j wall\n[0:0] -A INPUT -j other\n[7:420] -A wall -p udp -j DROP\n\
                 [{n}:60] -A wall -j REJECT --reject-with tcp-reset\n[{n}:60] -A other -j DROP\nCOMMIT\n"
            );
            LegacyRules(parse(NetfilterProtoFamily::IPv4.into(), &saved))
        };
        let matched = |is_ipv4, hook| -> Vec<_> {
            let describe = |rule: RuleId| rule.read().map(|info| (rule.chain, info.number, info.effect));
            at(1).matched(&at(2), is_ipv4, hook).into_iter().filter_map(describe).collect()
        };
        let of_input = [("INPUT".to_owned(), 1, None), ("wall".to_owned(), 2, Some(Effect::Rejects))];
        assert_eq!(matched(true, "input"), of_input);
        assert_eq!(matched(true, "forward"), [("FORWARD".to_owned(), 0, Some(Effect::Drops))]);
        assert_eq!(matched(false, "input"), []);
    }
}
