//! Deletes UDP conntrack entries. Every packet refreshes its entry, so a client that keeps sending would never reach a
//! newly published port or a port's new container.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
};

use netlink_sys::protocols::NETLINK_NETFILTER;
use overlay_common::header::protocol;
use overlay_model::cluster::{Protocol, Translation};

use super::Entry;
use crate::netlink::generic;

/// The destination of a UDP flow.
#[derive(Clone, Copy, Debug)]
struct Flow {
    /// Where the client sends to.
    original: SocketAddr,
    /// Where its packets go after DNAT.
    translated: SocketAddr,
}

/// A DNAT rule that was added or removed.
#[derive(Clone, Copy, Debug)]
pub enum RuleChange {
    /// The flows that no rule has translated are stale.
    Added(Translation),
    /// The flows that it has translated are stale.
    Removed(Translation),
}

/// Deletes the stale UDP entries, so that the next packet is translated afresh. `local` has the host's addresses.
pub fn flush_udp_conntrack(changes: &[RuleChange], local: &BTreeSet<IpAddr>) -> io::Result<()> {
    let mut by_port = BTreeMap::<u16, Vec<RuleChange>>::new();
    for change @ (RuleChange::Added(rule) | RuleChange::Removed(rule)) in changes {
        if rule.protocol == Protocol::Udp {
            by_port.entry(rule.port).or_default().push(*change);
        }
    }
    if by_port.is_empty() {
        return Ok(());
    }
    let is_stale = |entry: &Entry| {
        let flow = Flow { original: entry.original.destination, translated: entry.reply.source };
        let mut changes = by_port.get(&flow.original.port()).into_iter().flatten();
        entry.original.protocol == protocol::UDP && changes.any(|change| flow.is_stale(change, local))
    };
    let socket = generic::connect(NETLINK_NETFILTER)?;
    Entry::list(&socket)?.filter(is_stale).try_for_each(|entry| entry.delete(&socket))
}

/// Deletes the UDP entries for a destination that are not translated to this address.
pub(in crate::firewall) fn flush_bypassing(destination: SocketAddr, to: SocketAddr) -> io::Result<()> {
    let bypasses = |entry: &Entry| {
        entry.original.protocol == protocol::UDP
            && entry.original.destination == destination
            && entry.reply.source != to
    };
    let socket = generic::connect(NETLINK_NETFILTER)?;
    Entry::list(&socket)?.filter(bypasses).try_for_each(|entry| entry.delete(&socket))
}

impl Flow {
    /// Whether a change of a rule for the flow's port makes it stale.
    fn is_stale(&self, change: &RuleChange, local: &BTreeSet<IpAddr>) -> bool {
        let ip = self.original.ip();
        match change {
            RuleChange::Added(rule) => {
                self.translated == self.original
                    && ip.is_ipv4() == rule.to.is_ipv4()
                    && rule.address.map_or(local.contains(&ip), |address| address == ip)
            }
            RuleChange::Removed(rule) => {
                // A backend on this host may listen at the rule's own address and port.
                let was_for_host = self.original != rule.to || local.contains(&ip);
                self.translated == rule.to && rule.address.map_or(was_for_host, |address| address == ip)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flows_that_a_change_misdirects_are_stale() {
        let at = |text: &str| text.parse::<SocketAddr>().expect("a socket address");
        let local = ["10.88.0.1:0", "[fd88::1]:0"].map(|text| at(text).ip()).into();
        let node_port = Translation {
            protocol: Protocol::Udp,
            address: None,
            port: 53,
            to: at("10.96.0.10:53"),
            from: None,
        };
        let external_ip = Translation { address: Some(at("192.0.2.1:0").ip()), ..node_port };
        let changes =
            [RuleChange::Added(node_port), RuleChange::Added(external_ip), RuleChange::Removed(node_port)];
        for (original, translated, expected) in [
            ("10.88.0.1:53", "10.88.0.1:53", [true, false, false]),
            ("10.88.0.1:53", "10.96.0.10:53", [false, false, true]),
            ("10.88.0.1:53", "10.244.0.7:53", [false; 3]),
            ("10.88.0.9:53", "10.96.0.10:53", [false, false, true]),
            ("192.0.2.1:53", "192.0.2.1:53", [false, true, false]),
            ("198.51.100.1:53", "198.51.100.1:53", [false; 3]),
            ("10.96.0.10:53", "10.96.0.10:53", [false; 3]),
            ("[fd88::1]:53", "[fd88::1]:53", [false; 3]),
        ] {
            let flow = Flow { original: at(original), translated: at(translated) };
            assert_eq!(
                changes.map(|change| flow.is_stale(&change, &local)),
                expected,
                "{original} to {translated}"
            );
        }
    }

    #[test]
    fn a_flow_to_a_removed_backend_at_the_frontend_is_stale() {
        let to = "10.88.0.1:53".parse::<SocketAddr>().expect("a socket address");
        let flow = Flow { original: to, translated: to };
        for (address, expected) in [(None, true), (Some(to.ip()), true), (Some([192, 0, 2, 1].into()), false)]
        {
            let rule = Translation { protocol: Protocol::Udp, address, port: 53, to, from: None };
            assert_eq!(flow.is_stale(&RuleChange::Removed(rule), &[to.ip()].into()), expected, "{address:?}");
        }
    }
}
