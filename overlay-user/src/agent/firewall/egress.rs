//! Detects another firewall that drops egress traffic, by comparing the number of new connections with the number that
//! leave the host.

use std::{collections::BTreeSet, fs};

use ipnet::IpNet;

use crate::{
    kernel::firewall::EgressStats,
    problem::{Problem, ProblemCode},
    util::words::list,
};

/// Tracks the egress counters of each subnet between audits.
#[derive(Default)]
pub(super) struct EgressMonitor {
    counters: Vec<EgressStats>,
    /// The subnets whose latest connections did not leave this host.
    blocked: BTreeSet<IpNet>,
}

impl EgressMonitor {
    /// Takes the current counters. Returns the problem, if any subnet is blocked. `forward_rules` is the setting.
    pub(super) fn update(&mut self, counters: Vec<EgressStats>, forward_rules: bool) -> Option<Problem> {
        for now in &counters {
            let before = self.counters.iter().find(|before| before.subnet == now.subnet);
            // A reinstalled table counts from zero.
            let before = before
                .filter(|before| before.attempted <= now.attempted && before.forwarded <= now.forwarded);
            let (started, left) = before.map_or((0, 0), |before| (before.attempted, before.forwarded));
            if now.forwarded > left {
                self.blocked.remove(&now.subnet);
            } else if now.attempted > started {
                self.blocked.insert(now.subnet);
            }
        }
        self.blocked.retain(|subnet| counters.iter().any(|now| now.subnet == *subnet));
        self.counters = counters;
        let command = if matches!(self.blocked.first()?, IpNet::V4(_)) { "iptables" } else { "ip6tables" };
        let message = format!(
            "egress traffic from {} does not leave this host: its firewall drops it",
            list(&self.blocked)
        );
        Some(Problem::new(ProblemCode::EgressBlocked, message).with_fix(remedy(command, forward_rules)))
    }
}

fn remedy(command: &str, forward_rules: bool) -> String {
    if !forward_rules {
        return format!(
            "if the firewall is Docker's, allow the traffic: {command} -I DOCKER-USER -i ov-+ -j ACCEPT; \
             {command} -I DOCKER-USER -o ov-+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT"
        );
    }
    let legacy_tables = format!("/proc/net/{}_names", command.replace("tables", "_tables"));
    if fs::read_to_string(legacy_tables).is_ok_and(|names| names.lines().any(|name| name == "filter")) {
        return format!(
            "firewall.forward_rules does not cover {command}-legacy, which this host uses; if its FORWARD policy \
             is DROP, run: {command}-legacy -A FORWARD -i ov-+ -j ACCEPT; {command}-legacy -A FORWARD -o ov-+ -j ACCEPT"
        );
    }
    "accept forwarded traffic of the `ov-*` interfaces in the chain that drops it; see `nft list ruleset`"
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subnet_counts_as_blocked_until_a_connection_leaves_the_host() {
        let subnet = "10.1.0.0/24".parse().expect("a subnet");
        let mut monitor = EgressMonitor::default();
        let mut is_blocked = |started, left| {
            monitor.update(vec![EgressStats { subnet, attempted: started, forwarded: left }], false).is_some()
        };
        assert!(!is_blocked(2, 2));
        assert!(is_blocked(3, 2));
        assert!(is_blocked(3, 2), "no traffic is no recovery");
        assert!(!is_blocked(4, 3));
        assert!(!is_blocked(1, 1), "the table was reinstalled");
    }
}
