//! Creating and deleting networks.
//!
//! A network that is created without a routing mode is translated, but only in a cluster that 0.5.0 or later has founded.
//! An upgrade therefore never sends traffic to another port.
//!
//! Outside a swarm, each Docker engine creates and removes a network on its own. A *hold* records that an engine uses it.

use std::collections::BTreeSet;

use overlay_common::Vni;
use overlay_model::cluster::error::MembershipError;

use super::Machine;
use crate::membership::{
    endpoints::delete_orphaned_host_endpoints,
    record::{Definition, HoldRecord, Key, NetworkRecord, Record, Stamp},
    resolve, vni,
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
        if let Some(existing) = self.local.networks().get(name).map(|network| network.vni) {
            let current = self.local.known().index().definitions.get(name);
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
        let definitions = &self.local.known().index().definitions;
        // A network that lost its VNI to another still exists.
        if let Some(existing) = definitions.get(name)
            && let Ok(vni) = Vni::new(existing.vni)
        {
            return Err(MembershipError::NetworkExists { name: name.to_owned(), vni });
        }
        if definitions.live().count() >= self.local.limits().networks {
            return Err(MembershipError::NetworkLimit(self.local.limits().networks));
        }
        if definition.policy {
            self.local.check_all_enforce()?;
        }
        self.local.check_settings(&Definition::default(), &definition)?;
        let networks = self.local.networks();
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
        let first = self.local.pending_changes();
        self.local.claim(&name.to_owned(), |stamp| NetworkRecord {
            stamp,
            network: Some(network),
            history: None,
        })?;
        self.local.amend_lineages(first, |lineage| lineage.has_host_gateway = true);
        Ok(vni)
    }

    /// Like `create_network`. Without `has_routing`, the network gets the default routing mode.
    #[doc(hidden)]
    pub fn create_routed_network(
        &mut self,
        name: &str,
        vni: Option<Vni>,
        mut definition: Definition,
        has_routing: bool,
    ) -> Result<Vni, MembershipError> {
        if self.is_translated_by_default(name) && !definition.translated {
            // A repeated request succeeds with and without `vxlan`, which was the former default.
            let vni = self.create_network(name, vni, Definition { translated: true, ..definition })?;
            if has_routing {
                let current = self.local.definition(name)?;
                self.redefine(name, Definition { translated: false, ..current })?;
            }
            return Ok(vni);
        }
        if !has_routing && self.local.known().index().definitions.get(name).is_none() {
            definition.translated = !definition.encrypted && self.local.founding().is_some();
        }
        let first = self.local.pending_changes();
        let vni = self.create_network(name, vni, definition)?;
        self.local.amend_lineages(first, |lineage| lineage.has_routing = has_routing);
        Ok(vni)
    }

    /// Whether a network is translated only because that is the default, which yields to any other setting.
    #[doc(hidden)]
    pub fn is_translated_by_default(&self, name: &str) -> bool {
        let networks = &self.local.known().index().definitions;
        let lineage = networks.latest(name).and_then(|record| networks.lineage(&name.to_owned(), record));
        self.local.founding().is_some()
            && networks.get(name).is_some_and(|network| network.translated && !network.direct)
            && !lineage.is_some_and(|lineage| lineage.has_routing || lineage.settings.contains_key("routing"))
    }

    /// The networks whose gateway may stand for the host.
    pub(crate) fn with_host_gateway(&self) -> BTreeSet<String> {
        let networks = &self.local.known().index().definitions;
        let created_with_it = networks.entries().filter(|(name, record, _)| {
            networks.lineage(name, record).is_some_and(|lineage| lineage.has_host_gateway)
        });
        created_with_it.map(|(name, ..)| name.clone()).collect()
    }

    /// Deletes a network that has no containers, with its services, routes and policies. Each node deletes its own host endpoint
    /// when it learns of the deletion.
    ///
    /// # Errors
    ///
    /// Fails if the network has containers or does not exist.
    pub fn delete_network(&mut self, name: &str) -> Result<(), MembershipError> {
        if self.local.known().index().definitions.get(name).is_none() {
            return Err(MembershipError::NoNetwork(name.to_owned()));
        }
        // Endpoints of offline nodes count too, because those nodes may return.
        if let Some((id, node)) = self.local.any_container(name) {
            let (id, node) = (id.clone(), node.to_owned());
            return Err(MembershipError::NetworkInUse { name: name.to_owned(), id, node });
        }
        let first = self.local.pending_changes();
        self.delete_services(name)?;
        self.delete_routes(name)?;
        self.delete_policies(name)?;
        self.local.amend_lineages(first, |lineage| lineage.deleted_with = Some(name.to_owned()));
        let own: Vec<Key> = self.local.own().map(|(key, _)| key.clone()).collect();
        for key in own.into_iter().filter(|key| matches!(key, Key::Block(network, _) if network == name)) {
            self.local.publish(key, None);
        }
        #[cfg_attr(not(feature = "broken"), expect(unused_mut, reason = "only fault injection changes it"))]
        let mut stamp = self.local.stamp()?;
        #[cfg(feature = "broken")]
        if self.is_broken {
            stamp.count = 0;
        }
        let record = NetworkRecord { stamp, network: None, history: None };
        self.local.publish_edit(&name.to_owned(), &record);
        delete_orphaned_host_endpoints(&mut self.local);
        Ok(())
    }

    /// Records that this node's engine uses a network. `is_creator`: it has just created it.
    ///
    /// # Errors
    ///
    /// Fails if the network does not exist.
    pub fn hold_network(&mut self, name: &str, is_creator: bool) -> Result<(), MembershipError> {
        self.local.definition(name)?;
        let latest = resolve::latest_network(self.local.known(), name);
        let created =
            latest.filter(|_| is_creator || self.is_as_created(name)).map(|record| record.stamp.clone());
        self.local.publish(Key::Hold(name.to_owned()), Some(Record::Hold(HoldRecord { created })));
        Ok(())
    }

    /// Ends this node's hold. Returns whether the network may be deleted: no other engine uses it, and no operator has
    /// created or configured it.
    pub fn release_network(&mut self, name: &str) -> bool {
        self.end_hold(name).is_some_and(|created| self.is_unused(name, &created))
    }

    /// Ends this node's hold. Returns the stamp of the definition if an engine has created the network with it.
    pub(crate) fn end_hold(&mut self, name: &str) -> Option<Stamp> {
        let latest = resolve::latest_network(self.local.known(), name).map(|record| record.stamp.clone());
        let (key, created) = (Key::Hold(name.to_owned()), latest.filter(|_| self.is_as_created(name)));
        if self.local.publishes(&key) {
            self.local.publish(key, None);
        }
        created
    }

    /// Whether a network still has the definition with this stamp, no hold, and no object of an operator.
    pub(crate) fn is_unused(&self, name: &str, created: &Stamp) -> bool {
        resolve::latest_network(self.local.known(), name).is_some_and(|latest| latest.stamp == *created)
            && self.holds(name).next().is_none()
            && resolve::of_network(self.local.known(), name).next().is_none()
            && self.local.services().all(|(id, service)| id.network() != name || service.managed)
            && self.local.known().index().routes.live().all(|(route, _)| route.other(name).is_none())
    }

    /// Whether an engine created the network, and its definition has not changed since.
    fn is_as_created(&self, name: &str) -> bool {
        resolve::latest_network(self.local.known(), name)
            .is_some_and(|latest| self.holds(name).any(|hold| hold.created.as_ref() == Some(&latest.stamp)))
    }

    /// The holds of all nodes, including those that are offline.
    fn holds(&self, name: &str) -> impl Iterator<Item = &HoldRecord> {
        let key = Key::Hold(name.to_owned());
        self.local.known().record_sets().filter_map(move |(_, set)| {
            if let Record::Hold(hold) = set.records().get(&key)? { Some(hold) } else { None }
        })
    }
}
