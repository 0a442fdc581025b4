//! Reads the output of `iptables --list-rules`. A rule is its text from the name of its chain on.

/// All rules of a listing.
pub(super) fn rules(listing: &str) -> Vec<&str> {
    listing.lines().filter_map(|line| line.strip_prefix("-A ")).collect()
}

/// The rules that may match a packet in the chain `first`, and in the chains that those lead to.
pub(super) fn reachable<'r>(
    rules: &[&'r str],
    first: &'r str,
    may_match: impl Fn(&str) -> bool,
) -> Vec<&'r str> {
    let (mut chains, mut found, mut next) = (vec![first], Vec::new(), 0);
    while let Some(chain) = chains.get(next).copied() {
        for rule in rules.iter().copied().filter(|rule| chain_of(rule) == chain && may_match(rule)) {
            chains.extend(target(rule).filter(|target| !chains.contains(target)));
            found.push(rule);
        }
        next += 1;
    }
    found
}

pub(super) fn chain_of(rule: &str) -> &str {
    rule.split(' ').next().unwrap_or_default()
}

pub(super) fn target(rule: &str) -> Option<&str> {
    rule.rsplit_once(" -j ").or_else(|| rule.rsplit_once(" -g "))?.1.split(' ').next()
}

/// The value of an option that is not negated.
pub(super) fn value<'r>(rule: &'r str, option: &str) -> Option<&'r str> {
    condition(rule, option).filter(|(_, is_negated)| !is_negated).map(|(value, _)| value)
}

/// Whether a rule lacks the option, or matches a packet for which `is_equal` compares its value.
pub(super) fn admits(rule: &str, option: &str, is_equal: impl Fn(&str) -> bool) -> bool {
    condition(rule, option).is_none_or(|(value, is_negated)| is_equal(value) != is_negated)
}

/// The value of an option, and whether it is negated.
fn condition<'r>(rule: &'r str, option: &str) -> Option<(&'r str, bool)> {
    let (before, rest) = rule.split_once(&format!(" {option} "))?;
    Some((rest.split(' ').next()?, before.ends_with(" !")))
}
