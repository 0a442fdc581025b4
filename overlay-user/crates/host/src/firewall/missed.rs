//! Counts the connections that fail here, and would work with kube-proxy's or Docker's rules.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;

use super::{
    Interface, Rules, Translation,
    attributes::Attributes,
    batch::USERDATA,
    comment,
    forward_stats::packets,
    rule::{End, Rule, State},
};

/// The comments that identify the counting rules.
const AT_LOOPBACK: &str = "not published at loopback";
const AT_IPV6_LOOPBACK: &str = "not published at ::1";
const BEFORE_INPUT: &str = "to a backend on this host";
const AFTER_INPUT: &str = "to a backend on this host, accepted";
const FOREIGN_SOURCE: &str = "out, from another subnet";

/// Those connections since the table was installed.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct MissedConnections {
    /// They tried a published port at 127.0.0.1, where it is not forwarded.
    pub at_loopback: u64,
    /// They tried `::1` for a port that is forwarded at 127.0.0.1.
    pub at_ipv6_loopback: u64,
    /// The programs returned them to a backend on this host, and an `INPUT` chain dropped them. It sees the VIP as their source.
    pub to_host_backends: u64,
    /// A container sent them to external hosts with a source address outside its network, and our rules dropped them.
    pub with_foreign_source: u64,
}

/// The rules for the `postrouting` hook. They miss the connections that kube-proxy or `portmap` has translated.
pub(super) fn count_loopback(rules: &Rules) -> impl Iterator<Item = Rule> {
    let ports = || rules.translations.iter().filter(|port| port.to.is_ipv4());
    let open: BTreeSet<_> =
        ports().filter(|port| port.is_loopback()).map(|port| (port.protocol, port.port)).collect();
    let everywhere = ports().filter(|port| port.address.is_none());
    let (ipv4_only, closed): (Vec<_>, Vec<_>) =
        everywhere.partition(|port| open.contains(&(port.protocol, port.port)));
    let kinds = [
        (AT_LOOPBACK, Ipv4Addr::LOCALHOST.into(), closed),
        (AT_IPV6_LOOPBACK, Ipv6Addr::LOCALHOST.into(), ipv4_only),
    ];
    kinds.into_iter().flat_map(|(comment, ip, ports)| {
        ports.into_iter().map(move |port: &Translation| {
            Rule::new(comment).daddr(ip).port(port.protocol, port.port).counted().accept()
        })
    })
}

/// Counts those of the `balanced` connections that are not from these pods, and are for this host.
pub(super) fn count_before_input(balanced: Rule, pods: IpNet) -> Rule {
    Rule { comment: BEFORE_INPUT, ..balanced }.not_in_subnet(End::Source, pods).daddr_local().counted()
}

/// Counts them again, after the rules for all other traffic of the device.
pub(super) fn count_after_input(device: &str) -> Rule {
    Rule::new(AFTER_INPUT).iifname(device).counted()
}

/// Counts the new connections that remain after the rules that accept the egress of the interface's subnets.
pub(super) fn count_foreign_sources(iface: &Interface) -> Option<Rule> {
    let rule = || Rule::new(FOREIGN_SOURCE).iifname(&iface.device).state(State::New).counted();
    (iface.egress && !iface.pods).then(rule)
}

/// Finds the counters in a dump of our table.
pub(super) fn read(installed: &[Attributes]) -> MissedConnections {
    let sum = |comment| -> u64 {
        installed
            .iter()
            .filter(|rule| rule.get(USERDATA).and_then(comment::decode) == Some(comment))
            .filter_map(packets)
            .sum()
    };
    MissedConnections {
        at_loopback: sum(AT_LOOPBACK),
        at_ipv6_loopback: sum(AT_IPV6_LOOPBACK),
        to_host_backends: sum(BEFORE_INPUT).saturating_sub(sum(AFTER_INPUT)),
        with_foreign_source: sum(FOREIGN_SOURCE),
    }
}
