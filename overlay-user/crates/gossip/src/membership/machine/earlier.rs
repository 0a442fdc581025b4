//! Living with nodes that run an earlier version.

use overlay_model::cluster::error::MembershipError;

use super::Machine;
use crate::membership::{
    liveness::Alive,
    record::{Definition, Key, NetworkRecord, NodeRecord, Record},
};

/// A release that added something which all nodes must know.
#[derive(Clone, Copy)]
pub(super) enum Since {
    V0_3,
    V0_4,
    V0_5,
}

pub(super) fn is_earlier(node: &NodeRecord, than: Since) -> bool {
    let earlier: &[&str] = match than {
        Since::V0_3 => &["0.0.", "0.1.", "0.2."],
        Since::V0_4 => &["0.0.", "0.1.", "0.2.", "0.3."],
        Since::V0_5 => &["0.0.", "0.1.", "0.2.", "0.3.", "0.4."],
    };
    earlier.iter().any(|series| node.version.starts_with(series))
}

impl Machine {
    /// Refuses the settings that a network gains while a node would ignore them.
    pub(super) fn check_settings(
        &self,
        before: &Definition,
        after: &Definition,
    ) -> Result<(), MembershipError> {
        if after.dns && !before.dns {
            self.check_all_support("DNS", Since::V0_3)?;
        }
        if after.forwarding && !before.forwarding {
            self.check_all_support("--publish", Since::V0_4)?;
        }
        Ok(())
    }

    /// Refuses a feature while a node runs an earlier version.
    pub(super) fn check_all_support(
        &self,
        feature: &'static str,
        since: Since,
    ) -> Result<(), MembershipError> {
        let mut earlier = self.known.record_sets().filter(|(node, set)| {
            *node != self.name && set.node().is_some_and(|node| is_earlier(node, since))
        });
        let found = earlier.find(|(node, _)| self.alive(node) < Alive::Gone);
        found.map_or(Ok(()), |(node, _)| Err(MembershipError::NotSupported(node.to_owned(), feature)))
    }

    /// Such a node updates a network without the settings that it does not know. This adds them again from this node's
    /// replica. The stamp stays, so that a concurrent update or deletion wins.
    pub(super) fn restore_network_settings(&mut self) {
        let networks = self.known.index().definitions.entries();
        let restored = networks.filter_map(|(name, record, replicas)| {
            let author = self.known.node(&record.stamp.node).filter(|node| is_earlier(node, Since::V0_4))?;
            let own = replicas.get(self.name.as_str()).filter(|own| own.stamp < record.stamp)?;
            let (before, after) = own.network.as_ref().zip(record.network.as_ref())?;
            let mut network = Definition { forwarding: before.forwarding, ..after.clone() };
            if is_earlier(author, Since::V0_3) {
                network = Definition {
                    translated: before.translated && before.direct == after.direct && !after.encrypted,
                    publish: before.publish,
                    endpoint_routes: before.endpoint_routes,
                    dns: before.dns && !after.gateways.is_empty(),
                    container_labels: before.container_labels,
                    ..network
                };
            }
            let is_changed = before.vni == after.vni && network != *after;
            is_changed.then(|| (name.clone(), NetworkRecord { network: Some(network), ..record.clone() }))
        });
        for (name, record) in restored.collect::<Vec<_>>() {
            self.publish(Key::Network(name), Some(Record::Network(record)));
        }
    }
}
