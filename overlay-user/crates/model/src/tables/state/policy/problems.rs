//! What `status` says about policies.

use overlay_common::policy::MAX_LIST_RULES;
use overlay_util::words::{list, quoted};

use super::State;
use crate::{
    cluster::{
        EndpointId,
        policy::{Policy, RECOVERED_LABEL, Selector},
    },
    problem::{Problem, ProblemCode},
};

impl State {
    /// Reports the first local endpoint whose rules do not fit into a list.
    pub fn too_many_rules(&self) -> Option<Problem> {
        let cluster = self.cluster().filter(|_| self.has_policies())?;
        let (compiler, ports) = self.compile(cluster);
        self.bindings().find_map(|(id, ifindex)| {
            let policy = ports.get(&ifindex)?;
            let count = [policy.ingress, policy.egress].into_iter().find_map(|id| compiler.substitutes.get(&id?))?;
            let names = list(compiler.selecting(cluster.endpoints.get(id)?).into_iter().map(|(name, _)| quoted(name)));
            let message =
                format!("the policies {names} give endpoint {id} {count} rules in one direction, and the limit is {MAX_LIST_RULES}");
            Some(Problem::new(ProblemCode::TooManyRules, message))
        })
    }

    /// Reports the local endpoints that are isolated because they have lost their names and labels.
    pub(in crate::tables::state) fn unidentified_endpoints(&self) -> Option<Problem> {
        let cluster = self.cluster().filter(|_| self.has_policies())?;
        let is_isolated = |id: &&EndpointId| {
            cluster.endpoints.get(*id).is_some_and(|endpoint| {
                let isolates = |policy: &Policy| {
                    policy.network == endpoint.network && policy.subjects == Selector::Unidentified
                };
                endpoint.labels.iter().any(|label| label == RECOVERED_LABEL)
                    && cluster.policies.values().any(isolates)
            })
        };
        let ids: Vec<_> = self.ports.keys().filter(is_isolated).collect();
        let message =
            || format!("these endpoints lost their names and labels, and are isolated: {}", list(&ids));
        (!ids.is_empty()).then(|| Problem::new(ProblemCode::EndpointIsolated, message()))
    }

    /// A note for each policy with names that match no endpoint.
    pub fn policy_notes(&self) -> Vec<Problem> {
        let note = |(name, policy): (&String, &Policy)| {
            let unused = self.unmatched(name, policy);
            let message = || format!("policy {}: no endpoint matches {}", quoted(name), list(&unused));
            (!unused.is_empty()).then(|| Problem::new(ProblemCode::PolicyUnmatched, message()))
        };
        self.cluster().into_iter().flat_map(|cluster| &cluster.policies).filter_map(note).collect()
    }

    /// Why a policy may not do what its author expects, on any node. Each warning has its remedy.
    pub fn policy_warnings(&self, name: &str, policy: &Policy) -> Vec<String> {
        let unmatched = self.unmatched(name, policy).into_iter().map(|selector| {
            let problem =
                Problem::new(ProblemCode::PolicyUnmatched, format!("no endpoint matches {selector}"));
            match self.likely_spelling(policy, selector) {
                Some(fix) => problem.with_fix(fix),
                None => problem,
            }
        });
        let all = unmatched.chain(self.bypassed(
            name,
            policy,
            self.cluster().into_iter().flat_map(|cluster| cluster.endpoints.values()),
        ));
        all.map(|problem| format!("{}; {}", problem.message, problem.fix)).collect()
    }

    fn unmatched<'s>(&'s self, name: &str, policy: &'s Policy) -> Vec<&'s Selector> {
        let matches = self.policy_matches(name, policy).into_iter();
        matches.filter(|(_, endpoints)| endpoints.is_empty()).map(|(selector, _)| selector).collect()
    }
}
