//! The chains and rules of the table.
//!
//! Most of a host's packets belong to an established connection or use none of our devices. They match few rules.

use std::borrow::Cow;

use ipnet::IpNet;
use netlink_packet_netfilter::nftables::InetHookNumber;
use overlay_model::cluster::Protocol;

use super::{
    Interface, NoTransit, Rules, deny, drops, forward_stats,
    marks::marks,
    mesh, missed,
    nat::{self, LOOPBACK},
    rule::{End, Rule, State},
};

/// The chain that filters traffic to containers.
const INWARD: &str = "inward";
/// The chain that filters traffic to the host.
const INPUT: &str = "input";
/// The chains that see forwarded traffic, before and after other tables filter it.
const FORWARD: &str = "forward";
const FORWARDED: &str = "forwarded";
/// The chain with the DNAT rules of published ports.
pub(super) const PUBLISHED: &str = "published";
/// The chain with those that take the place of Docker's routing mesh.
pub(super) const MESH: &str = "mesh";
/// The comment of the rules for service backends that are not pods.
pub(super) const EXTERNAL_BACKEND: &str = "a backend that is not a pod";

/// Just after `dstnat`, where kube-proxy, portmap and Docker translate. The first chain that translates a connection
/// wins, and the order of chains with equal priority depends on which was created last.
const DNAT_PRIORITY: i32 = -90;
/// Just before `dstnat`.
const EARLY_DNAT_PRIORITY: i32 = -110;
/// Just before `filter`, so that the drops of other filter chains can be detected (`forward_stats`).
const FORWARD_PRIORITY: i32 = -1;
/// The first for NAT chains, because one that translates a connection hides it from the later ones.
pub(super) const FIRST_NAT_PRIORITY: i32 = -199;
/// Just before `srcnat`.
const EARLY_SNAT_PRIORITY: i32 = 95;
/// `srcnat`.
const SNAT_PRIORITY: i32 = 100;
/// After iptables and firewalld, so that the administrator's SNAT rules apply.
const MASQUERADE_PRIORITY: i32 = 150;
/// After `srcnat`, so that the rules see the final source address.
pub(super) const MARK_PRIORITY: i32 = 110;

/// The netfilter hook of a base chain.
#[derive(Clone, Copy, Debug)]
pub(super) struct Base {
    pub(super) kind: &'static str,
    pub(super) hook: InetHookNumber,
    pub(super) priority: i32,
}

/// An ordered list of rules. A packet that matches none is accepted.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    pub(super) name: Cow<'static, str>,
    /// `None` for a regular chain, which is only reached from other rules.
    pub(super) base: Option<Base>,
    pub(super) rules: Vec<Rule>,
}

impl Chain {
    /// Whether the chain can translate a connection. `FORWARDED` is a NAT chain that only counts.
    pub(super) fn translates(&self) -> bool {
        self.base.map_or_else(
            || [PUBLISHED, MESH].contains(&&*self.name),
            |base| base.kind == "nat" && self.name != FORWARDED,
        )
    }
}

