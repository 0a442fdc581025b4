//! Identifies the host's other firewalls.

use std::collections::BTreeSet;

use netlink_packet_netfilter::NetfilterProtoFamily;

use super::{
    Legacy,
    attributes::Attributes,
    batch::{self, ChainId},
};

/// Attributes of a chain (`enum nft_chain_attributes`), and the number of its hook.
pub(super) const NAME: u16 = 3;
const HOOK: u16 = 4;
const TYPE: u16 = 7;
const HOOK_NUMBER: u16 = 1;
/// `NF_INET_PRE_ROUTING`.
const PREROUTING: &[u8] = &[0, 0, 0, 0];
/// `NF_INET_FORWARD`.
const FORWARD: &[u8] = &[0, 0, 0, 2];
/// `NF_INET_LOCAL_IN`.
const INPUT: &[u8] = &[0, 0, 0, 1];

/// A firewall that may drop forwarded packets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OtherFirewall {
    /// ufw.
    Ufw,
    /// firewalld.
    Firewalld,
    /// Docker's rules in iptables.
    Docker,
    /// Other rules in iptables-nft.
    Iptables,
    /// iptables-legacy.
    IptablesLegacy,
    /// An nftables chain, as `FAMILY TABLE CHAIN`.
    Nftables(String),
}

/// The chains of other tables that may drop packets to the host, as `TABLE CHAIN`.
pub fn drops_input() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for family in [NetfilterProtoFamily::IPv4, NetfilterProtoFamily::IPv6, NetfilterProtoFamily::Inet] {
        for chain in batch::chains(family).unwrap_or_default() {
            let (table, name) = (chain.text(batch::CHAIN_TABLE), chain.text(NAME));
            let is_input = has_hook(&chain, INPUT);
            let has_rules = || ChainId { family, table, name }.rules().is_ok_and(|rules| !rules.is_empty());
            if is_input && !table.starts_with("overlay") && (batch::has_drop_policy(&chain) || has_rules()) {
                found.insert(format!("{table} {name}"));
            }
        }
    }
    let filtering = Legacy::BOTH.into_iter().filter(|legacy| legacy.has_filter());
    found.extend(filtering.map(|legacy| legacy.name().to_owned()));
    found
}

/// The firewalls for one address family. A packet must pass all of them.
pub fn other_firewalls(is_v4: bool) -> BTreeSet<OtherFirewall> {
    let (family, keyword) =
        if is_v4 { (NetfilterProtoFamily::IPv4, "ip") } else { (NetfilterProtoFamily::IPv6, "ip6") };
    let mut found = BTreeSet::new();
    for (family, keyword) in [(family, keyword), (NetfilterProtoFamily::Inet, "inet")] {
        let chains = batch::chains(family).unwrap_or_default();
        let has = |wanted: [&str; 2]| chains.iter().any(|chain| wanted.contains(&chain.text(NAME)));
        for chain in chains.iter().filter(|chain| is_forward(chain)) {
            let (table, name) = (chain.text(batch::CHAIN_TABLE), chain.text(NAME));
            let has_rules = || ChainId { family, table, name }.rules().is_ok_and(|rules| !rules.is_empty());
            found.extend(match (keyword, table) {
                _ if !batch::has_drop_policy(chain) && !has_rules() => None,
                ("inet", "overlay") | ("ip" | "ip6", "mangle" | "security" | "kube-proxy") => None,
                (_, "firewalld") => Some(OtherFirewall::Firewalld),
                ("ip" | "ip6", "filter") if name == "FORWARD" => {
                    Some(if has(["ufw-user-forward", "ufw6-user-forward"]) {
                        OtherFirewall::Ufw
                    } else if has(["DOCKER-USER"; 2]) {
                        OtherFirewall::Docker
                    } else {
                        OtherFirewall::Iptables
                    })
                }
                _ => Some(OtherFirewall::Nftables(format!("{keyword} {table} {name}"))),
            });
        }
    }
    found.extend(Legacy::of(is_v4).has_filter().then_some(OtherFirewall::IptablesLegacy));
    found
}

/// Whether a chain can translate the destination of a packet that arrives.
pub(super) fn is_dnat(chain: &Attributes) -> bool {
    chain.text(TYPE) == "nat" && has_hook(chain, PREROUTING)
}

pub(super) fn is_forward(chain: &Attributes) -> bool {
    has_hook(chain, FORWARD)
}

fn has_hook(chain: &Attributes, number: &[u8]) -> bool {
    chain.nested(HOOK).is_some_and(|hook| hook.get(HOOK_NUMBER) == Some(number))
}
