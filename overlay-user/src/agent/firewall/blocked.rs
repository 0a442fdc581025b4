//! Detects another firewall that drops egress traffic or connections to published ports, by comparing the number of new
//! connections with the number that pass the host.

use std::collections::BTreeSet;

use super::forwarding::uplink;
use crate::agent::edge::Netfilter;
use overlay_host::firewall::{
    ForwardRules, ForwardStats, OtherFirewall, Rules, Traffic, filters_selectively, other_firewalls,
};
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::list;

/// Tracks the counters of forwarded connections between audits.
#[derive(Default)]
pub(super) struct ForwardMonitor {
    counters: Vec<ForwardStats>,
    /// The traffic whose latest connections did not pass this host.
    blocked: BTreeSet<Traffic>,
}

impl ForwardMonitor {
    /// Takes the current counters. If the host's rules `have_changed`, earlier drops say nothing about them.
    pub(super) fn update(&mut self, mut counters: Vec<ForwardStats>, have_changed: bool) {
        for now in &mut counters {
            let before = self.counters.iter().find(|before| before.traffic == now.traffic);
            // A reinstalled table counts from zero.
            let before = before
                .filter(|before| before.attempted <= now.attempted && before.forwarded <= now.forwarded);
            let (attempted, forwarded) = before.map_or((0, 0), |before| (before.attempted, before.forwarded));
            if now.forwarded == forwarded && now.attempted > attempted {
                self.blocked.insert(now.traffic);
            } else if now.forwarded > forwarded || have_changed {
                self.blocked.remove(&now.traffic);
            }
            // A connection can pass between the reads of the two counters. Its attempt must not count as a drop next time.
            now.attempted = now.attempted.max(attempted + (now.forwarded - forwarded));
        }
        self.blocked.retain(|traffic| counters.iter().any(|now| now.traffic == *traffic));
        self.counters = counters;
    }

    /// Forgets the drops that are intended.
    pub(super) fn excuse(&mut self, is_intended: impl Fn(Traffic) -> bool) {
        self.blocked.retain(|traffic| !is_intended(*traffic));
    }

    /// The problem, if any traffic is blocked. `firewalls` identifies the firewalls for IPv4, or else for IPv6.
    pub(super) fn problem(&self, firewalls: impl FnOnce(bool) -> BTreeSet<OtherFirewall>) -> Option<Problem> {
        let (Traffic::Egress(first) | Traffic::Published(first)) = self.blocked.first()?;
        let describe = |traffic: &Traffic| match traffic {
            Traffic::Egress(subnet) => format!("egress traffic from {subnet}"),
            Traffic::Published(subnet) => format!("connections to ports published from {subnet}"),
        };
        let message = format!("this host's firewall drops {}", list(self.blocked.iter().map(describe)));
        let is_v4 = first.addr().is_ipv4();
        let commands: Vec<_> = firewalls(is_v4).iter().map(|firewall| remedy(firewall, is_v4)).collect();
        let problem = Problem::new(ProblemCode::EgressBlocked, message);
        if commands.is_empty() {
            return Some(
                problem.with_fix("accept forwarded traffic of the `ov-*` interfaces where it is dropped"),
            );
        }
        Some(problem.with_fix(format!("unless that is intended, run: {}", commands.join("; "))))
    }
}

/// Whether the administrator's rules drop only some of this traffic, or drop it although all firewalls have our accept rules.
pub(super) fn is_intended(traffic: Traffic, rules: &Rules, kernel: &dyn Netfilter) -> bool {
    let (Traffic::Egress(subnet) | Traffic::Published(subnet)) = traffic;
    let Some(iface) = rules.interfaces.iter().find(|iface| iface.subnets.contains(&subnet)) else {
        return false;
    };
    let is_opened = iface.forward_rules == ForwardRules::LikeDocker
        && other_firewalls(subnet.addr().is_ipv4()).iter().all(|firewall| kernel.has_opened(firewall));
    is_opened
        || matches!(traffic, Traffic::Egress(_))
            && filters_selectively(subnet, &iface.device, uplink().as_deref()).unwrap_or(false)
}

/// The commands that make a firewall forward our traffic. Our own table still admits only published ports.
fn remedy(firewall: &OtherFirewall, is_v4: bool) -> String {
    let iptables = if is_v4 { "iptables" } else { "ip6tables" };
    let accept = |command: &str| {
        format!(
            "{command} -i ov-+ -j ACCEPT; {command} -o ov-+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT"
        )
    };
    match firewall {
        OtherFirewall::Ufw => "ufw route allow in on ov-+; ufw route allow out on ov-+".to_owned(),
        // firewalld accepts translated connections by itself.
        OtherFirewall::Firewalld => {
            "firewall-cmd --permanent --zone=trusted --add-interface='ov-+'; firewall-cmd --reload".to_owned()
        }
        OtherFirewall::Docker => accept(&format!("{iptables} -I DOCKER-USER")),
        OtherFirewall::Iptables => accept(&format!("{iptables} -I FORWARD")),
        OtherFirewall::IptablesLegacy => accept(&format!("{iptables}-legacy -I FORWARD")),
        OtherFirewall::Nftables(chain) => ["iifname", "oifname"]
            .map(|device| format!("nft 'insert rule {chain} {device} \"ov-*\" accept'"))
            .join("; "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_counts_as_blocked_until_a_connection_passes_or_the_rules_change() {
        let traffic = Traffic::Egress("10.1.0.0/24".parse().expect("a subnet"));
        let mut monitor = ForwardMonitor::default();
        let mut is_blocked = |attempted, forwarded, have_changed| {
            monitor.update(vec![ForwardStats { traffic, attempted, forwarded }], have_changed);
            monitor.problem(|_| [OtherFirewall::Ufw].into()).is_some()
        };
        assert!(!is_blocked(2, 2, false));
        assert!(is_blocked(3, 2, false));
        assert!(is_blocked(3, 2, false), "no traffic is no recovery");
        assert!(!is_blocked(4, 3, false));
        assert!(!is_blocked(1, 1, false), "the table was reinstalled");
        assert!(is_blocked(2, 1, true));
        assert!(!is_blocked(2, 1, true));
        assert!(!is_blocked(2, 2, false), "a connection has passed between the two reads");
        assert!(!is_blocked(3, 2, false), "its attempt");
        assert!(is_blocked(4, 2, false));
    }
}
