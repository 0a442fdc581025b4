//! What the table says, chain by chain.
//!
//! Most packets of a host are of a known connection, or by none of our devices: for them the chains are short.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};
use netlink_packet_netfilter::nftables::InetHookNumber;
use overlay_common::mark;

use super::{
    Rules, Translation, Way, outcome,
    rule::{End, Rule, State},
};
use crate::cluster::Protocol;

/// The chain that decides of what goes to a container.
const INWARD: &str = "inward";
/// The chains that see what containers send out, as it comes and as it leaves.
pub(super) const FORWARD: &str = "forward";
pub(super) const POSTROUTING: &str = "postrouting";
/// The chain that leads ports of the host to containers.
pub(super) const PUBLISHED: &str = "published";
/// The comment of the rules for services whose tasks are no pods.
const TASK_OUTSIDE: &str = "a task outside";
/// What a host calls itself.
const LOOPBACK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8);

/// Where netfilter calls a chain.
#[derive(Clone, Copy, Debug)]
pub(super) struct Base {
    pub(super) kind: &'static str,
    pub(super) hook: InetHookNumber,
    pub(super) priority: i32,
}

/// Rules in their order. What none of them decides goes on.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    pub(super) name: &'static str,
    /// None for one that only rules lead to.
    pub(super) base: Option<Base>,
    pub(super) rules: Vec<Rule>,
}

/// The chains that are needed. Without a chain for addresses, netfilter translates none.
pub(super) fn chains(Rules { ways, translations }: &Rules) -> Vec<Chain> {
    // The priorities are those that `nft` calls dstnat, filter and srcnat. What is passed on meets ours before all others of
    // the same, so that what those drop is seen (`outcome`).
    let base = |kind, hook, priority| Some(Base { kind, hook, priority });
    let chain = |name, base, rules| Chain { name, base, rules };
    let (ports, devices) = (!translations.is_empty(), !ways.is_empty());
    let (out, marks) = (postrouting(ways, ports), marks(ways));
    let arriving = arriving(ways, translations);
    let chains = [
        (ports, chain("prerouting", base("nat", InetHookNumber::PreRouting, -100), arriving.clone())),
        (ports, chain("output", base("nat", InetHookNumber::LocalOut, -100), output(arriving))),
        (devices, chain("input", base("filter", InetHookNumber::LocalIn, 0), input(ways))),
        (devices, chain(FORWARD, base("filter", InetHookNumber::Forward, -1), forward(ways))),
        (!marks.is_empty(), chain("marks", base("filter", InetHookNumber::PostRouting, 0), marks)),
        (!out.is_empty(), chain(POSTROUTING, base("nat", InetHookNumber::PostRouting, 100), out)),
        (devices, chain(INWARD, None, inward(ways))),
        (ports, chain(PUBLISHED, None, translations.iter().map(lead).collect())),
    ];
    chains.into_iter().filter_map(|(is_needed, chain)| is_needed.then_some(chain)).collect()
}

/// Translates packets to the host's published ports.
fn arriving(ways: &[Way], translations: &[Translation]) -> Vec<Rule> {
    // A load balancer sends to a service's external address, which no host has.
    let has_pods = ways.iter().any(|way| way.pods);
    let external = translations.iter().filter(|port| has_pods && port.address.is_some()).map(lead);
    external.chain([Rule::new("to this host").destined_for_host().go_to(PUBLISHED)]).collect()
}

/// What the host sends to itself. From its loopback addresses nothing gets to a container (`__mkroute_output`), so what
/// listens there stays reachable.
fn output(arriving: Vec<Rule>) -> Vec<Rule> {
    let loopback = Rule::new("loopback");
    let own = [
        loopback.clone().within(End::Destination, IpNet::V4(LOOPBACK)).pass(),
        loopback.destined_for(IpAddr::V6(Ipv6Addr::LOCALHOST)).pass(),
    ];
    own.into_iter().chain(arriving).collect()
}

