//! Decides to which containers the host has a route through the gateway bridge.
//!
//! A host reaches the containers of Docker's own bridge at their addresses. A container answers ARP for all of its addresses on
//! every interface, so an on-link route gives the host the same here.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use overlay_dns::Sandbox;
use overlay_model::tables::state::State;

use super::{bridged_endpoints, uses_bridge};
use crate::agent::ipv6_ports::has_ingress_rules;

/// The addresses of those containers. Policies do not apply on the bridge, so a container with ingress rules gets no route.
pub(in crate::agent) fn bridged_addresses(
    state: &State,
    sandboxes: &BTreeMap<PathBuf, Sandbox>,
) -> BTreeSet<IpAddr> {
    let Some(cluster) = state.cluster() else { return BTreeSet::new() };
    let all = sandboxes.values().flat_map(|sandbox| bridged_endpoints(sandbox, cluster));
    let open = all.filter(|(endpoint, network)| {
        !network.host && uses_bridge(endpoint) && !has_ingress_rules(cluster, endpoint)
    });
    let mut addresses: BTreeSet<_> =
        open.flat_map(|(endpoint, _)| endpoint.ips.iter().copied()).filter(IpAddr::is_ipv4).collect();
    if !addresses.is_empty() {
        // Networks may overlap, and either container with such an address could answer.
        let local = state.bindings().filter_map(|(id, _)| cluster.endpoints.get(id));
        let mut seen = BTreeSet::new();
        for shared in local.flat_map(|endpoint| &endpoint.ips).filter(|ip| !seen.insert(*ip)) {
            addresses.remove(shared);
        }
    }
    addresses
}
