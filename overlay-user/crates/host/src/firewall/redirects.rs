//! Finds the REDIRECT rules that drop the IPv4 connections of containers.
//!
//! The kernel redirects a packet to the first address of its input device, and drops the packet if the device has no IPv4 address
//! (`nf_nat_redirect_ipv4`). The host's interface in a network has addresses only with host access.

use ipnet::IpNet;
use overlay_model::problem::{ExtendedCode, Finding};

use super::{
    Rules,
    foreign::{Connections, Table, Target},
};

/// For each subnet with egress and without host access, the first such rule that may match a connection.
pub fn check_redirects(rules: &Rules) -> Vec<Finding> {
    let without_address = rules.interfaces.iter().filter(|iface| iface.egress && iface.host.is_none());
    let clients: Vec<_> = without_address
        .flat_map(|iface| iface.subnets.iter().map(|subnet| (iface.device.as_str(), *subnet)))
        .filter(|(_, subnet)| subnet.addr().is_ipv4())
        .collect();
    if clients.is_empty() {
        return Vec::new();
    }
    let chains = Table::dnat_chains(true).unwrap_or_default();
    let first_rule =
        |(device, subnet)| chains.iter().find_map(|(table, chain)| find(table, chain, device, subnet));
    clients.into_iter().filter_map(first_rule).collect()
}

fn find(table: &Table, chain: &str, device: &str, subnet: IpNet) -> Option<Finding> {
    let egress = Connections { input: Some(device), ..Connections::of(subnet) };
    let (steps, _) = table.walk(chain, &|condition| egress.meet(condition));
    let rule = steps.into_iter().map(|step| step.rule).find(|rule| rule.target == Target::Redirect)?;
    let message = format!(
        "rule {} of the chain {} in the table {} drops the connections from {subnet} that it redirects, because {device} has no IPv4 address",
        rule.number,
        rule.chain,
        table.name()
    );
    Some(Finding::new(ExtendedCode::RedirectDrops, message))
}
