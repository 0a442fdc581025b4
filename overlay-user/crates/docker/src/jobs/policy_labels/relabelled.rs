//! Remembers which services got their labels after they had joined a network. Their tasks did not start with those labels.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::snapshot::SwarmView;

#[derive(Default)]
pub(super) struct Relabelled {
    last: Option<Arc<SwarmView>>,
    /// The IDs of the networks in which each service has had other labels.
    networks: BTreeMap<String, BTreeSet<String>>,
}

impl Relabelled {
    pub(super) fn observe(&mut self, view: &Arc<SwarmView>) {
        let Some(last) = self.last.replace(Arc::clone(view)) else { return };
        let relabelled = view.services.specs.iter().filter_map(|(name, now)| {
            let before = last.services.specs.get(name)?;
            let earlier =
                if before.labels == now.labels { self.networks.get(name)? } else { &before.networks };
            Some((name.clone(), earlier & &now.networks))
        });
        self.networks = relabelled.collect();
    }

    pub(super) fn contains(&self, service: &str, network: &str) -> bool {
        self.networks.get(service).is_some_and(|networks| networks.contains(network))
    }
}
