//! When a node leaves another network plugin, and which plugin carries the traffic with each other node. Pure.

use overlay_model::problem::Finding;

use super::{node::NodeFacts, view::View};

impl View {
    fn is_announced(&self) -> bool {
        self.objects.node(&self.name).is_some_and(NodeFacts::is_announced)
    }

    /// Whether flannel carries the traffic with another node. Both decide alike, because each drops our packets from a node
    /// that is not announced.
    pub(super) fn reaches_through_flannel(&self, other: &NodeFacts) -> bool {
        self.settings.migrate_from_flannel
            && !self.protection().encrypts
            && !(self.is_announced() && other.is_announced())
    }

    /// The finding that keeps this node on flannel. A node that has moved already keeps working.
    pub(super) fn refused_migration(&self) -> Option<Finding> {
        let flannel = self.objects.node(&self.name).filter(|node| !node.is_announced())?.flannel.as_ref()?;
        flannel.loses_encryption(&self.settings, self.protection())
    }

    /// Why the node's pods are still those of the other plugin, with the remedy.
    pub(super) fn obstacle(&self) -> Option<String> {
        let refusal = self.refused_migration().map(|finding| (finding.message, finding.fix));
        let device = self.foreign_device().filter(|_| !self.is_announced());
        let (message, fix) = refusal.or(device.map(|problem| (problem.message, problem.fix)))?;
        Some(format!("{message}; {fix}"))
    }

    /// Whether the other nodes may send us the pod CIDR's traffic. In a migration, flannel carries it until we can.
    pub(super) fn may_announce(&self) -> bool {
        let is_early = self.settings.migrate_from_flannel && !self.own.is_up && !self.is_announced();
        !is_early && self.obstacle().is_none()
    }
}