/// The chains that the rules need. Without a NAT chain, netfilter does no NAT.
pub(super) fn chains(rules: &Rules) -> Vec<Chain> {
    use InetHookNumber::{Forward, LocalIn, LocalOut, PostRouting, PreRouting};

    let Rules { interfaces, translations } = rules;
    let base = |kind, hook, priority| Some(Base { kind, hook, priority });
    let chain = |name, base, rules| Chain { name: Cow::Borrowed(name), base, rules };
    let unless_empty = |chain: Chain| (!chain.rules.is_empty(), chain);
    let (ports, devices) = (!translations.is_empty(), !interfaces.is_empty());
    let denies = interfaces.iter().any(|iface| iface.deny_exemptions.is_some());
    let mangled: Vec<_> =
        interfaces.iter().filter_map(|iface| Some((iface, mangle(rules, iface)?))).collect();
    // Comparing a device's name costs more than any other match, so each packet does it once per interface.
    let to_mangled = mangled
        .iter()
        .map(|(iface, own)| Rule::new("into a network").oifname(&iface.device).go_to(&own.name));
    let mesh: Vec<_> = rules.mesh_translations().copied().collect();
    let (has_mesh, is_restricted) = (!mesh.is_empty(), mesh::jump(interfaces).is_some());
    // Every packet to the host pays for this chain, and pods may reach all of the host's ports.
    let input = input(rules);
    let filters_input = input.iter().any(|rule| !rule.ends_with(Rule::accept));
    let chains = [
        unless_empty(chain(
            "balanced",
            base("nat", PreRouting, EARLY_DNAT_PRIORITY),
            nat::balanced(interfaces),
        )),
        (
            has_mesh,
            chain("mesh-prerouting", base("nat", PreRouting, EARLY_DNAT_PRIORITY), vec![nat::to_host(MESH)]),
        ),
        (has_mesh, chain("mesh-output", base("nat", LocalOut, EARLY_DNAT_PRIORITY), nat::mesh_output(&mesh))),
        (ports, chain("prerouting", base("nat", PreRouting, DNAT_PRIORITY), nat::prerouting(rules))),
        (ports, chain("output", base("nat", LocalOut, DNAT_PRIORITY), nat::output(rules))),
        (filters_input, chain(INPUT, base("filter", LocalIn, 0), input)),
        unless_empty(chain("hairpin", base("nat", LocalIn, SNAT_PRIORITY), nat::hairpin(interfaces))),
        (devices, chain(FORWARD, base("filter", Forward, FORWARD_PRIORITY), forward(rules))),
        unless_empty(chain("marks", base("filter", PostRouting, MARK_PRIORITY), to_mangled.collect())),
        unless_empty(chain(
            FORWARDED,
            base("nat", PostRouting, FIRST_NAT_PRIORITY),
            forward_stats::count_forwarded(rules),
        )),
        unless_empty(chain("sources", base("nat", PostRouting, EARLY_SNAT_PRIORITY), nat::sources(rules))),
        unless_empty(chain(
            "postrouting",
            base("nat", PostRouting, MASQUERADE_PRIORITY),
            nat::postrouting(interfaces),
        )),
        (devices, chain(INWARD, None, inward(interfaces))),
        (denies, chain(deny::TAG, None, deny::tag(interfaces))),
        (denies, chain(deny::FILTER, None, deny::filter(interfaces))),
        (ports, chain(PUBLISHED, None, nat::published(translations))),
        (has_mesh, chain(MESH, None, nat::published(&mesh))),
        (is_restricted, chain(mesh::FILTER, None, mesh::filter(interfaces))),
    ];
    let needed = chains.into_iter().filter_map(|(is_needed, chain)| is_needed.then_some(chain));
    let needed = needed.map(|chain| drops::with_log(chain, interfaces));
    needed.chain(mangled.into_iter().map(|(_, own)| own)).collect()
}

/// Filters traffic to the host itself.
fn input(rules: &Rules) -> Vec<Rule> {
    let interfaces = &rules.interfaces;
    // `route_localnet` would otherwise expose the host's loopback listeners to containers.
    let martians = rules.loopback_interfaces().map(|iface| {
        Rule::new("martian").iifname(&iface.device).in_subnet(End::Destination, LOOPBACK).drop_counted()
    });
    let hosts = interfaces.iter().flat_map(|iface| {
        let addresses = iface.host.iter().flatten();
        addresses.map(|ip| Rule::new("the host in the network").iifname(&iface.device).daddr(*ip).accept())
    });
    let allowed = interfaces.iter().filter(|iface| iface.egress).flat_map(|iface| {
        iface
            .allowed
            .iter()
            .map(|at| Rule::new("allowed").iifname(&iface.device).port(at.protocol, at.port).accept())
    });
    let neighbours = Rule::new("neighbours").neighbour_discovery().accept();
    let first = mesh::jump(interfaces).into_iter().chain([established(), neighbours]);
    let closed = interfaces.iter().flat_map(|iface| {
        let rule = Rule::new("a port of the overlay").iifname(&iface.device);
        iface
            .closed_ports
            .iter()
            .flatten()
            .map(move |at| rule.clone().port(at.protocol, at.port).drop_counted())
    });
    let (open, others): (Vec<_>, Vec<_>) =
        interfaces.iter().partition(|iface| iface.pods || iface.closed_ports.is_some());
    let open = open.iter().map(|iface| Rule::new("any port of the host").iifname(&iface.device).accept());
    let others =
        others.iter().map(|iface| Rule::new("the host elsewhere").iifname(&iface.device).drop_counted());
    first.chain(martians).chain(hosts).chain(allowed).chain(closed).chain(open).chain(others).collect()
}

