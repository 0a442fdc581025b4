//! The rules of the NAT chains.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use overlay_common::mark::{BALANCED, FIREWALL_MASK};
use overlay_model::cluster::Protocol;

use super::{
    Interface, Rules, Translation,
    chains::{EXTERNAL_BACKEND, MESH, PUBLISHED, pod_interfaces},
    missed,
    rule::{End, Rule},
};

/// The IPv4 loopback range.
pub(super) const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8));
/// The mark that requests masquerading from kube-proxy's rules.
const KUBE_MASQUERADE: u32 = 0x4000;
/// The IPv6 link-local range.
const LINK_LOCAL: IpNet = IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10));

/// Keeps all NAT chains, kube-proxy's too, from translating a connection for which the programs have chosen a backend. Its
/// address may be that of a frontend too.
pub(super) fn balanced(interfaces: &[Interface]) -> Vec<Rule> {
    let rules = pod_interfaces(interfaces).flat_map(|iface| {
        let rule = Rule::new("has its backend").has_mark(FIREWALL_MASK, BALANCED).iifname(&iface.device);
        iface.subnets.iter().flat_map(move |subnet| {
            let unmarked = rule.clone().in_family_of(subnet.addr()).mark(FIREWALL_MASK, 0);
            [missed::count_before_input(rule.clone(), *subnet), unmarked.keep_destination(subnet.addr())]
        })
    });
    rules.collect()
}

/// Sorts DNAT rules so that the most specific one wins, as in the programs' map.
fn by_precedence<'t>(ports: impl Iterator<Item = &'t Translation>) -> impl Iterator<Item = &'t Translation> {
    let mut ports: Vec<_> = ports.collect();
    ports
        .sort_by_key(|port| Reverse((port.address.is_some(), port.from.map(|clients| clients.prefix_len()))));
    ports.into_iter()
}

/// Handles packets from other hosts and from containers.
pub(super) fn prerouting(rules: &Rules) -> Vec<Rule> {
    let host_backends = rules.interfaces.iter().flat_map(|iface| {
        by_precedence(iface.host_backends.iter()).map(|port| {
            let rule = matching("published, to this host", port).iifname_not(&iface.device);
            if port.address.is_some() { rule } else { rule.daddr_local() }.translate_to(port.to)
        })
    });
    host_backends.chain(dispatch(rules)).collect()
}

/// Translates packets to the host's published ports and to the external IPs of services.
fn dispatch(Rules { interfaces, translations }: &Rules) -> Vec<Rule> {
    // A load balancer sends to a service's external IP, which is not a local address.
    let has_pods = interfaces.iter().any(|iface| iface.pods);
    let is_external = |port: &&Translation| has_pods && port.address.is_some() && !port.is_loopback();
    let external = translations.iter().filter(is_external);
    let restricted: BTreeSet<_> = external
        .clone()
        .filter(|port| port.from.is_some())
        .filter_map(|port| Some((port.address?, port.protocol, port.port)))
        .collect();
    let other_sources = restricted.into_iter().map(|(address, protocol, port)| {
        Rule::new("not in the source ranges").port(protocol, port).daddr(address).drop_counted()
    });
    by_precedence(external).map(dnat).chain(other_sources).chain([to_host(PUBLISHED)]).collect()
}

/// Continues in `chain` if the destination is an address of this host.
pub(super) fn to_host(chain: &str) -> Rule {
    Rule::new("to this host").daddr_local().go_to(chain)
}

/// Handles locally generated packets. A port of all addresses does not include loopback, so listeners there stay
/// reachable.
pub(super) fn output(rules: &Rules) -> Vec<Rule> {
    loopback(&rules.translations).chain(dispatch(rules)).collect()
}

/// Like `output`, for the ports that precede Docker's.
pub(super) fn mesh_output(ports: &[Translation]) -> Vec<Rule> {
    loopback(ports).chain([to_host(MESH)]).collect()
}

