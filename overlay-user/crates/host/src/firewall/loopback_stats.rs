//! Counts the clients that try a published port at a loopback address, where it is not forwarded.

use std::collections::BTreeSet;

use super::{
    FirewallError, Rules,
    batch::{self, USERDATA},
    forward_stats::packets,
    none_if_missing,
    rule::Rule,
};

const COMMENT: &str = "not published at loopback";

/// The rules for the `postrouting` hook. They miss the connections that kube-proxy or `portmap` has translated.
pub(super) fn count(rules: &Rules) -> impl Iterator<Item = Rule> {
    let ports = || rules.translations.iter().filter(|port| port.to.is_ipv4());
    let open: BTreeSet<_> =
        ports().filter(|port| port.is_loopback()).map(|port| (port.protocol, port.port)).collect();
    let closed =
        ports().filter(move |port| port.address.is_none() && !open.contains(&(port.protocol, port.port)));
    closed.map(|port| {
        Rule::new(COMMENT).daddr([127, 0, 0, 1].into()).port(port.protocol, port.port).counted().accept()
    })
}

/// Their connections since these rules were installed.
pub fn loopback_attempts(rules: &Rules) -> Result<u64, FirewallError> {
    if count(rules).next().is_none() {
        return Ok(0);
    }
    let installed = none_if_missing(batch::rules(batch::TABLE))?.unwrap_or_default();
    Ok(installed
        .iter()
        .filter(|rule| rule.get(USERDATA).and_then(batch::text) == Some(COMMENT))
        .filter_map(packets)
        .sum())
}
