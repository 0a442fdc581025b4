//! Checks the administrator's rules in iptables' table `nat`. Beside kube-proxy the table is large, so it is read only once.

use std::net::IpAddr;

use overlay_model::problem::Problem;

use super::{Rules, exemptions, foreign::Table, netmap};

/// The rules that have no effect on our egress, or that break connections to the other `nodes`. The host reaches these
/// nodes through the device `underlay`.
pub fn check_nat_rules(rules: &Rules, underlay: &str, nodes: &[IpAddr]) -> Vec<Problem> {
    let with_egress = rules.interfaces.iter().filter(|iface| iface.egress);
    let subnets = with_egress.flat_map(|iface| iface.subnets.iter().map(move |subnet| (iface, *subnet)));
    let (v4, v6): (Vec<_>, Vec<_>) = subnets.partition(|(_, subnet)| subnet.addr().is_ipv4());
    let mut found = Vec::new();
    for (ours, is_ipv4) in [(v4, true), (v6, false)].into_iter().filter(|(ours, _)| !ours.is_empty()) {
        for table in Table::of_iptables("nat", is_ipv4) {
            for (iface, subnet) in &ours {
                found.extend(exemptions::find(&table, *subnet));
                if iface.host.is_some() {
                    found.extend(netmap::find(&table, *subnet, underlay, nodes));
                }
            }
        }
    }
    found
}