/// Filters forwarded traffic.
fn forward(rules: &Rules) -> Vec<Rule> {
    let interfaces = &rules.interfaces;
    let inward = interfaces.iter().map(|iface| Rule::new("inward").oifname(&iface.device).go_to(INWARD));
    // `to_underlay` stops only our own VNIs. Other overlays share the port, Docker's ingress network for one.
    let block_vxlan = interfaces.iter().filter(|iface| iface.egress).filter_map(|iface| {
        Some(
            Rule::new("VXLAN").iifname(&iface.device).port(Protocol::Udp, iface.blocked_port?).drop_counted(),
        )
    });
    // The rule that admits egress in `DOCKER-USER` also skips Docker's own isolation of its bridges.
    let bridges = interfaces.iter().flat_map(|iface| {
        let rule = Rule::new("unpublished port on a bridge").iifname(&iface.device);
        iface
            .closed_bridges
            .iter()
            .map(move |bridge| rule.clone().oifname(bridge).untranslated().drop_counted())
    });
    // Accept only new connections: untracked packets would leave without masquerading.
    let egress = interfaces.iter().filter(|iface| iface.egress).flat_map(|iface| {
        let rule = Rule::new("out").iifname(&iface.device).state(State::New);
        let pass = move |subnet: &IpNet| rule.clone().in_subnet(End::Source, *subnet).accept();
        iface
            .subnets
            .iter()
            .flat_map(move |subnet| [forward_stats::count_attempts(iface, subnet), pass(subnet)])
    });
    let returned = pod_interfaces(interfaces)
        .map(|iface| Rule::new(EXTERNAL_BACKEND).iifname(&iface.device).state(State::New).accept());
    let others = interfaces.iter().map(|iface| Rule::new("no way out").iifname(&iface.device).drop_counted());
    deny::jumps(interfaces)
        .into_iter()
        .chain([established()])
        .chain(forward_stats::count_published(rules, forward_stats::PUBLISHED_ATTEMPTED))
        .chain(inward)
        .chain(block_vxlan)
        .chain(bridges)
        .chain(egress)
        .chain(returned)
        .chain(interfaces.iter().filter_map(missed::count_foreign_sources))
        .chain(others)
        .chain(interfaces.iter().flat_map(|iface| &iface.no_transit).flat_map(NoTransit::rules))
        .collect()
}

/// Filters new connections to containers.
fn inward(interfaces: &[Interface]) -> Vec<Rule> {
    let shared = interfaces.iter().filter(|iface| iface.shares_ports).flat_map(|iface| {
        let rule = Rule::new("published for all networks").was_translated();
        [rule.clone().oifname(&iface.device).accept(), rule.iifname(&iface.device).accept()]
    });
    let same = interfaces.iter().map(|iface| {
        Rule::new("published in its own network")
            .iifname(&iface.device)
            .oifname(&iface.device)
            .was_translated()
            .accept()
    });
    let others = interfaces
        .iter()
        .map(|iface| Rule::new("from another network").iifname(&iface.device).drop_counted());
    let routed = interfaces
        .iter()
        .filter(|iface| iface.routed_clients)
        .map(|iface| Rule::new("routed clients").oifname(&iface.device).state(State::New).accept());
    let unmigrated = interfaces.iter().flat_map(|iface| {
        let rule = Rule::new("unmigrated pods").oifname(&iface.device).state(State::New);
        iface.unmigrated_pods.iter().map(move |subnet| rule.clone().in_subnet(End::Source, *subnet).accept())
    });
    let last = [Rule::new("published").was_translated().accept(), Rule::new("not published").drop_counted()];
    same.chain(shared).chain(others).chain(routed).chain(unmigrated).chain(last).collect()
}