/// Leads a port to its container.
pub(super) fn lead(port: &Translation) -> Rule {
    let rule = Rule::new("published").port(port.protocol, port.port);
    // `nat` itself leaves packets of the other family alone (`nft_nat_inet_eval`).
    let rule = if let Some(address) = port.address { rule.destined_for(address) } else { rule };
    let rule = if let Some(clients) = port.from { rule.within(End::Source, clients) } else { rule };
    rule.translate_to(port.to)
}

/// Guards the host itself.
fn input(ways: &[Way]) -> Vec<Rule> {
    let hosts = ways.iter().flat_map(|way| {
        let addresses = way.host.iter().flatten();
        addresses
            .map(|ip| Rule::new("the host in the network").comes_by(&way.device).destined_for(*ip).pass())
    });
    let allowed = ways.iter().filter(|way| way.egress).flat_map(|way| {
        way.allowed
            .iter()
            .map(|at| Rule::new("allowed").comes_by(&way.device).port(at.protocol, at.port).pass())
    });
    let first = [known(), Rule::new("neighbours").discovers_neighbours().pass()];
    let others = ways.iter().map(|way| {
        let rule = Rule::new("the host elsewhere").comes_by(&way.device);
        if way.pods { rule.pass() } else { rule.drop_counted() }
    });
    first.into_iter().chain(hosts).chain(allowed).chain(others).collect()
}

/// What the host passes on.
fn forward(ways: &[Way]) -> Vec<Rule> {
    let inward = ways.iter().map(|way| Rule::new("inward").leaves_by(&way.device).go_to(INWARD));
    // `to_underlay` stops only our own VNIs. Other overlays share the port, Docker's ingress network for one.
    let closed = ways.iter().filter(|way| way.egress).filter_map(|way| {
        Some(Rule::new("VXLAN").comes_by(&way.device).port(Protocol::Udp, way.closed_port?).drop_counted())
    });
    // What connection tracking does not follow would leave with the container's own address.
    let out = ways.iter().filter(|way| way.egress).flat_map(|way| {
        let rule = Rule::new("out").comes_by(&way.device).state(State::New);
        let pass = move |subnet: &IpNet| rule.clone().within(End::Source, *subnet).pass();
        way.subnets.iter().flat_map(move |subnet| [outcome::begins(way, subnet), pass(subnet)])
    });
    let returned =
        of_pods(ways).map(|way| Rule::new(TASK_OUTSIDE).comes_by(&way.device).state(State::New).pass());
    let others = ways.iter().map(|way| Rule::new("no way out").comes_by(&way.device).drop_counted());
    [known()].into_iter().chain(inward).chain(closed).chain(out).chain(returned).chain(others).collect()
}

/// What begins a connection to a container.
fn inward(ways: &[Way]) -> Vec<Rule> {
    let same = ways.iter().map(|way| {
        Rule::new("published in its own network")
            .comes_by(&way.device)
            .leaves_by(&way.device)
            .was_translated()
            .pass()
    });
    let others =
        ways.iter().map(|way| Rule::new("from another network").comes_by(&way.device).drop_counted());
    let last = [Rule::new("published").was_translated().pass(), Rule::new("not published").drop_counted()];
    same.chain(others).chain(last).collect()
}

/// Who sends under an address that answers would not come back to gets one of the host's.
fn postrouting(ways: &[Way], are_published: bool) -> Vec<Rule> {
    let out = ways.iter().filter(|way| way.egress).flat_map(|way| {
        let rule = Rule::new(outcome::LEFT).comes_by(&way.device).leaves_not_by(&way.device);
        way.subnets.iter().map(move |subnet| rule.clone().within(End::Source, *subnet).counted().masquerade())
    });
    let out = out.chain(of_pods(ways).flat_map(to_tasks_outside));
    // Other tables lead ports to pods, too: those of kube-proxy and portmap.
    out.chain(ways.iter().filter(|way| are_published || way.pods).map(back)).collect()
}

