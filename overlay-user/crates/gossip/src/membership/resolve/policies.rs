//! Resolves policies, and adds the rules for containers that are not known yet.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::cluster::{
    Endpoint,
    policy::{NameIndex, Peer, Policy, Rule, Rules, Selector},
};

use super::view::{Conflict, ConflictReason, View};
use crate::membership::{
    known::Known,
    record::{Key, PolicyRecord, StoredPolicy},
    replicas::Replicated as _,
};

/// Resolves all policies into a view that has its networks, routes, endpoints and services.
pub(super) fn all(known: &Known, view: &mut View) {
    let index = NameIndex::new(&view.cluster);
    let mut policies = BTreeMap::new();
    for (name, record) in in_effect(known) {
        let Some(stored) = record.policy.as_ref().filter(|stored| stored.text.has_rules()) else { continue };
        let mut refuse = |reason| {
            view.conflicts.push(Conflict {
                node: record.stamp.node.clone(),
                key: Key::Policy(name.clone()),
                reason,
            });
        };
        if view
            .cluster
            .networks
            .get(&stored.text.network)
            .is_none_or(|network| network.vni.get() != stored.vni)
        {
            refuse(ConflictReason::NoNetwork);
            continue;
        }
        let mut policy = stored.parse().unwrap_or_else(|error| {
            refuse(ConflictReason::Unparsable(error.to_string()));
            stored.fallback()
        });
        policy.resolve_open_names(&stored.text, &index);
        policies.insert(name, policy);
    }
    view.cluster.policies = policies;
    view.cluster.policies.extend(view.cluster.endpoints.values().filter_map(Endpoint::label_policy));
    for policy in view.cluster.policies.values_mut().filter(|policy| !policy.audit) {
        deny_unidentified(&mut policy.ingress);
        deny_unidentified(&mut policy.egress);
    }
    for network in guarded(known).into_iter().filter(|network| view.cluster.networks.contains_key(*network)) {
        let policy = Policy::isolating(network, Selector::Unidentified);
        view.cluster.policies.insert(format!("starting:{network}"), policy);
    }
}

/// The records that are in effect, by name.
fn in_effect(known: &Known) -> impl Iterator<Item = (String, &PolicyRecord)> {
    let winners = known.index().policies.entries().map(|(name, record, _)| (name.clone(), record));
    winners.chain(displaced(known).map(|(_, name, record)| (name, record)))
}

/// The names whose containers and services decide what a policy selects.
pub(crate) fn open_names(known: &Known) -> BTreeSet<String> {
    let stored = in_effect(known).filter_map(|(_, record)| record.policy.as_ref());
    stored.flat_map(|stored| stored.text.open_names()).map(str::to_owned).collect()
}

/// The replicas that lost their name to a concurrent addition, until they are published under another: the publishing node,
/// that name, and the record.
pub(crate) fn displaced(known: &Known) -> impl Iterator<Item = (&str, String, &PolicyRecord)> {
    let policies = &known.index().policies;
    policies.entries().flat_map(move |(name, winner, replicas)| {
        replicas.iter().filter_map(move |(node, record)| {
            let name = record.displaced_to(name, winner)?;
            let is_pending = policies.latest(&name).is_none_or(|latest| record.supersedes(latest));
            (is_pending && !policies.past.is_obsolete(&record.stamp)).then_some((&**node, name, record))
        })
    })
}

/// Extends the denies by name to the containers that this node does not know yet. Their own node may know them already.
fn deny_unidentified(rules: &mut Rules) {
    let is_by_name = |rule: &&Rule| {
        matches!(
            rule.peer,
            Peer::Endpoints(
                Selector::Service(_)
                    | Selector::Stack(_)
                    | Selector::Endpoint(_)
                    | Selector::Compose(..)
                    | Selector::ContainerLabel(_)
            )
        )
    };
    let text = Selector::Unidentified.to_string();
    let copy = |rule: &Rule| Rule {
        peer: Peer::Endpoints(Selector::Unidentified),
        ports: rule.ports.clone(),
        text: text.clone(),
    };
    let mut added: Vec<Rule> = rules.deny.iter().filter(is_by_name).map(copy).collect();
    added.dedup();
    rules.deny.extend(added);
}

/// The networks in which Docker's containers start isolated: those made for policies, and those that enforce one.
pub(crate) fn guarded(known: &Known) -> BTreeSet<&str> {
    let index = known.index();
    let is_enforced = |stored: &&StoredPolicy| {
        let network = index.definitions.get(&stored.text.network);
        stored.text.has_rules()
            && !stored.text.audit
            && network.is_some_and(|network| network.vni == stored.vni)
    };
    let enforcing = index.policies.live().map(|(_, stored)| stored).filter(is_enforced);
    let flagged =
        index.definitions.live().filter(|(_, network)| network.policy).map(|(name, _)| name.as_str());
    enforcing.map(|stored| stored.text.network.as_str()).chain(flagged).collect()
}

/// The stored policies of a network.
pub(crate) fn of_network<'k>(
    known: &'k Known,
    network: &str,
) -> impl Iterator<Item = (&'k String, &'k StoredPolicy)> {
    known.index().policies.live().filter(move |(_, stored)| stored.text.network == network)
}
