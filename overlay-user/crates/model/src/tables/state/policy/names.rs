//! What the names in a policy match, and what was probably meant by one that matches nothing.

use std::collections::BTreeSet;

use ipnet::Ipv4Subnets;
use overlay_util::words::nearest;

use super::State;
use crate::cluster::{
    Cluster, ComposeService, Endpoint, ServiceId,
    policy::{Policy, Selector},
};

impl State {
    /// The endpoints that a policy applies to.
    pub fn policy_subjects<'s>(&'s self, policy: &'s Policy) -> impl Iterator<Item = &'s Endpoint> {
        self.cluster().into_iter().flat_map(|cluster| {
            let all = cluster.endpoints_of(&policy.network).map(|(_, endpoint)| endpoint);
            all.filter(|endpoint| !endpoint.is_host() && policy.subjects.restricts(cluster, endpoint))
        })
    }

    /// Each name in a policy with the endpoints that it matches, its subjects first. Pods are left out, because a node has only
    /// the endpoints of its own.
    pub fn policy_matches<'s>(
        &'s self,
        name: &str,
        policy: &'s Policy,
    ) -> Vec<(&'s Selector, Vec<&'s Endpoint>)> {
        let Some(cluster) = self.cluster().filter(|_| is_name(&policy.subjects)) else { return Vec::new() };
        let networks = self.peer_networks(cluster, name, policy);
        let mut found = vec![(&policy.subjects, self.policy_subjects(policy).collect())];
        for selector in policy.selectors().filter(|selector| is_name(selector)) {
            if found.iter().all(|(known, _)| !known.parts().contains(selector)) {
                let all = networks
                    .iter()
                    .flat_map(|network| cluster.endpoints_of(network))
                    .map(|(_, endpoint)| endpoint);
                let selected: Vec<_> = all.filter(|endpoint| selector.selects(cluster, endpoint)).collect();
                if !(selected.is_empty() && self.is_expanded(policy, selector)) {
                    found.push((selector, selected));
                }
            }
        }
        found
    }

    /// The networks in which the peers of a policy are expected.
    fn peer_networks<'s>(
        &'s self,
        cluster: &'s Cluster,
        name: &str,
        policy: &'s Policy,
    ) -> BTreeSet<&'s str> {
        // The labels of a Swarm service apply in each of its networks, and a peer need only be in one.
        let service = name.parse::<ServiceId>().ok();
        let has_service = |network: &&str| {
            service
                .as_ref()
                .is_some_and(|id| cluster.policies.contains_key(&format!("{network}.{}", id.name())))
        };
        let others = cluster.networks.keys().map(String::as_str).filter(has_service);
        self.reached(&policy.network).chain(others).collect()
    }

    /// The remedy for a name that matches nothing, if its likely meaning is known.
    pub(super) fn likely_spelling(&self, policy: &Policy, selector: &Selector) -> Option<String> {
        let (cluster, written) = (self.cluster()?, selector.parts()[0].to_string());
        let name = written.split_once(':')?.1;
        let endpoints = self.reached(&policy.network).flat_map(|network| cluster.endpoints_of(network));
        let is_meant =
            |own: &&ComposeService| own.service == name || nearest(name, [&*own.to_string()]).is_some();
        if let Some(meant) = endpoints.filter_map(|(_, endpoint)| endpoint.compose()).find(is_meant) {
            return Some(format!("compose:{meant}"))
                .filter(|meant| *meant != written)
                .map(|meant| format!("did you mean {meant:?}?"));
        }
        if selector.needs_identity() {
            return None;
        }
        let mut known = BTreeSet::new();
        for network in self.reached(&policy.network) {
            known.insert((network, "network"));
            known.extend(
                cluster.services.keys().filter(|id| id.network() == network).map(|id| (id.name(), "service")),
            );
            for (_, endpoint) in cluster.endpoints_of(network) {
                known.extend(endpoint.name.as_deref().map(|name| (name, "endpoint")));
                known.extend(endpoint.service.as_deref().map(|name| (name, "service")));
                known.extend(endpoint.labels.iter().map(|label| (label.as_str(), "label")));
            }
        }
        let peer = |name: &str| {
            known.iter().find(|(known, _)| *known == name).map(|(name, kind)| format!("{kind}:{name}"))
        };
        let similar = || peer(nearest(name, known.iter().map(|(name, _)| *name))?);
        match peer(name).or_else(|| keyword(name)).or_else(|| prefixes(name)).or_else(similar) {
            Some(meant) => (meant != written).then(|| format!("did you mean {meant:?}?")),
            None => name
                .contains('.')
                .then(|| "rules do not resolve DNS names, so write an address or a prefix".to_owned()),
        }
    }
}

const fn is_name(selector: &Selector) -> bool {
    !matches!(selector, Selector::Pods(_) | Selector::Unidentified)
}

/// Our keyword for one of other firewalls.
fn keyword(name: &str) -> Option<String> {
    let ours = match name.to_ascii_lowercase().as_str() {
        "all" | "anyone" | "anywhere" | "everyone" | "everything" => "any",
        "external" | "internet" | "public" | "world" => "outside",
        "host" | "hosts" | "localhost" | "node" => "nodes",
        _ => return None,
    };
    Some(ours.to_owned())
}

/// The prefixes that cover a range of addresses.
fn prefixes(range: &str) -> Option<String> {
    let (first, last) = range.split_once('-')?;
    let subnets = Ipv4Subnets::new(first.parse().ok()?, last.parse().ok()?, 0);
    let texts: Vec<String> = subnets.map(|subnet| subnet.to_string()).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}
