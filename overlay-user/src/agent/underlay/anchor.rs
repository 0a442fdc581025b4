//! The anchors: one fallback VXLAN device for each address family of the node.

use overlay_host::netlink::anchor::{Anchor, AnchorError, check_port};
use overlay_model::{
    cluster::Vteps,
    problem::ProblemCode,
    tables::{Anchors, Ifindex, state::State},
};

use super::UnderlayManager;
use crate::agent::{
    edge::HostNetwork,
    health::Health,
    reconciler::{Conflict, Findings},
};

impl UnderlayManager {
    /// Creates or repairs the anchor of each address family in `vteps`, and deletes the anchor of an unused family.
    /// Returns the anchors that exist.
    pub(in crate::agent) async fn ensure_anchors(
        &self,
        vteps: Vteps,
        state: &State,
        host: &dyn HostNetwork,
        findings: &mut Findings,
        health: &mut Health,
    ) -> Anchors {
        let before = state.underlay().map_or_else(Anchors::default, |underlay| underlay.anchors);
        let mut errors = Vec::new();
        let mut anchors = Anchors::default();
        for (anchor, is_needed, before, after) in [
            (Anchor::V4, vteps.v4().is_some(), before.v4, &mut anchors.v4),
            (Anchor::V6, vteps.v6().is_some(), before.v6, &mut anchors.v6),
        ] {
            match self.ensure_anchor(anchor, is_needed, before, host, findings).await {
                Ok(ifindex) => *after = ifindex,
                Err(error) => errors.push(format!("{}: {error}", anchor.name())),
            }
        }
        health.set(ProblemCode::Anchor, (!errors.is_empty()).then(|| errors.join("; ")));
        anchors
    }

    async fn ensure_anchor(
        &self,
        anchor: Anchor,
        is_needed: bool,
        before: Option<Ifindex>,
        host: &dyn HostNetwork,
        findings: &mut Findings,
    ) -> Result<Option<Ifindex>, AnchorError> {
        if !is_needed {
            host.remove_anchor(anchor).await?;
            return Ok(None);
        }
        let (ifindex, altered) = host.anchor(anchor, self.vxlan.port).await?;
        let deleted = before.is_some_and(|before| before != ifindex).then(|| "deleted".to_owned());
        for what in altered.into_iter().filter(|_| before.is_some()).chain(deleted) {
            findings.repaired_device("anchor", Conflict::new(anchor.name(), what));
        }
        Ok(Some(ifindex))
    }

    /// Repairs the anchors and looks for other VXLAN devices on our port. Returns whether the underlay changed.
    pub(in crate::agent) async fn audit_anchors(
        &mut self,
        state: &State,
        host: &dyn HostNetwork,
        findings: &mut Findings,
        health: &mut Health,
    ) -> bool {
        if let Ok(links) = host.links().await {
            // The check fails for a device that takes every VNI, but such a device cannot be up beside ours.
            self.is_port_shared = self.vxlan.shared || check_port(&links, self.vxlan.port).unwrap_or(true);
        }
        let Some(underlay) = state.underlay() else { return false };
        let anchors = self.ensure_anchors(underlay.vteps, state, host, findings, health).await;
        (anchors, self.is_port_shared) != (underlay.anchors, underlay.shared)
    }
}
