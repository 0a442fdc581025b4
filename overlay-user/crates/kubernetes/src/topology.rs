//! Selects the backends of a service port on this node by readiness, traffic policy and topology hints, as kube-proxy
//! does (`CategorizeEndpoints`). The `EndpointSlice` controller turns `trafficDistribution` into hints.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use overlay_model::cluster::{Backends, Protocol};

use super::slice::{Backend, Hint, Hints};

/// Where this node is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location<'a> {
    pub(super) name: &'a str,
    /// Empty if it has none.
    pub(super) zone: &'a str,
    /// Its `InternalIP` addresses.
    pub(super) ips: &'a [IpAddr],
    /// Whether it enforces NetworkPolicies.
    pub(super) enforces_policies: bool,
}

/// The serving endpoints of a service port. One may be listed twice while it moves between slices.
pub(super) struct Candidates<'a>(pub(super) Vec<(SocketAddr, &'a Backend)>);

impl Candidates<'_> {
    /// The backends under the traffic policy `Local` or `Cluster`. Terminating ones are used only if none is ready.
    pub(super) fn select(&self, node: Location<'_>, is_local: bool, protocol: Protocol) -> Backends {
        let is_allowed = |backend: &Backend| !is_local || backend.node == node.name;
        let hinted = || {
            self.hinted(|hints| hints.for_nodes.as_deref(), node.name)
                .or_else(|| self.hinted(|hints| hints.for_zones.as_deref(), node.zone))
        };
        let active = (if is_local { None } else { hinted() })
            .or_else(|| self.matching(|backend| backend.is_ready && is_allowed(backend)))
            .or_else(|| self.matching(is_allowed))
            .unwrap_or_default();
        // A TCP connection keeps its backend in any case.
        let others =
            self.0.iter().map(|(at, _)| *at).filter(|at| protocol != Protocol::Tcp && !active.contains(at));
        Backends {
            draining: others.collect(),
            drops: active.is_empty() && !self.0.is_empty(),
            active: active.into_iter().collect(),
        }
    }

    /// The ready endpoints that are hinted for `name`. Hints count only if every ready endpoint has some.
    fn hinted(&self, kind: fn(&Hints) -> Option<&[Hint]>, name: &str) -> Option<BTreeSet<SocketAddr>> {
        let has_hint = |backend: &Backend, matches: &dyn Fn(&Hint) -> bool| {
            backend.hints.as_deref().and_then(kind).unwrap_or_default().iter().any(matches)
        };
        if self.0.iter().any(|(_, backend)| backend.is_ready && !has_hint(backend, &|_| true)) {
            return None;
        }
        self.matching(|backend| backend.is_ready && has_hint(backend, &|hint| hint.name == name))
    }

    /// `None` if no endpoint matches.
    fn matching(&self, matches: impl Fn(&Backend) -> bool) -> Option<BTreeSet<SocketAddr>> {
        let found = self.0.iter().filter(|(_, backend)| matches(backend)).map(|(at, _)| *at);
        Some(found.collect::<BTreeSet<_>>()).filter(|found| !found.is_empty())
    }
}
