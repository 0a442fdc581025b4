//! Open names. `policy add` stores `name:NAME` for a name that no service or container has yet, because it cannot know
//! whether a container, a Compose service or an alias will get that name.

use std::{
    cell::OnceCell,
    collections::{BTreeSet, HashMap},
};

use super::{Peer, Policy, PolicyText, Rule, Selector};
use crate::{
    cluster::{Cluster, ComposeService, Endpoint},
    names::{self, Found, Named as _},
};

/// The prefix of an open name.
pub(crate) const OPEN: &str = "name:";

/// What has a name in some networks.
pub(crate) enum Holders<'c> {
    Nothing,
    Service,
    /// One container, or the containers of one workload.
    Containers(Selector),
    /// Unrelated containers.
    Ambiguous(Vec<&'c Endpoint>),
}

impl<'c> Holders<'c> {
    pub(crate) fn of(cluster: &'c Cluster, networks: &[&str], name: &str) -> Self {
        let all = networks.iter().flat_map(|network| cluster.endpoints_of(network));
        Self::among(all.map(|(_, endpoint)| endpoint).collect(), cluster, networks, name)
    }

    fn among(endpoints: Vec<&'c Endpoint>, cluster: &Cluster, networks: &[&str], name: &str) -> Self {
        if cluster.services.keys().any(|id| id.name() == name && networks.contains(&id.network()))
            || endpoints.iter().any(|endpoint| endpoint.service.as_deref() == Some(name))
        {
            return Self::Service;
        }
        let found = names::resolve(endpoints, name);
        match selector_of(&found) {
            Some(selector) => Self::Containers(selector),
            None if found.all.is_empty() => Self::Nothing,
            None => Self::Ambiguous(found.all),
        }
    }
}

/// Finds the containers with an open name. It spares each policy a walk through all endpoints.
#[derive(Debug)]
pub struct NameIndex<'c> {
    cluster: &'c Cluster,
    /// The endpoints by each word of their names. The first lookup fills this.
    by_word: OnceCell<HashMap<String, Vec<&'c Endpoint>>>,
}

impl<'c> NameIndex<'c> {
    /// The index of a cluster's endpoints.
    pub const fn new(cluster: &'c Cluster) -> Self {
        Self { cluster, by_word: OnceCell::new() }
    }

    pub(crate) fn holders(&self, networks: &[&str], name: &str) -> Holders<'c> {
        Holders::among(self.find(networks, name).collect(), self.cluster, networks, name)
    }

    fn find(&self, networks: &[&str], name: &str) -> impl Iterator<Item = &'c Endpoint> {
        let by_word = self.by_word.get_or_init(|| self.build());
        // The other labels of a DNS name may be the network's domain.
        let label = name.strip_prefix("tasks.").unwrap_or(name).split('.').next().unwrap_or_default();
        let lists = words(label).map(|word| by_word.get(&word).map_or(&[][..], Vec::as_slice));
        let candidates = lists.min_by_key(|list| list.len()).unwrap_or_default().iter().copied();
        candidates
            .filter(|endpoint| networks.contains(&endpoint.network.as_str()) && names::has(*endpoint, name))
    }

    fn build(&self) -> HashMap<String, Vec<&'c Endpoint>> {
        let mut by_word = HashMap::<_, Vec<_>>::new();
        for endpoint in self.cluster.endpoints.values() {
            let names = endpoint.names();
            let all =
                names.aliases.iter().map(String::as_str).chain(names.name).chain(names.workload.as_deref());
            for word in all.flat_map(words).collect::<BTreeSet<_>>() {
                by_word.entry(word).or_default().push(endpoint);
            }
        }
        by_word
    }
}

/// The words of a name, in lower case.
fn words(name: &str) -> impl Iterator<Item = String> {
    name.split(['.', '_', '-', '/']).map(str::to_ascii_lowercase)
}

/// The one workload or container name that covers some endpoints.
fn selector_of(found: &Found<'_, Endpoint>) -> Option<Selector> {
    let Some(workload) = found.workload() else {
        return found.name().map(|name| Selector::Endpoint(name.to_owned()));
    };
    Some(match workload.parse() {
        Ok(ComposeService { project, service }) => Selector::Compose(project, Some(service)),
        Err(_) => Selector::Service(workload.into_owned()),
    })
}

