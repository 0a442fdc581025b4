//! Finds our labels on containers that have no endpoint of ours, to which the labels could apply.

use std::iter::successors;

use overlay_model::{
    cluster::PUBLISH_LABEL,
    problem::{Problem, ProblemCode},
};
use overlay_util::words::quoted;

use super::Reviewed;
use crate::{
    engine::{ALLOW_IPS_LABEL, Container},
    jobs::is_like_rule_label,
};

impl Reviewed<'_> {
    pub(super) fn misplaced_labels(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        // The managers report the labels of tasks.
        for container in self.view.running.iter().filter(|it| it.service.is_none() && !self.is_attached(it)) {
            for (key, value) in &container.all_labels {
                let Some(code) = code_of(key) else { continue };
                let fault =
                    format!("label {} of container {} has no effect", quoted(key), quoted(&container.name));
                found.push(match self.network_owner(container) {
                    Some(owner) if owner.all_labels.get(key) == Some(value) => continue,
                    Some(owner) => {
                        let owner = quoted(&owner.name);
                        Problem::new(
                            code,
                            format!("{fault}: it shares the network namespace of container {owner}"),
                        )
                        .with_fix(format!("move the label to container {owner}"))
                    }
                    None => Problem::new(
                        ProblemCode::OptionIgnored,
                        format!("{fault}: it is in no network of this driver"),
                    )
                    .with_fix("connect the container to such a network, or remove the label"),
                });
            }
        }
        found
    }

    fn is_attached(&self, container: &Container) -> bool {
        self.stored.networks.keys().any(|id| container.configured_networks.contains(id))
    }

    /// The attached container whose network namespace a container shares, directly or through other containers.
    fn network_owner<'c>(&'c self, container: &'c Container) -> Option<&'c Container> {
        let all = || self.view.running.iter().map(|it| &**it);
        let owners = successors(Some(container), |sharer| {
            let owner = sharer.network_owner.as_ref()?;
            all().find(|it| it.name == *owner).or_else(|| all().find(|it| it.id.starts_with(owner)))
        });
        owners.take(self.view.running.len()).find(|owner| self.is_attached(owner))
    }
}

/// The code under which one of our labels is reported.
fn code_of(key: &str) -> Option<ProblemCode> {
    match key {
        PUBLISH_LABEL => Some(ProblemCode::PublishRefused),
        ALLOW_IPS_LABEL => Some(ProblemCode::AllowIpsRefused),
        _ => (key.starts_with("overlay.") && is_like_rule_label(key)).then_some(ProblemCode::PolicyRefused),
    }
}