/// Translates the loopback ports, and accepts all other packets to loopback addresses.
fn loopback(ports: &[Translation]) -> impl Iterator<Item = Rule> {
    let loopback = Rule::new("loopback");
    let exempt = [
        loopback.clone().in_subnet(End::Destination, LOOPBACK).accept(),
        loopback.daddr(IpAddr::V6(Ipv6Addr::LOCALHOST)).accept(),
    ];
    ports.iter().filter(|port| port.is_loopback()).map(dnat).chain(exempt)
}

/// The ports that other hosts can reach. DNAT precedes the kernel's check for martians, so a neighbour could reach a
/// loopback port that was listed here.
pub(super) fn published(translations: &[Translation]) -> Vec<Rule> {
    by_precedence(translations.iter().filter(|port| !port.is_loopback())).map(dnat).collect()
}

/// The DNAT rule of a published port.
pub(super) fn dnat(port: &Translation) -> Rule {
    // The `nat` expression ignores packets of the other family (`nft_nat_inet_eval`).
    matching("published", port).translate_to(port.to)
}

fn matching(comment: &'static str, port: &Translation) -> Rule {
    // `nft` reads a mask only in the first key of a DNAT map.
    let rule =
        port.from.iter().fold(Rule::new(comment), |rule, clients| rule.in_subnet(End::Source, *clients));
    port.address.iter().fold(rule.port(port.protocol, port.port), |rule, address| rule.daddr(*address))
}

/// Handles flows to a backend on the host itself, which the programs return with the VIP as source. A UDP server that
/// is bound to all addresses would reply from the host's address in the pod network, which matches no flow. With the
/// backend's address as the source, it replies from that address.
pub(super) fn hairpin(interfaces: &[Interface]) -> Vec<Rule> {
    let rules = |iface: &Interface| {
        let rule = |comment| Rule::new(comment).iifname(&iface.device);
        let sources = iface.subnets.iter().chain([&LINK_LOCAL]);
        let local = sources.map(|subnet| rule("local pods").in_subnet(End::Source, *subnet).accept());
        // Other nodes and their pods reach this host through the network only at these addresses.
        let remote = iface.host.iter().flatten().map(|ip| rule("other nodes").daddr(*ip).accept());
        let returned =
            iface.subnets.iter().map(|subnet| rule("a backend on this host").snat_to_daddr(subnet.addr()));
        local
            .chain(remote)
            .chain([missed::count_after_input(&iface.device)])
            .chain(returned)
            .collect::<Vec<_>>()
    };
    pod_interfaces(interfaces).flat_map(rules).collect()
}

/// The rules that `translate` makes of the match for each subnet's egress.
fn egress(iface: &Interface, translate: impl Fn(Rule) -> Vec<Rule>) -> Vec<Rule> {
    let rules = iface.subnets.iter().filter(|_| iface.egress).flat_map(|subnet| {
        let out = Rule::new("to unmigrated pods")
            .iifname(&iface.device)
            .oifname_not(&iface.device)
            .in_subnet(End::Source, *subnet);
        let translated = translate(out.clone());
        // Pods see each other's addresses, but a host would route its reply to a pod through another device.
        let pods = iface.unmigrated_pods.iter().filter(|to| {
            to.addr().is_ipv4() == subnet.addr().is_ipv4() && to.prefix_len() < to.max_prefix_len()
        });
        pods.map(move |to| out.clone().in_subnet(End::Destination, *to).accept()).chain(translated)
    });
    rules.collect()
}

/// Moves egress off the UDP ports that the programs balance.
fn source_ports(interfaces: &[Interface]) -> Vec<Rule> {
    let rules = interfaces.iter().filter(|iface| !iface.avoided_ports.is_empty()).flat_map(|iface| {
        let free_ports = widest_gap(&iface.avoided_ports);
        egress(iface, |out| {
            let udp = Rule { comment: "from a published port", ..out }.protocol(Protocol::Udp.number());
            iface
                .avoided_ports
                .iter()
                .map(|port| udp.clone().port_at(0, *port).masquerade_to(free_ports))
                .collect()
        })
    });
    rules.collect()
}

/// Masquerades the traffic that leaves the networks, unless another table has translated it.
pub(super) fn postrouting(interfaces: &[Interface]) -> Vec<Rule> {
    let masquerade = |out| vec![Rule { comment: "masqueraded", ..out }.masquerade()];
    let egress = interfaces.iter().flat_map(|iface| egress(iface, masquerade));
    egress.chain(pod_interfaces(interfaces).flat_map(masquerade_to_external_backends)).collect()
}

