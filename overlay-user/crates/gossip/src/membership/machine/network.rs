//! Creating and deleting networks.

use std::collections::BTreeSet;

use overlay_common::Vni;
use overlay_model::cluster::error::MembershipError;

use super::Machine;
use crate::membership::{
    editable::Editable,
    record::{Definition, Key, NetworkRecord, Stamp},
    vni,
};

impl Machine {
    /// Creates a network. Does nothing if an identical one exists.
    ///
    /// # Errors
    ///
    /// Fails if the name or the VNI is in use, or the definition is invalid.
    pub fn create_network(
        &mut self,
        name: &str,
        vni: Option<Vni>,
        definition: Definition,
    ) -> Result<Vni, MembershipError> {
        if let Some(existing) = self.networks().get(name).map(|network| network.vni) {
            let current = self.known.index().definitions.get(name);
            // Neither what was added since its creation nor the version that created it counts as a difference.
            let is_same = current.is_some_and(|current| {
                let (reserved, label) = (current.reserved.clone(), current.label.clone());
                let (container_labels, policy) = (
                    current.container_labels,
                    definition.policy || current.container_labels && current.policy,
                );
                *current
                    == Definition {
                        vni: existing.get(),
                        reserved,
                        label,
                        container_labels,
                        policy,
                        ..definition
                    }
            });
            return if is_same && vni.is_none_or(|vni| vni == existing) {
                Ok(existing)
            } else {
                Err(MembershipError::NetworkExists { name: name.to_owned(), vni: existing })
            };
        }
        let definitions = &self.known.index().definitions;
        // A network that lost its VNI to another still exists.
        if let Some(existing) = definitions.get(name)
            && let Ok(vni) = Vni::new(existing.vni)
        {
            return Err(MembershipError::NetworkExists { name: name.to_owned(), vni });
        }
        if definitions.live().count() >= self.limits.networks {
            return Err(MembershipError::NetworkLimit(self.limits.networks));
        }
        if definition.policy {
            self.check_all_enforce()?;
        }
        self.check_settings(&Definition::default(), &definition)?;
        let networks = self.networks();
        let taken = |vni: Vni| networks.values().find(|network| network.vni == vni);
        let vni = match vni {
            Some(vni) => vni,
            None => vni::free_vni(name, |vni| taken(vni).is_some()).ok_or(MembershipError::NoVni)?,
        };
        if let Some(holder) = taken(vni) {
            return Err(MembershipError::VniTaken { vni, network: holder.name.clone() });
        }
        let network = Definition { vni: vni.get(), ..definition };
        if !network.is_valid() {
            return Err(MembershipError::NoSubnets);
        }
        // A node without route support may have deleted an earlier network of this name and left its routes behind.
        self.delete_routes(name)?;
        self.delete_policies(name)?;
        let first = self.changes.len();
        self.claim(&name.to_owned(), |stamp| NetworkRecord { stamp, network: Some(network), history: None })?;
        self.amend_lineages(first, |lineage| lineage.has_host_gateway = true);
        Ok(vni)
    }

    /// The networks whose gateway may stand for the host.
    pub(crate) fn with_host_gateway(&self) -> BTreeSet<String> {
        let networks = &self.known.index().definitions;
        let created_with_it = networks.entries().filter(|(name, record, _)| {
            networks.lineage(name, record).is_some_and(|lineage| lineage.has_host_gateway)
        });
        created_with_it.map(|(name, ..)| name.clone()).collect()
    }

    /// The stamp with which a network was deleted.
    pub(super) fn deletion_of(&self, name: &str) -> Option<&Stamp> {
        let latest = self.known.index().definitions.latest(name)?;
        latest.network.is_none().then_some(&latest.stamp)
    }

    /// Publishes the tombstone of an object that the deletion of its network has left behind.
    pub(super) fn delete_orphan<R: Editable>(&mut self, id: &R::Id, tombstone: &R, network: &str) {
        let first = self.changes.len();
        self.publish_edit_of_run(id, tombstone, 0);
        self.amend_lineages(first, |lineage| lineage.deleted_with = Some(network.to_owned()));
    }

    /// Sets the display name of a network.
    ///
    /// # Errors
    ///
    /// Fails if the network does not exist.
    pub fn label_network(&mut self, name: &str, label: &str) -> Result<(), MembershipError> {
        let definition = self.definition(name)?;
        if definition.label.as_deref() == Some(label) {
            return Ok(());
        }
        self.redefine(name, Definition { label: Some(label.to_owned()), ..definition })
    }

    /// Deletes a network that has no containers, with its services, routes and policies. Each node deletes its own host endpoint
    /// when it learns of the deletion.
    ///
    /// # Errors
    ///
    /// Fails if the network has containers or does not exist.
    pub fn delete_network(&mut self, name: &str) -> Result<(), MembershipError> {
        if self.known.index().definitions.get(name).is_none() {
            return Err(MembershipError::NoNetwork(name.to_owned()));
        }
        // Endpoints of offline nodes count too, because those nodes may return.
        if let Some((id, node)) = self.any_container(name) {
            let (id, node) = (id.clone(), node.to_owned());
            return Err(MembershipError::NetworkInUse { name: name.to_owned(), id, node });
        }
        let first = self.changes.len();
        self.delete_services(name)?;
        self.delete_routes(name)?;
        self.delete_policies(name)?;
        self.amend_lineages(first, |lineage| lineage.deleted_with = Some(name.to_owned()));
        let own: Vec<Key> = self.own().map(|(key, _)| key.clone()).collect();
        for key in own.into_iter().filter(|key| matches!(key, Key::Block(network, _) if network == name)) {
            self.publish(key, None);
        }
        #[cfg_attr(not(feature = "broken"), expect(unused_mut, reason = "only fault injection changes it"))]
        let mut stamp = self.stamp()?;
        #[cfg(feature = "broken")]
        if self.is_broken {
            stamp.count = 0;
        }
        let record = NetworkRecord { stamp, network: None, history: None };
        self.publish_edit(&name.to_owned(), &record);
        self.delete_orphaned_host_endpoints();
        Ok(())
    }
}