/// Masquerades the flows of the host and its guests to tasks that are no pods. The programs return those to the host from
/// the virtual address. Where kube-proxy translates them first, they are from the host's address among the pods.
fn to_tasks_outside(way: &Way) -> impl Iterator<Item = Rule> {
    let rule = Rule::new(TASK_OUTSIDE).leaves_not_by(&way.device);
    let returned = rule.clone().comes_by(&way.device);
    let proxied = move |ip: &IpAddr| rule.clone().within(End::Source, (*ip).into()).was_translated();
    [returned].into_iter().chain(way.host.iter().flatten().map(proxied)).map(Rule::masquerade)
}

fn of_pods(ways: &[Way]) -> impl Iterator<Item = &Way> {
    ways.iter().filter(|way| way.pods)
}

/// Marks what leaves for containers from outside. The kernel programs let nothing else from there into a network: so nobody
/// gets in while this table is gone, nor does an answer of the host's to who then reaches it.
fn marks(ways: &[Way]) -> Vec<Rule> {
    let answers = ways.iter().filter(|way| way.egress).flat_map(|way| {
        // What the host says in its own name needs no leave, and goes the straight way.
        let own = way.host.iter().flatten().map(|ip| {
            Rule::new("the host itself").leaves_by(&way.device).within(End::Source, (*ip).into()).pass()
        });
        own.chain([Rule::new("let in").leaves_by(&way.device).mark(mark::LET_IN)])
    });
    let published = ways
        .iter()
        .filter(|way| way.published)
        .map(|way| Rule::new("published").leaves_by(&way.device).was_translated().mark(mark::PUBLISHED));
    answers.chain(published).collect()
}

/// Has the answers of published ports come back by this host.
fn back(way: &Way) -> Rule {
    let rule = Rule::new("back by this host").leaves_by(&way.device).was_translated();
    // Where containers answer others by this host anyway, they see who asks; only one of their own network they would answer
    // without it. Else they have a route to nobody else.
    if way.egress || way.published { rule.comes_by(&way.device).masquerade() } else { rule.masquerade() }
}

fn known() -> Rule {
    Rule::new("known connections").state(State::Known).pass()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn way(egress: bool) -> Way {
        Way {
            device: "ov-blue".into(),
            subnets: vec!["10.1.0.0/24".parse().expect("a subnet")],
            egress,
            ..Way::default()
        }
    }

    fn names(ways: Vec<Way>, translations: Vec<Translation>) -> Vec<&'static str> {
        chains(&Rules { ways, translations }).iter().map(|chain| chain.name).collect()
    }

    #[test]
    fn only_what_is_asked_for_has_a_chain() {
        let to = "10.1.0.2:80".parse().expect("a socket address");
        let port = Translation { protocol: Protocol::Tcp, address: None, port: 8080, to, from: None };
        assert_eq!(names(vec![], vec![]), [""; 0]);
        assert_eq!(names(vec![way(false)], vec![]), ["input", "forward", "inward"]);
        assert_eq!(names(vec![way(true)], vec![]), ["input", "forward", "marks", "postrouting", "inward"]);
        let published = Way { published: true, ..way(false) };
        assert_eq!(names(vec![published], vec![]), ["input", "forward", "marks", "inward"]);
        let all = ["prerouting", "output", "input", "forward", "marks", "postrouting", "inward", "published"];
        assert_eq!(names(vec![way(true)], vec![port]), all);
    }

    #[test]
    fn whatever_comes_by_a_way_and_is_not_let_through_is_dropped() {
        for chain in chains(&Rules { ways: vec![way(true)], translations: vec![] }) {
            let last = chain.rules.last().map(|rule| rule.comment);
            let expected = match chain.name {
                "input" => "the host elsewhere",
                "forward" => "no way out",
                "inward" => "not published",
                _ => continue,
            };
            assert_eq!(last, Some(expected), "{}", chain.name);
        }
    }
}