/// Keeps the clients' addresses from rules that take a ClusterIP for an external address, as those of ip-masq-agent do.
/// kube-proxy would have translated it to a pod's.
fn keep_clients(iface: &Interface, ports: &[Translation]) -> impl Iterator<Item = Rule> {
    let is_vip = |ip: &IpAddr| !iface.subnets.iter().any(|subnet| subnet.contains(ip));
    let vips: BTreeSet<_> = ports.iter().map(|port| port.to.ip()).filter(is_vip).collect();
    let rule = Rule::new("keeps its client").oifname(&iface.device).has_mark(KUBE_MASQUERADE, 0);
    vips.into_iter().map(move |vip| rule.clone().daddr(vip).was_translated().keep_source(vip))
}

/// Sets the sources that no other table may choose, mostly so that the replies return through this host.
pub(super) fn sources(rules: &Rules) -> Vec<Rule> {
    let Rules { interfaces, translations } = rules;
    let loopback = rules.loopback_interfaces().map(|iface| {
        let rule = Rule::new("from loopback").oifname(&iface.device).in_subnet(End::Source, LOOPBACK);
        if let Some(ip) = iface.loopback_source { rule.snat_to(ip) } else { rule.masquerade() }
    });
    let with_ports = interfaces.iter().filter(|iface| has_ports(rules, iface));
    let neighbours = interfaces.iter().flat_map(|iface| {
        iface.masqueraded_clients.iter().map(|(vip, clients)| {
            let rule = Rule::new("masqueraded clients").oifname(&iface.device).daddr(*vip);
            let rule = if clients.prefix_len() == 0 { rule } else { rule.in_subnet(End::Source, *clients) };
            rule.was_translated().masquerade()
        })
    });
    source_ports(interfaces)
        .into_iter()
        .chain(loopback)
        .chain(neighbours)
        .chain(with_ports.map(return_path))
        .chain(pod_interfaces(interfaces).flat_map(|iface| keep_clients(iface, translations)))
        .chain(missed::count_loopback(rules))
        .collect()
}

/// Whether ports may lead to an interface. Other tables also forward ports to pods: those of kube-proxy and portmap.
pub(super) fn has_ports(rules: &Rules, iface: &Interface) -> bool {
    !rules.translations.is_empty() || iface.pods
}

/// The first and the last port of the widest unprivileged range between these ascending ports.
fn widest_gap(ports: &[u16]) -> [u16; 2] {
    let taken = || ports.iter().copied().filter(|port| *port >= 1024);
    let firsts = [1024].into_iter().chain(taken().map(|port| port.saturating_add(1)));
    let lasts = taken().map(|port| port - 1).chain([u16::MAX]);
    firsts
        .zip(lasts)
        .max_by_key(|(first, last)| last.saturating_sub(*first))
        .map_or([1024, u16::MAX], Into::into)
}

/// Masquerades flows from the host and from external clients to backends that are not pods. The programs return such
/// flows to the host with the VIP as source. If kube-proxy translates them first, their source is the host's address in
/// the pod network.
fn masquerade_to_external_backends(iface: &Interface) -> impl Iterator<Item = Rule> {
    let rule = Rule::new(EXTERNAL_BACKEND).oifname_not(&iface.device);
    let returned = rule.clone().iifname(&iface.device);
    let proxied = move |ip: &IpAddr| rule.clone().in_subnet(End::Source, (*ip).into()).was_translated();
    [returned].into_iter().chain(iface.host.iter().flatten().map(proxied)).map(Rule::masquerade)
}

/// Makes replies from published ports return through this host.
fn return_path(iface: &Interface) -> Rule {
    let rule = Rule::new("back by this host").was_translated().oifname(&iface.device);
    // With egress or published services, replies already return through this host and containers see the client IP;
    // only clients in the same network need masquerading. Otherwise containers have no route to any client.
    if iface.egress || iface.published { rule.iifname(&iface.device).masquerade() } else { rule.masquerade() }
}
