//! The nodes of the view.

use std::net::IpAddr;

use overlay_model::{
    cluster::{Cluster, DeadNode, Node, NodeKind, NodePort, Vteps, policy::Policy},
    nat::Nat,
    wireguard::NodeKey,
};

use super::view::Visible;
use crate::membership::{
    known::Known,
    record::{Key, Mode, Record},
};

/// A `Node` that borrows its fields, so that a comparison allocates nothing.
#[derive(PartialEq, Eq)]
pub(in crate::membership) struct NodeSummary<'k> {
    pub(super) name: &'k str,
    vteps: Vteps,
    addresses: &'k [IpAddr],
    taken_ports: &'k [NodePort],
    keys: &'k [NodeKey],
    revoked: bool,
    nat: Nat,
}

impl<'k> NodeSummary<'k> {
    pub(in crate::membership) fn of(node: &'k Node) -> Self {
        let Node { name, addresses, taken_ports, keys, .. } = node;
        Self { name, vteps: node.vteps, addresses, taken_ports, keys, revoked: node.revoked, nat: node.nat }
    }

    pub(super) fn to_node(&self) -> Node {
        Node {
            name: self.name.to_owned(),
            vteps: self.vteps,
            addresses: self.addresses.to_vec(),
            taken_ports: self.taken_ports.to_vec(),
            kind: NodeKind::Agent,
            keys: self.keys.to_vec(),
            revoked: self.revoked,
            nat: self.nat,
        }
    }
}

/// The visible nodes.
pub(in crate::membership) fn nodes<'k>(
    known: &'k Known,
    visible: &Visible<'k>,
) -> impl Iterator<Item = NodeSummary<'k>> {
    visible.iter().filter_map(|(name, set)| {
        let (record, revoked) = (set.node()?, known.index().is_revoked(name));
        let vteps = Vteps::of(record.vteps.iter().copied())?;
        Some(NodeSummary {
            name,
            vteps,
            nat: record.checked_nat(vteps),
            addresses: &record.addresses,
            taken_ports: &record.taken_ports,
            keys: if revoked { &[] } else { &record.wireguard },
            revoked,
        })
    })
}

/// The nodes that have not left, and that a cluster lacks.
pub(crate) fn absent_nodes(known: &Known, cluster: &Cluster) -> Vec<Node> {
    let absent = known.record_sets().filter(|(name, set)| {
        !cluster.nodes.contains_key(*name) && set.node().is_some_and(|node| node.mode != Mode::Leaving)
    });
    nodes(known, &absent.collect::<Vec<_>>()).map(|node| node.to_node()).collect()
}

/// See `Cluster::dead_nodes`.
pub(in crate::membership) fn dead_nodes(
    known: &Known,
    visible: &Visible<'_>,
    cluster: &Cluster,
) -> Vec<DeadNode> {
    if !cluster.policies.values().any(Policy::denies) {
        return Vec::new();
    }
    let ports = |entry| {
        let (Key::Endpoint(id), Record::Endpoint(record)): (&Key, &Record) = entry else { return None };
        (!record.host_ports.is_empty()).then(|| (id.network().to_owned(), record.host_ports.clone()))
    };
    let hidden =
        known.record_sets().filter(|(node, _)| visible.binary_search_by_key(node, |(name, _)| name).is_err());
    let dead = hidden.filter_map(|(_, set)| {
        let node = set.node().filter(|node| node.mode != Mode::Leaving)?;
        let addresses = [&node.vteps[..], &node.addresses, node.nat.public_address.as_slice()].concat();
        Some(DeadNode { addresses, host_ports: set.records().iter().filter_map(ports).collect() })
    });
    dead.collect()
}
