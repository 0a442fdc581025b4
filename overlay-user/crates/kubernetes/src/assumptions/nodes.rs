//! Compares the addresses of the Nodes with each other, and with their pod CIDRs.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_model::problem::{ExtendedCode, Finding};
use overlay_util::words::list;

use crate::view::View;

/// Other ready nodes that have this node's VTEP address, as virtual machines behind a NAT of their own do.
pub(super) fn shared_address(view: &View) -> Option<Finding> {
    let (own, is_behind_nat) = (view.own.vteps, view.nat().is_behind());
    let others = view.objects.nodes().filter(|(name, node)| {
        *name != view.name
            && !node.is_not_ready
            && !(is_behind_nat || node.has_public_address())
            && node
                .vteps()
                .is_ok_and(|vteps| vteps.is_some_and(|vteps| vteps.iter().any(|ip| own.contains(ip))))
    });
    let names = list(others.map(|(name, _)| name));
    let message = format!("this node shares its address {own} with {names}, so their pods are unreachable");
    (!names.is_empty()).then(|| Finding::new(ExtendedCode::NodeAddressShared, message))
}

/// The pod CIDRs that contain the address of a Node. Our routes to such a CIDR take the packets for that Node.
pub(super) fn addresses_in_pod_cidrs(view: &View) -> Option<Finding> {
    let addresses: BTreeMap<IpAddr, &str> =
        view.objects.nodes().filter_map(|(name, node)| Some((node.address?, name))).collect();
    let cidrs = view.objects.nodes().filter_map(|(name, node)| Some((name, node.pod_cidr.as_ref().ok()?)));
    let subnets = cidrs.flat_map(|(name, cidr)| cidr.subnets().iter().map(move |subnet| (name, subnet)));
    let overlaps = list(subnets.filter_map(|(owner, subnet)| {
        let (ip, node) = addresses.range(subnet.network()..=subnet.broadcast()).next()?;
        Some(format!("the podCIDR {subnet} of node {owner} contains {ip}, the address of node {node}"))
    }));
    (!overlaps.is_empty()).then(|| Finding::new(ExtendedCode::PodCidrOverlap, overlaps))
}