/// The chain that changes packets as they enter a network, if it needs one.
///
/// A connection between the host and a backend that is not a pod passes the host's interface, although neither end has
/// its MTU. The kernel keeps no path MTU for a local address (`__mkroute_output`), so the MSS must be right at once.
fn mangle(all: &Rules, iface: &Interface) -> Option<Chain> {
    let clamp = iface.pods.then(|| Rule::new(EXTERNAL_BACKEND).clamp_mss());
    let rules: Vec<Rule> = clamp.into_iter().chain(marks(iface, nat::has_ports(all, iface))).collect();
    (!rules.is_empty()).then(|| Chain { name: format!("marks-{}", iface.device).into(), base: None, rules })
}

pub(super) fn pod_interfaces(interfaces: &[Interface]) -> impl Iterator<Item = &Interface> {
    interfaces.iter().filter(|iface| iface.pods)
}

fn established() -> Rule {
    Rule::new("known connections").state(State::Established).accept()
}

#[cfg(test)]
mod tests {
    use overlay_common::Vni;
    use overlay_model::{cluster::NodePort, tables::policy::DenyExemptions};

    use super::{
        super::{RestrictedPort, Translation},
        *,
    };

    fn iface(egress: bool) -> Interface {
        Interface {
            device: "ov-blue".into(),
            subnets: vec!["10.1.0.0/24".parse().expect("a subnet")],
            egress,
            ..Interface::default()
        }
    }

    fn names(interfaces: Vec<Interface>, translations: Vec<Translation>) -> Vec<Cow<'static, str>> {
        chains(&Rules { interfaces, translations }).into_iter().map(|chain| chain.name).collect()
    }

    #[test]
    fn only_needed_chains_are_created() {
        let to = "10.1.0.2:80".parse().expect("a socket address");
        let port = Translation { protocol: Protocol::Tcp, address: None, port: 8080, to, from: None };
        assert_eq!(names(vec![], vec![]), [""; 0]);
        assert_eq!(names(vec![iface(false)], vec![]), ["input", "forward", "inward"]);
        assert_eq!(
            names(vec![iface(true)], vec![]),
            ["input", "forward", "marks", "forwarded", "postrouting", "inward", "marks-ov-blue"]
        );
        let published = Interface { published: true, ..iface(false) };
        assert_eq!(names(vec![published], vec![]), ["input", "forward", "marks", "inward", "marks-ov-blue"]);
        let all = [
            "prerouting",
            "output",
            "input",
            "forward",
            "marks",
            "forwarded",
            "sources",
            "postrouting",
            "inward",
            "published",
            "marks-ov-blue",
        ];
        assert_eq!(names(vec![iface(true)], vec![port]), all);
    }

    #[test]
    fn every_drop_rule_has_a_reason() {
        let at = NodePort { port: 7950, protocol: Protocol::Udp };
        let busy = Interface {
            blocked_port: Some(4789),
            no_transit: vec![NoTransit::new(crate::forwarding::Family::V4)],
            closed_bridges: vec!["docker0".into()],
            closed_ports: Some(vec![at]),
            deny_exemptions: Some(DenyExemptions::default()),
            restricted_ports: vec![RestrictedPort {
                at,
                vni: Vni::new(4096).expect("a VNI"),
                vxlan_port: 4789,
            }],
            ..iface(true)
        };
        let (address, to) = (Some([127, 0, 0, 1].into()), ([10, 1, 0, 2], 80).into());
        let translations = vec![Translation { protocol: Protocol::Tcp, address, port: 80, to, from: None }];
        let all = chains(&Rules { interfaces: vec![busy, iface(false)], translations });
        for rule in all.iter().flat_map(|chain| &chain.rules) {
            let is_drop = rule.ends_with(Rule::drop_counted);
            assert_eq!(drops::reason(rule.comment).is_some(), is_drop, "{}", rule.comment);
        }
    }

    #[test]
    fn filter_chains_end_with_a_drop_rule() {
        for chain in chains(&Rules { interfaces: vec![iface(true)], translations: vec![] }) {
            let last = chain.rules.last().map(|rule| rule.comment);
            let expected = match &*chain.name {
                "input" => "the host elsewhere",
                "forward" => "no way out",
                "inward" => "not published",
                _ => continue,
            };
            assert_eq!(last, Some(expected), "{}", chain.name);
        }
    }
}
