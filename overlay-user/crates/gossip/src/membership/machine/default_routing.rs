//! The routing mode of a network that is created without one: translation, but only in a cluster that 0.5.0 or later has
//! founded. So no upgrade sends traffic to another port.
//!
//! Every member repeats the founding, which thus outlives the founder.

use overlay_common::Vni;
use overlay_model::cluster::error::MembershipError;

use super::{Machine, earlier::Since};
use crate::membership::record::{Definition, Member};

impl Machine {
    /// Founds the cluster at the first start of a seed, unless that has found an earlier version there.
    pub(crate) fn found(&mut self) {
        if self.check_all_support("translation", Since::V0_5).is_ok() {
            let founded = Some(self.count);
            self.announce_member(|own| Member { founded, ..own });
            self.announce_founding();
        }
    }

    pub(super) fn announce_founding(&mut self) {
        let founded = self.founding();
        if self.known.member(&self.name).is_some_and(|own| own.founded != founded) {
            self.announce_member(|own| Member { founded, ..own });
        }
    }

    /// The count at which the cluster was founded. A seed that has lost its state claims that too, and any older network
    /// refutes it.
    fn founding(&self) -> Option<u64> {
        let founded =
            self.known.record_sets().filter_map(|(node, _)| self.known.member(node)?.founded).min()?;
        self.known
            .index()
            .definitions
            .entries()
            .all(|(_, record, _)| record.stamp.count >= founded)
            .then_some(founded)
    }

    /// Whether a network is translated only because that is the default, which yields to any other setting.
    #[doc(hidden)]
    pub fn is_translated_by_default(&self, name: &str) -> bool {
        let networks = &self.known.index().definitions;
        let lineage = networks.latest(name).and_then(|record| networks.lineage(&name.to_owned(), record));
        self.founding().is_some()
            && networks.get(name).is_some_and(|network| network.translated && !network.direct)
            && !lineage.is_some_and(|lineage| lineage.has_routing || lineage.settings.contains_key("routing"))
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
                let current = self.definition(name)?;
                self.redefine(name, Definition { translated: false, ..current })?;
            }
            return Ok(vni);
        }
        if !has_routing && self.known.index().definitions.get(name).is_none() {
            definition.translated = !definition.encrypted && self.founding().is_some();
        }
        let first = self.changes.len();
        let vni = self.create_network(name, vni, definition)?;
        self.amend_lineages(first, |lineage| lineage.has_routing = has_routing);
        Ok(vni)
    }
}
