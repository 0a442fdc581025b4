//! Chooses and saves the paths to nodes behind NAT, and probes them inside WireGuard.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
};

use overlay_common::{MacAddr, alias, map::MAX_VTEPS, vxlan};
use overlay_model::{
    cluster::Node,
    nat::{self, Choice, Choices, Responder},
    paths::state::NAT,
    tables::{
        event::{NextHop, Underlay},
        state::State,
    },
};
use overlay_probe::{ProbeSpec, Probes, Tunnel};
use overlay_util::state_file::StateFile;

/// The outer headers of VXLAN over IPv4, and those that WireGuard adds.
const VXLAN: u16 = 50;
const WIREGUARD: u16 = 60;

/// The chosen paths. They are saved, so that a restart during an outage does not fail over.
pub(super) struct NatPaths {
    file: StateFile,
    choices: Choices,
    /// Why the file is outdated.
    save_error: Option<String>,
}

impl NatPaths {
    pub(super) fn open(state_dir: &Path) -> Self {
        let file = NAT.at(state_dir);
        let choices = file.read(|text| serde_json::from_slice(text).ok()).ok().flatten().unwrap_or_default();
        Self { file, choices, save_error: None }
    }

    pub(super) fn save_error(&self) -> Option<String> {
        self.save_error.clone()
    }

    /// Applies the probe results, and writes the choices to `underlay`.
    pub(super) fn choose(&mut self, underlay: &mut Underlay, state: &State, probes: &Probes) {
        let before = self.choices.clone();
        let nodes = state.cluster().into_iter().flat_map(|cluster| cluster.nodes.values());
        for node in nodes.filter(|node| node.name != state.node_name()) {
            let Some(among) = State::candidates(underlay.vteps, node) else { continue };
            let previous = self.choices.remove(&node.name);
            let choice = Choice::next(previous, among, |ip| responder(probes, ip, node));
            if let Some(path) = choice.filter(|_| choice != previous).map(|choice| choice.path) {
                tracing::info!(node = node.name, ?path, "chose the path of unencrypted networks");
            }
            self.choices.extend(choice.map(|choice| (node.name.clone(), choice)));
        }
        if let Some(cluster) = state.cluster().filter(|_| self.choices.len() > MAX_VTEPS as usize) {
            self.choices.retain(|name, _| cluster.nodes.contains_key(name));
        }
        if self.choices != before {
            self.save();
        }
        underlay.nat_paths.clone_from(&self.choices);
    }

    pub(super) fn save(&mut self) {
        let text = serde_json::to_vec(&self.choices).map_err(Into::into);
        let error = text.and_then(|text| self.file.write(&text)).err();
        self.save_error = error.map(|error| format!("cannot write {}: {error}", self.file.path().display()));
    }

    /// Whether a node has replied at its private address.
    pub(super) fn is_private(&self, node: &str) -> bool {
        self.choices.get(node).is_some_and(|choice| choice.path == nat::Path::Private)
    }
}

fn responder(probes: &Probes, ip: IpAddr, node: &Node) -> Responder {
    let status = probes.status(ip);
    match status.responder {
        None => Responder::None,
        Some(alias) if alias == alias::of(&node.name) => Responder::Node { is_settled: status.is_settled },
        Some(_) => Responder::Other,
    }
}

/// Whether a node itself replies at this address now.
pub(in crate::agent) fn replies_at(probes: &Probes, ip: IpAddr, node: &Node) -> bool {
    matches!(responder(probes, ip, node), Responder::Node { .. }) && !probes.status(ip).is_blocked
}

/// Whether no path for unencrypted networks works, or can be expected to.
pub(super) fn is_blocked(underlay: &Underlay, state: &State, probes: &Probes, node: &Node) -> bool {
    let has_failed = |ip: IpAddr| {
        let is_other = node.nat.is_behind() && responder(probes, ip, node) == Responder::Other;
        is_other || probes.status(ip).is_blocked || !underlay.next_hops.contains_key(&ip)
    };
    match state.unencrypted_destination(underlay, node) {
        Some(ip) => has_failed(ip),
        None => State::probed_candidates(underlay, node).all(has_failed),
    }
}

/// Adds the paths that are probed only because of NAT: the candidates, and the aliases.
pub(super) fn add_paths(
    underlay: &Underlay,
    state: &State,
    probes: &Probes,
    specs: &mut BTreeMap<IpAddr, ProbeSpec>,
) {
    let spec =
        |length| ProbeSpec { length, supports_probes: true, probes_checksums: false, has_anchor: false };
    let mut peers = BTreeSet::new();
    for node in state.nat_peers(underlay.vteps) {
        for ip in State::probed_candidates(underlay, node) {
            if let Some(next_hop) = underlay.next_hops.get(&ip) {
                specs.entry(ip).or_insert_with(|| spec(next_hop.inner_mtu));
            }
        }
        if let Some(alias) = tunnelled(underlay, state, node) {
            let mtu = outer_hop(underlay, state, node).inner_mtu + VXLAN;
            let has_anchor = underlay.anchors.v4.is_some();
            specs.insert(alias, ProbeSpec { has_anchor, ..spec(vxlan::encrypted_inner_mtu(alias, mtu)) });
            peers.insert(alias);
        }
    }
    let device = underlay.wireguard.active.filter(|_| !peers.is_empty());
    probes.set_tunnel(device.map(|device| Tunnel { device, source: alias::of(state.node_name()), peers }));
}

/// Gives each alias a next hop, of which the programs use only the MTU.
pub(super) fn add_alias_hops(underlay: &mut Underlay, state: &State, probes: &Probes) {
    for node in state.nat_peers(underlay.vteps) {
        if let Some(alias) = tunnelled(underlay, state, node) {
            let outer = outer_hop(underlay, state, node);
            let status = probes.status(alias);
            let probed = status.mtu.map_or(u16::MAX, |mtu| mtu.saturating_add(WIREGUARD));
            // The probes are padded, so they cannot confirm the last bytes.
            let fits = probed >= vxlan::encrypted_inner_mtu(alias, outer.inner_mtu + VXLAN) + WIREGUARD;
            let inner_mtu = if fits { outer.inner_mtu } else { probed };
            underlay
                .next_hops
                .insert(alias, NextHop { mac: None, inner_mtu, multipath: Vec::new(), ..outer });
        }
    }
}

/// A node's alias, while there is a WireGuard device to reach it through.
pub(in crate::agent) fn tunnelled(underlay: &Underlay, state: &State, node: &Node) -> Option<IpAddr> {
    state.alias(underlay.vteps, node).filter(|_| underlay.wireguard.active.is_some())
}

/// The next hop of WireGuard's own packets. A node behind a router needs no route to its private address.
fn outer_hop(underlay: &Underlay, state: &State, node: &Node) -> NextHop {
    let addresses = [state.unencrypted_destination(underlay, node), node.nat.public_address];
    let routed = addresses.into_iter().flatten().find_map(|ip| underlay.next_hops.get(&ip));
    routed.cloned().unwrap_or_else(|| NextHop {
        ifindex: underlay.ifindex,
        via: alias::NONE.into(),
        mac: None,
        source_mac: MacAddr::ZERO,
        inner_mtu: vxlan::inner_mtu(underlay.vteps.first(), underlay.mtu),
        multipath: Vec::new(),
    })
}