/// The selectors of all containers that have a name in any way, starting with `endpoint:NAME`.
fn all_with_name(index: &NameIndex<'_>, networks: &[&str], name: &str) -> Vec<Selector> {
    let mut selectors = vec![Selector::Endpoint(name.to_owned())];
    for endpoint in index.find(networks, name) {
        let selector = selector_of(&names::resolve([endpoint], name)).unwrap_or(Selector::Id(endpoint.id()));
        if !selectors.contains(&selector) {
            selectors.push(selector);
        }
    }
    selectors
}

/// Joins selectors into a balanced tree, which limits the recursion.
fn union(selectors: &[Selector]) -> Selector {
    if let [only] = selectors {
        return only.clone();
    }
    let (first, second) = selectors.split_at(selectors.len() / 2);
    Selector::Either([union(first), union(second)].into())
}

/// The open name in the text of a rule or a subject.
fn open_name(text: &str) -> Option<&str> {
    let (kind, name) = text.split_whitespace().next()?.split_at_checked(OPEN.len())?;
    kind.eq_ignore_ascii_case(OPEN).then_some(name)
}

impl Rule {
    pub(crate) fn open_name(&self) -> Option<&str> {
        open_name(&self.text)
    }
}

impl PolicyText {
    /// The open name among the subjects.
    #[doc(hidden)]
    pub fn open_subject(&self) -> Option<&str> {
        self.subjects.split(',').find_map(open_name)
    }

    /// The open names of the subjects and the rules.
    #[doc(hidden)]
    pub fn open_names(&self) -> impl Iterator<Item = &str> {
        self.lists().flat_map(|(_, rules)| rules.split(',')).filter_map(open_name).chain(self.open_subject())
    }

    /// Gives each open name another prefix.
    #[doc(hidden)]
    pub fn spell_open_names(&mut self, prefix: &str) {
        self.replace_peers(|peer| Some(format!("{prefix}{}", open_name(peer)?)));
    }

    /// Undoes `spell_open_names`.
    #[doc(hidden)]
    pub fn read_open_names(&mut self, prefix: &str) {
        self.replace_peers(|peer| Some(format!("{OPEN}{}", peer.strip_prefix(prefix)?)));
    }

    fn replace_peers(&mut self, replacement: impl Fn(&str) -> Option<String>) {
        let replace = |rule: &str| {
            let peer = rule.split_whitespace().next().unwrap_or_default();
            replacement(peer).map_or_else(|| rule.to_owned(), |new| rule.replacen(peer, &new, 1))
        };
        let lists = [&mut self.allow_from, &mut self.allow_to, &mut self.deny_from, &mut self.deny_to];
        for text in lists.into_iter().flatten().chain([&mut self.subjects]) {
            *text = text.split(',').map(replace).collect::<Vec<_>>().join(",");
        }
    }
}

impl Policy {
    /// Adds the containers that have the open names of the policy's text now. A restriction covers all of them, so that no new
    /// container takes the protection from another. An allow rule covers none while the name is ambiguous.
    #[doc(hidden)]
    pub fn resolve_open_names(&mut self, text: &PolicyText, index: &NameIndex<'_>) {
        if text.open_names().next().is_none() {
            return;
        }
        let own = self.network.as_str();
        if let Some(name) = text.open_subject() {
            let service = match self.subjects.parts() {
                [service, _] => service.clone(),
                _ => Selector::Service(name.to_owned()),
            };
            self.subjects = Selector::Either([service, union(&all_with_name(index, &[own], name))].into());
        }
        let networks: Vec<&str> =
            index.cluster.routes.iter().filter_map(|route| route.other(own)).chain([own]).collect();
        for rules in [&mut self.ingress, &mut self.egress] {
            let mut denies = Vec::new();
            for rule in &rules.deny {
                let Some(name) = rule.open_name() else { continue };
                let others = all_with_name(index, &networks, name).into_iter().skip(1);
                denies.extend(others.map(|other| Rule { peer: Peer::Endpoints(other), ..rule.clone() }));
            }
            rules.deny.extend(denies);
            for rule in rules.allow.iter_mut().flatten() {
                if let Some(name) = rule.open_name()
                    && let Holders::Containers(selector) = index.holders(&networks, name)
                {
                    rule.peer = Peer::Endpoints(selector);
                }
            }
        }
    }
}
