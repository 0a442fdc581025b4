//! Incremental updates of the view, at a cost proportional to the change.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::{
    cluster::{Endpoint, EndpointChanges, EndpointId, NamedBackends, ServiceChanges},
    names,
};

use super::{
    index::Touched,
    known::Known,
    limits::Limits,
    resolve::{self, NodeSummary, Resolved, View, Visible},
};
use crate::membership::record::Key;

/// The result of updating a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ViewUpdate {
    /// Only these endpoints and services changed; both may be empty.
    Some(EndpointChanges, ServiceChanges),
    /// Anything may have changed.
    All,
}

/// A view that is kept up to date.
#[derive(Clone, Debug, Default)]
pub struct TrackedView {
    view: View,
    /// The nodes whose claims are included; `None` before the first update.
    visible: Option<Vec<String>>,
    /// Whether more endpoints were published than the limit allows.
    is_full: bool,
    /// The open names of the policies.
    open_names: BTreeSet<String>,
}

impl TrackedView {
    /// The view as of the last update.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Updates the view from the known records.
    pub(super) fn update(
        &mut self,
        known: &Known,
        visible: &Visible<'_>,
        limits: Limits,
        touched: Touched,
    ) -> ViewUpdate {
        let is_full = known.index().endpoints() > limits.endpoints;
        let names = || visible.iter().map(|(name, _)| *name);
        let nodes = self.view.cluster.nodes.values().map(NodeSummary::of);
        let same_nodes =
            self.visible.as_ref().is_some_and(|before| names().eq(before.iter().map(String::as_str)))
                && resolve::nodes(known, visible).eq(nodes)
                && resolve::dead_nodes(known, visible, &self.view.cluster) == self.view.cluster.dead_nodes;
        let was_full = std::mem::replace(&mut self.is_full, is_full);
        // Over the limit, the outcome for one endpoint depends on all the others.
        if let Touched::Some { endpoints, services } = touched
            && same_nodes
            && !is_full
            && !was_full
            && let resolved = resolve::resolve_subset(known, visible, &self.view.cluster.networks, endpoints)
            && !self.changes_policies(&resolved)
        {
            let (changes, affects_services) = self.apply_resolved(known, resolved);
            let services = if services || affects_services {
                resolve::services(known, limits, &mut self.view)
            } else {
                ServiceChanges::new()
            };
            if !services.keys().any(|id| self.open_names.contains(id.name())) {
                return ViewUpdate::Some(changes, services);
            }
        }
        self.visible = Some(names().map(str::to_owned).collect());
        self.view = resolve::view(known, visible, limits);
        self.open_names = resolve::open_names(known);
        ViewUpdate::All
    }

    /// Whether the policy of some container's labels changes, or a container with an open name does.
    fn changes_policies(&self, resolved: &Resolved) -> bool {
        let has_open_name =
            |endpoint: &Endpoint| self.open_names.iter().any(|name| names::has(endpoint, name));
        resolved.endpoints.iter().any(|(id, after)| {
            let (before, after) = (self.view.cluster.endpoints.get(id), after.as_ref());
            before.and_then(Endpoint::label_policy) != after.and_then(Endpoint::label_policy)
                || before != after && before.into_iter().chain(after).any(has_open_name)
        })
    }

    /// Applies resolved endpoints. Returns those that changed, and whether a service may be affected.
    fn apply_resolved(
        &mut self,
        known: &Known,
        Resolved { mut endpoints, conflicts: refused }: Resolved,
    ) -> (EndpointChanges, bool) {
        let before = self.view.conflicts.len();
        let is_unaffected = |key: &Key| key.endpoint().is_none_or(|id| !endpoints.contains_key(id));
        self.view.conflicts.retain(|refused| is_unaffected(&refused.key));
        if !refused.is_empty() || self.view.conflicts.len() != before {
            self.view.conflicts.extend(refused);
            self.view.conflicts.sort_unstable();
        }
        let all = &mut self.view.cluster.endpoints;
        endpoints.retain(|id, endpoint| all.get(id) != endpoint.as_ref());
        let before = endpoints.keys().filter_map(|id| all.get(id));
        let named =
            NamedBackends::of(known.index().services.live().map(|(id, stored)| (id, &stored.service)));
        let affects_services = before
            .chain(endpoints.values().flatten())
            .any(|endpoint| resolve::collides_with_vip(known, endpoint) || named.concerns(endpoint));
        apply(&endpoints, all);
        (endpoints, affects_services)
    }
}

/// Applies endpoint changes to a map.
pub fn apply(changes: &EndpointChanges, endpoints: &mut BTreeMap<EndpointId, Endpoint>) {
    for (id, endpoint) in changes {
        match endpoint {
            Some(endpoint) => _ = endpoints.insert(id.clone(), endpoint.clone()),
            None => _ = endpoints.remove(id),
        }
    }
}
