//! Whether this node enforces the policies, which pods may start, and what `status` says about both.

use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::list;

use crate::{
    PodError,
    node::NodeFacts,
    objects::{Key, Kind},
    view::View,
};

/// How far enforcement is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It is turned off.
    Off,
    /// RBAC denies a list that it needs.
    Forbidden,
    /// A list that it needs is incomplete. The installed rules stay.
    Listing,
    /// All lists that it needs are complete.
    Listed,
}

impl Stage {
    pub(crate) const fn enforces(self) -> bool {
        matches!(self, Self::Listing | Self::Listed)
    }
}

impl View {
    pub(crate) fn stage(&self) -> Stage {
        let is_listed = |kind| self.objects.is_listed(kind);
        if !self.protection().enforces_policies {
            Stage::Off
        } else if is_listed(Kind::Policy)
            && (!self.needs_pods() || is_listed(Kind::Pod) && is_listed(Kind::Namespace))
        {
            Stage::Listed
        } else if self.forbidden_kinds().next().is_some() && !self.pods.saved().has_policies {
            // Never for a node that has rules: an API server that is starting also responds with 403.
            Stage::Forbidden
        } else {
            Stage::Listing
        }
    }

    fn forbidden_kinds(&self) -> impl Iterator<Item = &Kind> {
        self.forbidden.iter().filter(|kind| kind.is_for_policy())
    }

    /// Whether Pods and Namespaces must be watched.
    pub(crate) fn needs_pods(&self) -> bool {
        self.protection().enforces_policies && self.objects.policies().next().is_some()
    }

    /// Fails unless the rules for a new endpoint with this name are known.
    pub(crate) fn check_rules_known(&self, name: Option<&str>) -> Result<(), PodError> {
        let stage = self.stage();
        let denies_nothing = self.objects.is_listed(Kind::Policy)
            && self.objects.policies().all(|(_, facts)| facts.policy.audit);
        if !stage.enforces() || denies_nothing {
            return Ok(());
        }
        if let Some((_, failure)) = self.failures.iter().find(|(kind, _)| kind.is_for_policy()) {
            return Err(PodError::PoliciesUnreadable(failure.clone()));
        }
        if stage == Stage::Listing || self.expired.iter().any(|kind| kind.is_for_policy()) {
            return Err(PodError::PoliciesPending);
        }
        // A terminating Pod gets no new sandbox, so it is an earlier one with the same name.
        let is_current = |key: &Key| {
            self.objects.pod(key).is_some_and(|pod| !pod.is_terminating)
                && self.objects.namespace(&key.namespace).is_some()
        };
        match name.and_then(|name| self.objects.pod_index().of_endpoint(name)) {
            Some(key) if is_current(key) => Ok(()),
            _ => Err(PodError::UnknownPod(name.unwrap_or_default().to_owned())),
        }
    }

    /// The problem, while a policy that would be enforced cannot be translated.
    pub(crate) fn invalid_policies(&self) -> Option<Problem> {
        let policies = self.objects.policies().filter(|_| self.stage().enforces());
        let faults =
            list(policies.filter_map(|(key, facts)| Some(format!("{key} ({})", facts.fault.as_ref()?))));
        let message = format!("some NetworkPolicies are invalid: {faults}");
        (!faults.is_empty()).then(|| Problem::new(ProblemCode::NetworkPolicyInvalid, message))
    }

    /// A note while the policies are not enforced everywhere, or an endpoint has no Pod.
    pub(crate) fn note(&self) -> Option<Problem> {
        let names = list(self.objects.policies().map(|(key, _)| key));
        let note = |message: String| Problem::new(ProblemCode::NetworkPolicy, message);
        match self.stage() {
            Stage::Off => {
                let which = if names.is_empty() { self.failures.get(&Kind::Policy)? } else { &names };
                Some(note(format!("NetworkPolicies are not enforced, so all pods reach each other: {which}")))
            }
            Stage::Forbidden => {
                let kinds = list(self.forbidden_kinds());
                let message =
                    format!("NetworkPolicies are not enforced, because the agent may not list {kinds}");
                let fix = format!(
                    "allow the ClusterRole overlay to list and watch {kinds}, as this version's manifests do"
                );
                Some(note(message).with_fix(fix))
            }
            Stage::Listing => (!names.is_empty() && !self.pods.saved().has_policies).then(|| {
                note(format!(
                    "NetworkPolicies are not enforced until all Pods and Namespaces are listed: {names}"
                ))
                .with_fix("wait for the API server")
            }),
            Stage::Listed if names.is_empty() => None,
            Stage::Listed => self.open_nodes().or_else(|| self.unknown_pods()),
        }
    }

    fn open_nodes(&self) -> Option<Problem> {
        let is_open = |(name, node): &(&str, &NodeFacts)| *name != self.name && node.ignores_policies();
        let nodes = list(self.objects.nodes().filter(is_open).map(|(name, _)| name));
        let message = format!("some nodes do not enforce NetworkPolicies for their pods: {nodes}");
        let fix = "upgrade their agents and set cluster.kubernetes.enforce_policies = true; see `overlay status` there";
        (!nodes.is_empty()).then(|| Problem::new(ProblemCode::NetworkPolicy, message).with_fix(fix))
    }

    fn unknown_pods(&self) -> Option<Problem> {
        let denies = self.objects.policies().any(|(_, facts)| !facts.policy.audit);
        let unknown = self
            .pods
            .endpoints()
            .filter(|endpoint| denies && super::pod_of(&self.objects, endpoint).is_none());
        let names =
            list(unknown.map(|endpoint| endpoint.name.clone().unwrap_or_else(|| endpoint.id().to_string())));
        let message = format!("some endpoints belong to no running Pod, so they are isolated: {names}");
        (!names.is_empty()).then(|| Problem::new(ProblemCode::UnknownPod, message))
    }
}
