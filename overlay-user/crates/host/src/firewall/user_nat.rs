//! Finds the administrator's rules in iptables' table `nat` that precede Docker's rules, and have no effect on ours.

use std::net::UdpSocket;

use ipnet::IpNet;
use netlink_packet_netfilter::NetfilterProtoFamily;
use overlay_model::{
    cluster::NodePort,
    problem::{Problem, ProblemCode},
};

use super::{
    OWN_DEVICES, Rules,
    batch::{ChainId, EXPRESSIONS},
    listing::{self, admits, chain_of, reachable, target, value},
};

/// The chain of Docker's routing mesh.
const INGRESS: &str = "DOCKER-INGRESS";

/// The most serious such rule in a listing.
pub(super) fn find(program: &str, nat: &str, ours: &[IpNet], mesh_ports: &[NodePort]) -> Option<Problem> {
    let rules = listing::rules(nat);
    let inbound = if mesh_ports.is_empty() { Vec::new() } else { before_mesh(&rules) };
    let bypassed = mesh_ports.iter().flat_map(|at| {
        let matching = reachable(&inbound, "PREROUTING", |rule| may_match_port(rule, *at));
        matching.into_iter().filter_map(|rule| bypassed(rule, *at))
    });
    let exemptions = ours.iter().filter_map(|subnet| exemption(program, &rules, *subnet));
    bypassed.chain(exemptions).max_by_key(|problem| problem.code.severity())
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
    matches!(
        (chain_of(rule), target(rule)),
        (_, Some("ACCEPT")) | ("PREROUTING" | "POSTROUTING" | INGRESS, Some("RETURN"))
    )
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

/// Only a rule that translates a connection hides it from our masquerading.
fn exemption(program: &str, rules: &[&str], ours: IpNet) -> Option<Problem> {
    let overlaps =
        |prefix: &str| prefix.parse().is_ok_and(|it: IpNet| it.contains(&ours) || ours.contains(&it));
    let is_egress = |rule: &str| {
        admits(rule, "-s", overlaps)
            && value(rule, "-o").is_none_or(|device| device != "lo" && !device.starts_with(OWN_DEVICES))
    };
    let matching = reachable(rules, "POSTROUTING", is_egress);
    let is_replaced = |rule: &str| {
        let mut replacements = matching.iter().filter(|other| target(other) == Some("NETMAP"));
        replacements.any(|other| value(other, "-d").is_none_or(|to| Some(to) == value(rule, "-d")))
    };
    let rule = matching.iter().find(|rule| skips_docker(rule) && !is_replaced(rule))?;
    let message = format!("the rule `-A {rule}` does not exempt overlay's networks from masquerading");
    let fix = format!(
        "insert a copy with `-s {ours} -j NETMAP --to {ours}` before it in `{program} -t nat`, which keeps the source address"
    );
    Some(Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix))
}

/// A chain of iptables-nft in the table `nat`.
pub(super) const fn nft_chain(is_v4: bool, name: &str) -> ChainId<'_> {
    let family = if is_v4 { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 };
    ChainId { family, table: "nat", name }
}

/// Notes the exemptions of ip-masq-agent, until a rule replaces them. Its chain is found without `iptables`, which the DaemonSet lacks.
pub fn masquerade_agent(rules: &Rules) -> Option<Problem> {
    rules.interfaces.iter().find(|iface| iface.pods && iface.egress)?;
    let nat = |name| nft_chain(true, name);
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
            ("PREROUTING -i eth1 -j RETURN", Some(RestrictionIgnored)),
            ("PREROUTING -i eth1 -p tcp -m tcp ! --dport 80 -j RETURN", None),
            ("PREROUTING -j DOCKER-INGRESS; PREROUTING -i eth1 -j RETURN", None),
            ("PREROUTING -j DOCKER; DOCKER -p tcp -m tcp --dport 80 -j DNAT; DOCKER-INGRESS -j RETURN", None),
            ("PREROUTING -j OWN; OWN -p tcp -m tcp --dport 80 -j ACCEPT", Some(RestrictionIgnored)),
            ("PREROUTING -j OWN; OWN -p tcp -m tcp --dport 80 -j RETURN", None),
            ("PREROUTING -p tcp -m tcp --dport 22 -j OWN; OWN -j ACCEPT", None),
            ("POSTROUTING -s 10.0.0.0/8 -d 192.0.2.0/24 -j ACCEPT", Some(OptionIgnored)),
            ("POSTROUTING -j OWN; OWN -m policy --dir out --pol ipsec -j ACCEPT", Some(OptionIgnored)),
            ("POSTROUTING -s 10.88.0.2/32 -j CNI; CNI -d 10.88.0.0/16 -j ACCEPT", None),
            ("POSTROUTING -o lo -j ACCEPT", None),
            ("POSTROUTING -s 10.60.0.0/24 -j NETMAP --to 10.60.0.0/24; POSTROUTING -j ACCEPT", None),
            ("POSTROUTING -s 10.61.0.0/24 -j ACCEPT", None),
            ("POSTROUTING -s 10.60.0.0/24 -j SNAT --to-source 192.0.2.1", None),
        ] {
            let nat = format!("-A {}\n-A PREROUTING -j {INGRESS}", rule.replace("; ", "\n-A "));
            let found = find("iptables", &nat, &ours, &ports);
            assert_eq!(found.map(|problem| problem.code), expected, "{rule}");
        }
    }
}
