//! Compares what this node assumes with what the API server says. Pure.
//!
//! The audit compares the kernel with our tables. It cannot see a Pod or a Node that is missing from those tables, or that
//! contradicts them.

mod local_pods;
mod nodes;

use std::time::Instant;

use overlay_model::problem::Finding;

pub(super) use self::local_pods::{Detached, LocalPod, LocalPodObject};
use super::view::View;

/// The contradictions that break or endanger traffic.
pub(super) fn compare(view: &View, now: Instant) -> Vec<Finding> {
    let pods = view.foreign_pods(now).map(|(key, pod)| pod.finding(key));
    let own = view.objects.node(&view.name);
    pods.chain(nodes::shared_address(view))
        .chain(nodes::addresses_in_pod_cidrs(view))
        .chain(
            own.and_then(|node| node.flannel.as_ref()?.loses_encryption(&view.settings, view.protection())),
        )
        .collect()
}
