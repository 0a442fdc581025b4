//! Detects egress connections that another firewall drops. New connections are counted before other tables' chains see
//! them and again when they leave; the difference was dropped.

use ipnet::IpNet;
use netlink_packet_core::NlasIterator;

use super::{
    FirewallError, Interface, Rules,
    attributes::Attributes,
    batch::{self, ChainId},
    chains::{FORWARD, POSTROUTING},
    none_if_missing,
    rule::{End, Rule},
};

/// The comments that identify the counting rules.
const ATTEMPTED: &str = "out, first packets";
pub(super) const FORWARDED: &str = "out";
/// Attributes of a rule (`enum nft_rule_attributes`).
const EXPRESSIONS: u16 = 4;
const USERDATA: u16 = 7;
/// Attributes of an expression (`enum nft_expr_attributes`), and the packet count in a counter's data.
const NAME: u16 = 1;
const DATA: u16 = 2;
const PACKETS: u16 = 2;

/// The egress connections of a subnet's containers since the table was installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EgressStats {
    /// The subnet.
    pub subnet: IpNet,
    /// The number of new connections that reached the forward chain.
    pub attempted: u64,
    /// The number of those that left the host.
    pub forwarded: u64,
}

/// Counts the first packet of each connection, because only that one reaches the NAT chain (`nf_nat_inet_fn`).
pub(super) fn count_attempts(iface: &Interface, subnet: &IpNet) -> Rule {
    Rule::new(ATTEMPTED).iifname(&iface.device).unconfirmed().in_subnet(End::Source, *subnet).counted()
}

/// Reads the egress counters. `rules` must be the installed rules.
pub fn egress_stats(rules: &Rules) -> Result<Vec<EgressStats>, FirewallError> {
    // Dump only this chain: the chain of published ports may have thousands of rules.
    let counts = |chain: &'static str, comment: &str| -> Result<Vec<u64>, FirewallError> {
        let installed = none_if_missing(ChainId::own(chain).rules())?.unwrap_or_default();
        let counting = installed
            .iter()
            .filter(|rule| rule.get(USERDATA).and_then(|text| batch::text(text)) == Some(comment));
        Ok(counting.filter_map(|rule| packets(rule.get(EXPRESSIONS)?)).collect())
    };
    // Both chains have one rule per subnet, in this order.
    let subnets = rules.interfaces.iter().filter(|iface| iface.egress).flat_map(|iface| &iface.subnets);
    let counts = counts(FORWARD, ATTEMPTED)?.into_iter().zip(counts(POSTROUTING, FORWARDED)?);
    Ok(subnets
        .zip(counts)
        .map(|(subnet, (attempted, forwarded))| EgressStats { subnet: *subnet, attempted, forwarded })
        .collect())
}

/// The packet count of the counter among a rule's expressions.
fn packets(expressions: &[u8]) -> Option<u64> {
    let mut each =
        NlasIterator::new(expressions).flatten().filter_map(|each| Attributes::read(each.value()).ok());
    let counter = each.find(|expression| expression.get(NAME).is_some_and(|name| name == b"counter\0"))?;
    Some(u64::from_be_bytes(counter.nested(DATA)?.get(PACKETS)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nla(kind: u8, value: &[u8]) -> Vec<u8> {
        let mut bytes = vec![value.len() as u8 + 4, 0, kind, 0];
        bytes.extend(value);
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    #[test]
    fn rule_counter_is_parsed_and_truncated_input_is_rejected() {
        let count = nla(2, &[nla(1, &[0; 8]), nla(2, &7_u64.to_be_bytes())].concat());
        let expression = |name: &[u8], data: &[u8]| nla(1, &[&nla(1, name), data].concat());
        let rule = [expression(b"meta\0", &[]), expression(b"counter\0", &count)].concat();
        assert_eq!(packets(&rule), Some(7));
        assert_eq!(packets(&expression(b"meta\0", &count)), None);
        for length in 0..rule.len() {
            assert_eq!(packets(&rule[..length]), None, "cut to {length}");
        }
    }
}
