//! Converts the state and the kernel's tables to the API's types.

mod connections;
mod nodes;
mod services;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::types::{DropInfo, EndpointInfo, EndpointState, LabelledEndpoint, NetworkInfo};
use overlay_common::{DropReason, Vni};
use overlay_host::netlink::device_name;
use overlay_model::{
    cluster::{Endpoint, EndpointId, Vteps},
    datapath::DropCount,
    problem::{Problem, ProblemCode},
    tables::{Ifindex, state::State},
};

pub(super) use self::{
    connections::{ConnectionCollector, Filter},
    nodes::{direct_routing, nodes},
    services::{ambiguous_backends, services},
    tables::dump,
};
use super::endpoints::{Binding, Bindings};
use crate::engine::{RejectedEndpoint, Rejection};

pub(super) fn networks(state: &State) -> Vec<NetworkInfo> {
    let networks = state.cluster().into_iter().flat_map(|cluster| cluster.networks.values());
    networks
        .map(|network| NetworkInfo {
            name: network.name.clone(),
            vni: network.vni.get(),
            subnets: network.subnets.iter().map(ToString::to_string).collect(),
            gateways: network.gateways.iter().map(ToString::to_string).collect(),
            mtu: state.mtu(&network.name),
            encrypted: network.encrypted,
            routing: network.routing,
            internal: network.internal,
            host: network.host,
            egress: network.egress,
            publish: network.publish,
            multicast: network.multicast,
            dns: network.dns,
            container_labels: network.container_labels,
            label: network.label.clone(),
            note: state.overlapping_lan(network).map(|lan| {
                format!("its containers do not reach hosts of {lan}, this host's own network: choose another subnet")
            }),
        })
        .collect()
}

/// A note for each network whose subnet hides hosts of the LAN from its containers.
pub(super) fn subnet_notes(state: &State) -> impl Iterator<Item = Problem> {
    let notes = networks(state).into_iter().filter_map(|network| Some((network.name, network.note?)));
    notes.map(|(name, note)| Problem::new(ProblemCode::SubnetInUse, format!("network {name}: {note}")))
}

/// All endpoints, followed by the quarantined ones.
pub(super) fn endpoints(
    state: &State,
    bindings: &Bindings,
    rejected: Vec<Rejection<EndpointId, RejectedEndpoint>>,
) -> Vec<LabelledEndpoint> {
    let active = state.cluster().into_iter().flat_map(|cluster| &cluster.endpoints);
    let active = active.map(|(id, endpoint)| endpoint_info(state, bindings, id, endpoint));
    active.chain(rejected.into_iter().map(|endpoint| quarantined(state, bindings, endpoint))).collect()
}

/// One endpoint, if it is in effect.
pub(super) fn endpoint(state: &State, bindings: &Bindings, id: &EndpointId) -> Option<LabelledEndpoint> {
    let endpoint = state.cluster()?.endpoints.get(id)?;
    Some(endpoint_info(state, bindings, id, endpoint))
}

fn endpoint_info(
    state: &State,
    bindings: &Bindings,
    id: &EndpointId,
    endpoint: &Endpoint,
) -> LabelledEndpoint {
    let binding = bindings.get(id);
    let local = endpoint.node == state.node_name();
    let info = EndpointInfo {
        id: id.to_string(),
        network: endpoint.network.to_string(),
        node: endpoint.node.to_string(),
        ifname: binding.map(|binding| binding.ifname.clone()).filter(|name| !name.is_empty()),
        mac: endpoint.mac.to_string(),
        ips: endpoint.ips.iter().map(ToString::to_string).collect(),
        name: endpoint.name.clone(),
        local,
        state: match (local, state.bound(id)) {
            (false, _) => EndpointState::Remote,
            (true, Some(_)) => EndpointState::Ready,
            (true, None) => EndpointState::Unbound,
        },
        netns: binding.and_then(Binding::netns_path),
        host_ifname: binding.map(|binding| binding.host_ifname.clone()),
        why: None,
        service: endpoint.workload(),
        aliases: endpoint.aliases().to_vec(),
    };
    let ports = binding.map_or_else(Vec::new, |binding| binding.ports.iter().map(Into::into).collect());
    let allowed_ips = endpoint.allowed_ips.iter().map(ToString::to_string).collect();
    LabelledEndpoint { info, labels: endpoint.labels.clone(), allowed_ips, ports }
}

fn quarantined(
    state: &State,
    bindings: &Bindings,
    rejected: Rejection<EndpointId, RejectedEndpoint>,
) -> LabelledEndpoint {
    let Rejection { key: id, value: endpoint, reason } = rejected;
    let local = endpoint.node == state.node_name();
    let binding = bindings.get(&id).filter(|_| local);
    let info = EndpointInfo {
        id: id.to_string(),
        network: id.network().to_owned(),
        node: endpoint.node,
        ifname: binding.map(|binding| binding.ifname.clone()),
        mac: id.mac().to_string(),
        ips: endpoint.ips.iter().map(ToString::to_string).collect(),
        name: endpoint.name,
        local,
        state: EndpointState::Quarantined,
        netns: binding.and_then(Binding::netns_path),
        host_ifname: binding.map(|binding| binding.host_ifname.clone()),
        why: Some(reason),
        service: endpoint.service,
        aliases: Vec::new(),
    };
    LabelledEndpoint { info, labels: endpoint.labels, allowed_ips: Vec::new(), ports: Vec::new() }
}

/// The drop counters by reason and network. A reason that never occurred is listed once, with 0.
pub(super) fn drops(
    state: &State,
    mut counts: Vec<DropCount>,
    of_firewall: &BTreeMap<DropReason, u64>,
) -> Vec<DropInfo> {
    for (reason, &count) in of_firewall {
        match counts.iter_mut().find(|drop| (drop.reason, drop.vni) == (reason.name(), None)) {
            Some(drop) => drop.count += count,
            None => counts.push(DropCount { reason: reason.name(), vni: None, count }),
        }
    }
    let row = |reason: &str, network, count| {
        let alias = (reason == DropReason::Unheard.name()).then(|| "snoop_queue_full".to_owned());
        DropInfo { reason: reason.to_owned(), alias, network, count }
    };
    let network = |vni| network_name(state, vni).unwrap_or_else(|| format!("vni {vni}"));
    let mut rows: Vec<DropInfo> =
        counts.into_iter().map(|drop| row(drop.reason, drop.vni.map(network), drop.count)).collect();
    let seen: BTreeSet<String> = rows.iter().map(|row| row.reason.clone()).collect();
    let unseen = DropReason::ALL.into_iter().filter(|reason| !seen.contains(reason.name()));
    rows.extend(unseen.map(|reason| row(reason.name(), None, 0)));
    rows.sort_by(|a, b| (&a.reason, &a.network).cmp(&(&b.reason, &b.network)));
    rows
}

fn network_name(state: &State, vni: Vni) -> Option<String> {
    let mut networks = state.cluster()?.networks.values();
    networks.find(|network| network.vni == vni).map(|network| network.name.clone())
}

pub(super) fn addresses(vteps: Vteps) -> Vec<String> {
    vteps.iter().map(|vtep| vtep.to_string()).collect()
}

/// The name of a device, or its ifindex if it is gone.
pub(super) fn device(ifindex: Ifindex) -> String {
    device_name(ifindex).unwrap_or_else(|| format!("#{ifindex}"))
}
