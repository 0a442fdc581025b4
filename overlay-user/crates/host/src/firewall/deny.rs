//! Upholds deny rules where a container reaches another through netfilter, whose masquerading hides it from them.
//!
//! The client's node may not know where a port leads, and the server's node sees only that node's address. So the former
//! tags the packets of containers that a deny rule names, and the latter keeps them from containers that one protects. The
//! tag is in the TTL, which clouds and routers preserve: no stack starts with 192. A low TTL counts as a tag too, so that
//! traceroute works without one.

use super::{
    Interface,
    rule::{End, Rule},
};

/// The chain that tags packets.
pub(super) const TAG: &str = "restricted";
/// The chain that filters tagged packets.
pub(super) const FILTER: &str = "protected";

const TAGGED_TTL: u8 = 192;
const LOW_TTL: u8 = 24;
/// The TTLs of tagged packets on arrival.
const TAGGED: [[u8; 2]; 2] = [[0, LOW_TTL], [129, TAGGED_TTL]];

/// The rules that lead to both chains. They see every packet, so that a new rule cuts open connections.
pub(super) fn jumps(interfaces: &[Interface]) -> Vec<Rule> {
    let devices =
        || interfaces.iter().filter(|iface| iface.deny_exemptions.is_some()).map(|iface| &iface.device);
    let tags =
        devices().map(|device| Rule::new("may be restricted").iifname(device).original_direction().jump(TAG));
    let filters = devices().flat_map(|device| {
        let rule = Rule::new("may be protected").oifname(device).original_direction().was_translated();
        let of_family = move |is_ipv4| TAGGED.map(|ttls| rule.clone().ttl_in(is_ipv4, ttls).jump(FILTER));
        [true, false].map(of_family).into_iter().flatten()
    });
    tags.chain(filters).collect()
}

pub(super) fn tag(interfaces: &[Interface]) -> Vec<Rule> {
    let (mut rules, mut ports) = (Vec::new(), Vec::new());
    for iface in interfaces {
        let Some(exempt) = &iface.deny_exemptions else { continue };
        let rule = |comment| Rule::new(comment).iifname(&iface.device);
        rules.extend(
            exempt.sources.iter().map(|net| rule("no deny rule").in_subnet(End::Source, *net).back()),
        );
        ports.extend(exempt.ports.iter().map(|(at, address)| {
            let rule = rule("a port of another network").untranslated().port(at.protocol, at.port);
            address.iter().fold(rule, |rule, ip| rule.daddr(*ip)).back()
        }));
    }
    let set = |is_ipv4| Rule::new("tag").ttl_in(is_ipv4, [LOW_TTL + 1, u8::MAX]).set_ttl(is_ipv4, TAGGED_TTL);
    rules.extend(ports.into_iter().chain([true, false].map(set)));
    rules
}

pub(super) fn filter(interfaces: &[Interface]) -> Vec<Rule> {
    let exempt = interfaces.iter().flat_map(|iface| {
        let rule = Rule::new("no deny rule").oifname(&iface.device);
        let destinations = iface.deny_exemptions.iter().flat_map(|exempt| &exempt.destinations);
        destinations.map(move |net| rule.clone().in_subnet(End::Destination, *net).back())
    });
    exempt.chain([Rule::new("bypasses a deny rule").drop_counted()]).collect()
}
