//! Makes a new policy name the containers that its bare names stand for. In a stored rule, a bare name is always a service.

use overlay_util::words::{list, quoted};

use super::State;
use crate::{
    cluster::{
        Endpoint,
        policy::{Holders, NameIndex, OPEN, Policy, PolicyText, Rule, Selector},
    },
    problem::{Problem, ProblemCode},
};

const SPECIFIC_PEERS: &str = "write endpoint:NAME, label:NAME, compose:PROJECT/SERVICE or service:NAME";

impl State {
    /// Adds the containers' selector to each bare name that no service has. The error message includes the remedy.
    #[doc(hidden)]
    pub fn name_containers(&self, policy: &str, text: &mut PolicyText) -> Result<(), String> {
        self.name_containers_like(policy, &PolicyText::default(), text)
    }

    /// Like `name_containers`, for a policy whose stored text is `before`.
    #[doc(hidden)]
    pub fn name_containers_like(
        &self,
        policy: &str,
        before: &PolicyText,
        text: &mut PolicyText,
    ) -> Result<(), String> {
        let network = text.network.clone();
        let stored = self.cluster().and_then(|cluster| cluster.policies.get(policy));
        text.expand_names(|name, is_subject| {
            let open = Some(format!("{OPEN}{name}"));
            // The same command must not open a container because that is stopped, or a service has got its name.
            if before.open_names().any(|other| other == name) {
                return Ok(open);
            }
            if let Some(kept) = stored.and_then(|stored| namesake(stored, name)) {
                return Ok(Some(kept.to_string()));
            }
            let networks: Vec<&str> =
                if is_subject { vec![&network] } else { self.reached(&network).collect() };
            match self.holders(&networks, name) {
                Holders::Nothing => Ok(open),
                Holders::Service => Ok(None),
                Holders::Containers(selector) => Ok(Some(selector.to_string())),
                Holders::Ambiguous(all) => Err(format!("{}; {SPECIFIC_PEERS}", ambiguity(name, &all))),
            }
        })
    }

    /// Whether a selector need match nothing, because the policy has another selector for the same name.
    pub(super) fn is_expanded(&self, policy: &Policy, selector: &Selector) -> bool {
        let (Selector::Service(name) | Selector::Endpoint(name)) = selector else { return false };
        let holders = self.holders(&self.reached(&policy.network).collect::<Vec<_>>(), name);
        let is_named = |found: &Selector| policy.selectors().any(|other| other == found);
        let is_open =
            policy.ingress.iter().chain(policy.egress.iter()).any(|rule| rule.open_name() == Some(name));
        let is_bare = matches!(selector, Selector::Service(_));
        if is_open {
            return matches!(holders, Holders::Containers(_) | Holders::Ambiguous(_))
                || !is_bare && is_named(&Selector::Service(name.clone()));
        }
        is_bare
            && (namesake(policy, name).is_some()
                || matches!(holders, Holders::Containers(found) if is_named(&found)))
    }

    /// Reports the first allow rule that matches nothing, because unrelated containers have got its name.
    pub(in crate::tables::state) fn ambiguous_peer(&self) -> Option<Problem> {
        let index = NameIndex::new(self.cluster()?);
        self.cluster()?.policies.iter().find_map(|(policy_name, policy)| {
            let allows = policy.ingress.allow.iter().chain(&policy.egress.allow).flatten();
            allows.filter_map(Rule::open_name).find_map(|name| {
                let networks: Vec<&str> = self.reached(&policy.network).collect();
                let Holders::Ambiguous(all) = index.holders(&networks, name) else { return None };
                let message = format!(
                    "policy {}: {}, so it allows none of them",
                    quoted(policy_name),
                    ambiguity(name, &all)
                );
                let fix = format!("add the policy again with --replace, and {SPECIFIC_PEERS}");
                Some(Problem::new(ProblemCode::PolicyRefused, message).with_fix(fix))
            })
        })
    }

    fn holders(&self, networks: &[&str], name: &str) -> Holders<'_> {
        self.cluster().map_or(Holders::Nothing, |cluster| Holders::of(cluster, networks, name))
    }
}

fn ambiguity(name: &str, holders: &[&Endpoint]) -> String {
    let shown = holders.iter().map(|one| one.name.clone().unwrap_or_else(|| one.id().to_string()));
    format!("{} is no service, and no single container name or workload covers {}", quoted(name), list(shown))
}

/// The selector of containers that follows a bare name in a policy, if it was added for that name.
fn namesake<'p>(policy: &'p Policy, name: &str) -> Option<&'p Selector> {
    let is_bare = |selector: &Selector| matches!(selector, Selector::Service(own) if own == name);
    if let [bare, added] = policy.subjects.parts()
        && is_bare(bare)
    {
        return Some(added);
    }
    let next = policy.selectors().skip_while(|selector| !is_bare(selector)).nth(1)?;
    matches!(next, Selector::Endpoint(own) | Selector::Compose(_, Some(own)) if own == name).then_some(next)
}
