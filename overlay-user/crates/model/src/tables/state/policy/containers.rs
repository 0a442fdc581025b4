//! Makes a new policy name the containers that its bare names stand for. In a stored rule, a bare name is always a service.

use overlay_util::words::{list, quoted};

use super::State;
use crate::{
    cluster::{
        ComposeService,
        policy::{Policy, PolicyText, Selector},
    },
    names,
};

impl State {
    /// Adds the containers' selector to each bare name that no service has. The error message includes the remedy.
    #[doc(hidden)]
    pub fn name_containers(&self, policy: &str, text: &mut PolicyText) -> Result<(), String> {
        let (network, stored) =
            (text.network.clone(), self.cluster().and_then(|cluster| cluster.policies.get(policy)));
        text.expand_names(|name, is_subject| {
            // The same command must not open a container because that is stopped, or a service has got its name.
            if let Some(kept) = stored.and_then(|stored| namesake(stored, name)) {
                return Ok(Some(kept.clone()));
            }
            let networks: Vec<&str> =
                if is_subject { vec![&network] } else { self.reached(&network).collect() };
            self.container_selector(&networks, name)
        })
    }

    /// Whether a selector is a bare name beside which the policy names the containers.
    pub(super) fn is_expanded(&self, policy: &Policy, selector: &Selector) -> bool {
        let Selector::Service(name) = selector else { return false };
        let networks: Vec<&str> = self.reached(&policy.network).collect();
        let is_named = |found| policy.selectors().any(|other| *other == found);
        namesake(policy, name).is_some()
            || self.container_selector(&networks, name).ok().flatten().is_some_and(is_named)
    }

    fn container_selector(&self, networks: &[&str], name: &str) -> Result<Option<Selector>, String> {
        let Some(cluster) = self.cluster() else { return Ok(None) };
        let endpoints = || {
            networks.iter().flat_map(|network| cluster.endpoints_of(network)).map(|(_, endpoint)| endpoint)
        };
        if cluster.services.keys().any(|id| id.name() == name && networks.contains(&id.network()))
            || endpoints().any(|endpoint| endpoint.service.as_deref() == Some(name))
        {
            return Ok(None);
        }
        let found = names::resolve(endpoints(), name);
        if let Some(workload) = found.workload() {
            return Ok(Some(match workload.parse() {
                Ok(ComposeService { project, service }) => Selector::Compose(project, Some(service)),
                Err(_) => Selector::Service(workload.into_owned()),
            }));
        }
        if found.all.is_empty() || found.name().is_some() {
            return Ok(found.name().map(|name| Selector::Endpoint(name.to_owned())));
        }
        let shown = found.all.iter().map(|one| one.name.clone().unwrap_or_else(|| one.id().to_string()));
        Err(format!(
            "{} is no service, and no single container name or workload covers {}; write endpoint:NAME, label:NAME, compose:PROJECT/SERVICE or service:NAME",
            quoted(name),
            list(shown)
        ))
    }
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
