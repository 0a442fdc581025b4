//! Reports the paths around a policy that lead through a container's other interfaces.

use std::{cell::LazyCell, collections::BTreeSet};

use overlay_util::words::{list, quoted};

use super::{
    State,
    node_ports::{backends, names, published_backends, shown},
};
use crate::{
    cluster::{
        Endpoint, ServiceId,
        policy::{Direction, Peer, Policy, Rules, Selector},
    },
    problem::{Problem, ProblemCode},
};

impl State {
    /// Whether a policy may apply to the connections to a network's endpoints.
    pub fn is_guarded(&self, network: &str) -> bool {
        let policies = || self.cluster().into_iter().flat_map(|cluster| cluster.policies.values());
        self.reached(network).any(|name| policies().any(|policy| policy.network == name))
    }

    /// The services with a port in place of the routing mesh whose backends have enforced ingress rules.
    pub fn restricted_mesh_services(&self) -> BTreeSet<&ServiceId> {
        let Some(cluster) = self.cluster() else { return BTreeSet::new() };
        let mut services: BTreeSet<_> =
            cluster.published.values().filter(|to| to.is_mesh()).map(|to| &to.service).collect();
        let has_rules = |policy: &&Policy| {
            !policy.audit && !policy.ingress.is_empty() && policy.subjects != Selector::Unidentified
        };
        let policies: Vec<_> = cluster.policies.values().filter(has_rules).collect();
        services.retain(|service| {
            let mut policies = policies.iter().filter(|policy| policy.network == service.network());
            // By name, the rules apply before the first task exists.
            policies.any(|policy| {
                policy.subjects.names_service(service.name())
                    || backends(cluster, service).any(|endpoint| policy.subjects.selects(cluster, endpoint))
            })
        });
        services
    }

    /// Reports the local containers that have a path around an enforced policy.
    pub(in crate::tables::state) fn bypassed_policies(&self) -> Vec<Problem> {
        let Some(cluster) = self.cluster() else { return Vec::new() };
        let local = self.ports.keys().filter_map(|id| cluster.endpoints.get(id));
        let local: Vec<_> = local.filter(|endpoint| !endpoint.bypasses.is_empty()).collect();
        let enforced = cluster.policies.iter().filter(|(_, policy)| !policy.audit);
        enforced.filter_map(|(name, policy)| self.bypassed(name, policy, local.iter().copied())).collect()
    }

    /// Reports a direction that is restricted at one endpoint of a container and not at the `other`, if that is a way around.
    pub fn bypassed_through(&self, endpoint: &Endpoint, other: &Endpoint) -> Option<Problem> {
        let cluster = self.cluster()?;
        let restricting = |endpoint: &Endpoint, direction| {
            cluster.policies.iter().find(|(_, policy)| {
                let has_rules = !policy.audit && !policy.rules(direction).is_empty();
                has_rules
                    && policy.network == endpoint.network
                    && policy.subjects.restricts(cluster, endpoint)
            })
        };
        let network = cluster.networks.get(other.network.as_str())?;
        // Containers of other nodes are known only by their names.
        let peers = |own: &Endpoint| -> BTreeSet<_> {
            let all = cluster.endpoints_of(&own.network).map(|(_, peer)| peer);
            let others = all.filter(|peer| peer.mac != own.mac && !peer.is_host());
            others.filter_map(|peer| Some((peer.node.clone(), peer.name.clone()?))).collect()
        };
        [(Direction::Ingress, "to"), (Direction::Egress, "from")].into_iter().find_map(|(direction, word)| {
            let (name, policy) = restricting(endpoint, direction).filter(|_| restricting(other, direction).is_none())?;
            let is_way_around = direction == Direction::Egress && network.egress
                || self.reached(&endpoint.network).any(|reached| reached == network.name)
                || !peers(endpoint).is_disjoint(&peers(other));
            // A network's option `proxy` restricts a service only there.
            let is_by_operator = policy.subjects != Selector::Unidentified && name.parse::<ServiceId>().is_err();
            let (name, container, network) = (quoted(name), shown(endpoint), quoted(network.display_name()));
            let message = format!("policy {name} does not cover connections {word} container {container} through network {network}");
            let fix = format!("add a policy for its endpoint there; `--allow-{word} any` keeps it open");
            (is_way_around && is_by_operator).then(|| Problem::new(ProblemCode::PolicyIncomplete, message).with_fix(fix))
        })
    }

    /// The paths around a policy that these endpoints have: as its subjects, or as the peers of its deny rules.
    pub(super) fn bypassed<'e>(
        &self,
        name: &str,
        policy: &Policy,
        endpoints: impl Iterator<Item = &'e Endpoint>,
    ) -> Option<Problem> {
        let cluster = self.cluster().filter(|_| policy.subjects != Selector::Unidentified)?;
        let is_subject = |endpoint: &Endpoint| {
            endpoint.network == policy.network && policy.subjects.restricts(cluster, endpoint)
        };
        let has_node_port = LazyCell::new(|| {
            self.policy_subjects(policy).any(|endpoint| !endpoint.host_ports.is_empty())
                || published_backends(cluster).any(is_subject)
        });
        let has_egress = cluster.networks.get(&policy.network)?.egress;
        let mut paths = Vec::new();
        for endpoint in endpoints.filter(|endpoint| !endpoint.bypasses.is_empty()) {
            // Swarm managers report the paths of a service that has labels.
            let is_restricted = name.parse::<ServiceId>().is_err() && is_subject(endpoint);
            let is_denied = |rules: &Rules| {
                self.reached(&policy.network).any(|network| endpoint.network == network)
                    && rules.deny.iter().any(|rule| rule.peer != Peer::Any && names(cluster, rule, endpoint))
            };
            let leaves =
                is_restricted && !policy.egress.is_empty() || is_denied(&policy.ingress) && *has_node_port;
            let enters =
                is_restricted && !policy.ingress.is_empty() || is_denied(&policy.egress) && has_egress;
            for bypass in &endpoint.bypasses {
                let direction = match (bypass.ingress && enters, leaves) {
                    (true, true) => "to and from",
                    (true, false) => "to",
                    (false, true) => "from",
                    (false, false) => continue,
                };
                paths.push(format!("{direction} container {} through {}", shown(endpoint), bypass.network));
            }
        }
        let message = || format!("policy {} does not cover connections {}", quoted(name), list(&paths));
        (!paths.is_empty()).then(|| Problem::new(ProblemCode::PolicyIncomplete, message()))
    }
}
