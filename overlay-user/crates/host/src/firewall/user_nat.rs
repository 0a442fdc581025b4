//! Finds the administrator's rules in iptables' table `nat` that precede Docker's rules, and have no effect on ours.

use std::net::UdpSocket;

use ipnet::IpNet;
use netlink_packet_netfilter::NetfilterProtoFamily;
use overlay_model::{
    cluster::NodePort,
    problem::{Problem, ProblemCode},
};

use super::{
    Rules,
    batch::{ChainId, EXPRESSIONS},
    docker_user::{target, value},
};

/// The most serious such rule in a listing.
pub(super) fn find(program: &str, nat: &str, ours: &[IpNet], mesh_ports: &[NodePort]) -> Option<Problem> {
    let found = nat
        .lines()
        .filter_map(|rule| before_mesh(rule, mesh_ports).or_else(|| exemption(program, rule, nat, ours)));
    found.max_by_key(|problem| problem.code.severity())
}

/// Our chain translates the ports of the routing mesh before the whole table.
fn before_mesh(rule: &str, mesh_ports: &[NodePort]) -> Option<Problem> {
    let is_own = match (value(rule, "-A")?, target(rule)?) {
        ("PREROUTING", target) => !["LOG", "NFLOG"].contains(&target),
        ("DOCKER-INGRESS", target) => target != "DNAT",
        _ => false,
    };
    let listed =
        value(rule, "--dport").or_else(|| value(rule, "--dports")).filter(|_| is_own && is_for_host(rule))?;
    let ranges = listed.split(',').filter_map(|range| {
        let (first, last) = range.split_once(':').unwrap_or((range, range));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    });
    let is_listed = |at: &&NodePort| {
        value(rule, "-p") == Some(&at.protocol.to_string())
            && ranges.clone().any(|range| range.contains(&at.port))
    };
    let at = mesh_ports.iter().find(is_listed)?;
    let is_restriction = matches!(target(rule)?, "ACCEPT" | "RETURN") || rule.contains(" ! -s ");
    let code = if is_restriction { ProblemCode::RestrictionIgnored } else { ProblemCode::OptionIgnored };
    let message = format!("the rule `{rule}` in the table nat does not see the published port {at}");
    Some(
        Problem::new(code, message)
            .with_fix("restrict the port in DOCKER-USER instead, and delete that rule"),
    )
}

/// Whether a rule may be meant for this host's own addresses. Only those can be bound.
fn is_for_host(rule: &str) -> bool {
    let is_own = |prefix: &str| prefix.parse().is_ok_and(|to: IpNet| UdpSocket::bind((to.addr(), 0)).is_ok());
    !rule.contains(" ! --dst-type LOCAL") && !rule.contains(" ! -d ") && value(rule, "-d").is_none_or(is_own)
}

/// Only a rule that translates a connection hides it from our masquerading.
fn exemption(program: &str, rule: &str, nat: &str, ours: &[IpNet]) -> Option<Problem> {
    let source: IpNet = rule.strip_prefix("-A POSTROUTING -s ")?.split(' ').next()?.parse().ok()?;
    ours.iter()
        .find(|subnet| subnet.contains(&source) && matches!(target(rule), Some("ACCEPT" | "RETURN")))?;
    let fix = format!(
        "replace its target with `-j NETMAP --to {source}` in `{program} -t nat`, which keeps the source address"
    );
    let message = format!("the rule `{rule}` does not exempt overlay's networks from masquerading");
    (!nat.contains(&format!("NETMAP --to {source}")))
        .then(|| Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix))
}

/// Notes the exemptions of ip-masq-agent, until a rule replaces them. Its chain is found without `iptables`, which the DaemonSet lacks.
pub fn masquerade_agent(rules: &Rules) -> Option<Problem> {
    rules.interfaces.iter().find(|iface| iface.pods && iface.egress)?;
    let nat = |name| ChainId { family: NetfilterProtoFamily::IPv4, table: "nat", name };
    let chain = ["IP-MASQ-AGENT", "IP-MASQ"].into_iter().find(|name| nat(name).get().is_ok())?;
    if nat("POSTROUTING").rules().ok()?.iter().any(|rule| rule.contains(EXPRESSIONS, b"NETMAP")) {
        return None;
    }
    let message =
        format!("the chain {chain} of ip-masq-agent exempts no destination from overlay's masquerading");
    let fix = "to keep the pods' addresses, add `iptables -t nat -I POSTROUTING -s PODS -d DESTINATION -j NETMAP --to PODS`";
    Some(Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix))
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::Protocol;

    use super::*;

    #[test]
    fn only_rules_for_our_ports_and_subnets_are_reported() {
        use ProblemCode::{OptionIgnored, RestrictionIgnored};

        let (ours, ports) =
            (["10.60.0.0/24".parse().expect("a subnet")], [NodePort { port: 80, protocol: Protocol::Tcp }]);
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
            ("POSTROUTING -s 10.60.0.0/24 -d 192.0.2.0/24 -j RETURN", Some(OptionIgnored)),
            ("POSTROUTING -s 10.61.0.0/24 -j ACCEPT", None),
            ("POSTROUTING -s 10.60.0.0/24 -j SNAT --to-source 192.0.2.1", None),
        ] {
            let found = find("iptables", &format!("-A {rule}"), &ours, &ports);
            assert_eq!(found.map(|problem| problem.code), expected, "{rule}");
        }
    }
}
