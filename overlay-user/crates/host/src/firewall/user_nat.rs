//! Finds the administrator's rules in iptables' table `nat` that precede Docker's routing mesh, and have no effect on our ports.

use std::net::UdpSocket;

use ipnet::IpNet;
use overlay_model::{
    cluster::NodePort,
    problem::{Problem, ProblemCode},
};

use super::listing::{self, admits, chain_of, reachable, target, value};

/// The chain of Docker's routing mesh.
const INGRESS: &str = "DOCKER-INGRESS";

/// The most serious such rule in a listing.
pub(super) fn find(nat: &str, mesh_ports: &[NodePort]) -> Option<Problem> {
    let rules = listing::rules(nat);
    let inbound = if mesh_ports.is_empty() { Vec::new() } else { before_mesh(&rules) };
    let bypassed = mesh_ports.iter().flat_map(|at| {
        let matching = reachable(&inbound, "PREROUTING", |rule| may_match_port(rule, *at));
        matching.into_iter().filter_map(|rule| bypassed(rule, *at))
    });
    bypassed.max_by_key(|problem| problem.code.severity())
}

/// The rules that may see a packet for this host before the routing mesh translates it.
fn before_mesh<'r>(rules: &[&'r str]) -> Vec<&'r str> {
    let jump = rules.iter().position(|rule| chain_of(rule) == "PREROUTING" && target(rule) == Some(INGRESS));
    let earlier = rules.iter().enumerate().filter(|(index, rule)| match chain_of(rule) {
        "PREROUTING" => jump.is_none_or(|jump| *index <= jump),
        INGRESS => target(rule) != Some("DNAT") && rule.strip_prefix(INGRESS) != Some(" -j RETURN"),
        chain => chain != "DOCKER",
    });
    reachable(&earlier.map(|(_, rule)| *rule).collect::<Vec<_>>(), "PREROUTING", is_for_host)
}

fn may_match_port(rule: &str, at: NodePort) -> bool {
    let is_listed = |list: &str| {
        list.split(',').any(|range| {
            let (first, last) = range.split_once(':').unwrap_or((range, range));
            matches!((first.parse::<u16>(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&at.port))
        })
    };
    admits(rule, "-p", |name| name == at.protocol.to_string())
        && ["--dport", "--dports"].iter().all(|option| admits(rule, option, is_listed))
}

/// Whether a rule keeps a packet from Docker's rules. In other chains, `RETURN` leads back to them.
fn skips_docker(rule: &str) -> bool {
    matches!((chain_of(rule), target(rule)), (_, Some("ACCEPT")) | ("PREROUTING" | INGRESS, Some("RETURN")))
}

/// Our chain translates the ports of the routing mesh before the whole table.
fn bypassed(rule: &str, at: NodePort) -> Option<Problem> {
    let translates = matches!(target(rule)?, "DNAT" | "REDIRECT" | "NETMAP");
    let code = if skips_docker(rule) || translates && rule.contains(" ! -s ") {
        ProblemCode::RestrictionIgnored
    } else {
        translates.then_some(ProblemCode::OptionIgnored)?
    };
    let message = format!("the rule `-A {rule}` in the table nat does not see the published port {at}");
    let fix = "restrict the port in DOCKER-USER instead, and exclude it from that rule";
    Some(Problem::new(code, message).with_fix(fix))
}

/// Whether a rule may be meant for this host's own addresses. Only those can be bound.
fn is_for_host(rule: &str) -> bool {
    let is_own = |prefix: &str| prefix.parse().is_ok_and(|to: IpNet| UdpSocket::bind((to.addr(), 0)).is_ok());
    !rule.contains(" ! --dst-type LOCAL") && !rule.contains(" ! -d ") && value(rule, "-d").is_none_or(is_own)
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::Protocol;

    use super::*;

    #[test]
    fn only_rules_for_our_ports_are_reported() {
        use ProblemCode::{OptionIgnored, RestrictionIgnored};

        let ports = [NodePort { port: 80, protocol: Protocol::Tcp }];
        for (rule, expected) in [
            ("PREROUTING ! -s 192.0.2.0/24 -p tcp -m tcp --dport 80 -j RETURN", Some(RestrictionIgnored)),
            (
                "DOCKER-INGRESS -i eth0 -p tcp -m multiport --dports 22,70:80 -j ACCEPT",
                Some(RestrictionIgnored),
            ),
            ("PREROUTING -p tcp -m tcp --dport 80 -j REDIRECT --to-ports 81", Some(OptionIgnored)),
            ("PREROUTING -p tcp -m tcp --dport 81:90 -j RETURN", None),
            ("PREROUTING -d 127.0.0.1/32 -p tcp -m tcp --dport 80 -j RETURN", Some(RestrictionIgnored)),
            ("PREROUTING -d 203.0.113.77/32 -p tcp -m tcp --dport 80 -j RETURN", None),
            ("PREROUTING -p tcp -m addrtype ! --dst-type LOCAL -m tcp --dport 80 -j REDIRECT", None),
            ("PREROUTING -p udp -m udp --dport 80 -j RETURN", None),
            ("DOCKER-INGRESS -p tcp -m tcp --dport 80 -j DNAT --to-destination 172.18.0.2:80", None),
            ("PREROUTING -i eth1 -j RETURN", Some(RestrictionIgnored)),
            ("PREROUTING -i eth1 -p tcp -m tcp ! --dport 80 -j RETURN", None),
            ("PREROUTING -j DOCKER-INGRESS; PREROUTING -i eth1 -j RETURN", None),
            ("PREROUTING -j DOCKER; DOCKER -p tcp -m tcp --dport 80 -j DNAT; DOCKER-INGRESS -j RETURN", None),
            ("PREROUTING -j OWN; OWN -p tcp -m tcp --dport 80 -j ACCEPT", Some(RestrictionIgnored)),
            ("PREROUTING -j OWN; OWN -p tcp -m tcp --dport 80 -j RETURN", None),
            ("PREROUTING -p tcp -m tcp --dport 22 -j OWN; OWN -j ACCEPT", None),
        ] {
            let nat = format!("-A {}\n-A PREROUTING -j {INGRESS}", rule.replace("; ", "\n-A "));
            let found = find(&nat, &ports);
            assert_eq!(found.map(|problem| problem.code), expected, "{rule}");
        }
    }
}
