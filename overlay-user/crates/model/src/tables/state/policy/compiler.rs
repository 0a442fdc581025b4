//! Compiles the policies that select an endpoint into a rule list for each direction.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use arcstr::ArcStr;
use overlay_common::{
    header::protocol,
    policy::{MAX_LIST_RULES, PeerKey, Rule},
};

use super::sets::Set;
use crate::{
    cluster::{
        Cluster, Endpoint, Protocol,
        policy::{self, Direction, Peer, Pod, PodChanges, Policy, Ports},
    },
    tables::policy::{PolicyId, PortPolicy},
};

const ALL_PORTS: [u16; 2] = [0, u16::MAX];

/// The name, protocol and number of a pod's port.
type NamedPort = (ArcStr, Protocol, u16);

/// For each named port, how many pod addresses have it.
#[derive(Clone, Debug, Default)]
pub(in crate::tables::state) struct NamedPorts(BTreeMap<NamedPort, usize>);

impl NamedPorts {
    pub(in crate::tables::state) fn of(cluster: &Cluster) -> Self {
        let mut all = Self::default();
        cluster.pods.values().for_each(|pod| all.add(pod));
        all
    }

    pub(super) fn add(&mut self, pod: &Pod) {
        pod.ports.iter().for_each(|port| *self.0.entry(port.clone()).or_default() += 1);
    }

    pub(super) fn remove(&mut self, pod: &Pod) {
        for port in &pod.ports {
            match self.0.get_mut(port) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = self.0.remove(port),
            }
        }
    }

    /// Whether a name gains or loses a number by these changes.
    pub(super) fn may_change(&self, pods: &BTreeMap<IpAddr, Arc<Pod>>, changes: &PodChanges) -> bool {
        let mut differences: BTreeMap<_, isize> = BTreeMap::new();
        for (ip, after) in changes {
            for (pod, by) in [(pods.get(ip), -1), (after.as_ref(), 1)] {
                pod.iter()
                    .flat_map(|pod| &pod.ports)
                    .for_each(|port| *differences.entry(port).or_default() += by);
            }
        }
        differences.into_iter().any(|(port, by)| {
            let before = self.0.get(port).copied().unwrap_or_default();
            (before == 0) != (before.saturating_add_signed(by) == 0)
        })
    }

    fn numbers(&self, name: &ArcStr, protocol: Protocol) -> impl Iterator<Item = u16> {
        let range = (name.clone(), protocol, 0)..=(name.clone(), protocol, u16::MAX);
        self.0.range(range).map(|((.., number), _)| *number)
    }
}

/// The lists that have been compiled, and the sets that they use.
pub(super) struct Compiler<'c> {
    cluster: &'c Cluster,
    named_ports: &'c NamedPorts,
    pub(super) lists: BTreeMap<PolicyId, Vec<Rule>>,
    pub(super) sets: BTreeMap<PolicyId, Set<'c>>,
    /// The lists that stand in for one over the limit, each with the length of that.
    pub(super) substitutes: BTreeMap<PolicyId, usize>,
    /// The lists by what they were compiled from, since the replicas of a service share theirs.
    known: BTreeMap<(Vec<&'c str>, Direction, &'c [NamedPort]), PolicyId>,
}

/// One direction of an endpoint.
#[derive(Clone, Copy)]
struct Subject<'c> {
    network: &'c str,
    direction: Direction,
    named_ports: &'c [NamedPort],
}

impl<'c> Compiler<'c> {
    pub(super) fn new(cluster: &'c Cluster, named_ports: &'c NamedPorts) -> Self {
        Self {
            cluster,
            named_ports,
            lists: BTreeMap::new(),
            sets: BTreeMap::new(),
            substitutes: BTreeMap::new(),
            known: BTreeMap::new(),
        }
    }

    /// The policies that select an endpoint, with their names.
    pub(super) fn selecting(&self, endpoint: &Endpoint) -> Vec<(&'c str, &'c Policy)> {
        let pod = self.cluster.pod_of(endpoint);
        let selects = |policy: &Policy| {
            // With thousands of policies, the pod is looked up only once.
            if let policy::Selector::Pods(selector) = &policy.subjects {
                pod.is_some_and(|pod| selector.selects(pod))
            } else {
                policy.subjects.restricts(self.cluster, endpoint)
            }
        };
        let all = self.cluster.policies.iter().map(|(name, policy)| (name.as_str(), policy));
        all.filter(|(_, policy)| policy.network == endpoint.network && selects(policy)).collect()
    }

    /// Compiles the lists of an endpoint.
    pub(super) fn port(&mut self, endpoint: &'c Endpoint) -> PortPolicy {
        let selecting = self.selecting(endpoint);
        let named_ports = self.cluster.pod_of(endpoint).map_or(&[][..], |pod| &pod.ports);
        let [ingress, egress] = [Direction::Ingress, Direction::Egress].map(|direction| {
            let mut policies = selecting.clone();
            policies.retain(|(_, policy)| !policy.rules(direction).is_empty());
            policies.first()?;
            let key = (policies.iter().map(|(name, _)| *name).collect(), direction, named_ports);
            if let Some(id) = self.known.get(&key) {
                return Some(*id);
            }
            let id = self.add_list(Subject { network: &endpoint.network, direction, named_ports }, &policies);
            self.known.insert(key, id);
            Some(id)
        });
        let is_audited = ingress.or(egress).is_some() && selecting.iter().all(|(_, policy)| policy.audit);
        PortPolicy { ingress, egress, is_audited, is_recorded: false }
    }

    /// A list over the limit loses its audited policies. If it is still too long, it denies everything.
    fn add_list(&mut self, subject: Subject<'c>, policies: &[(&'c str, &'c Policy)]) -> PolicyId {
        let fits = |list: &[Rule]| list.len() <= MAX_LIST_RULES as usize;
        let mut list = self.list(subject, policies);
        let mut id = PolicyId::of(&list);
        if !fits(&list) {
            let (length, enforced) =
                (list.len(), policies.iter().copied().filter(|(_, policy)| !policy.audit));
            list = self.list(subject, &enforced.collect::<Vec<_>>());
            if !fits(&list) {
                list = vec![everything(Rule::DENY, list.last().map_or(0, |default| default.counter))];
            }
            id = PolicyId::of(&(&list, length));
            self.substitutes.insert(id, length);
        }
        self.lists.insert(id, list);
        id
    }

    /// The rules of the enforced policies. What they allow goes on to those of all policies, whose denials only count.
    fn list(&mut self, subject: Subject<'c>, policies: &[(&'c str, &'c Policy)]) -> Vec<Rule> {
        let enforced: Vec<_> = policies.iter().copied().filter(|(_, policy)| !policy.audit).collect();
        let mut rules = self.rules(subject, &enforced, Rule::DENY);
        if enforced.len() < policies.len() {
            let then = u16::try_from(rules.len()).unwrap_or(u16::MAX);
            rules.iter_mut().filter(|rule| rule.action == Rule::ALLOW).for_each(|rule| rule.then = then);
            rules.extend(self.rules(subject, policies, Rule::AUDIT));
        }
        rules
    }

    /// The denies, the allows and the default of some policies.
    fn rules(&mut self, subject: Subject<'c>, policies: &[(&'c str, &'c Policy)], deny: u8) -> Vec<Rule> {
        let (mut rules, direction) = (Vec::new(), subject.direction);
        for (name, policy) in policies {
            for rule in &policy.rules(direction).deny {
                let counter = PolicyId::counter(name, direction, Some(&rule.text));
                self.expand(subject, std::slice::from_ref(rule), everything(deny, counter.0), &mut rules);
            }
        }
        let mut allows = Vec::new();
        let is_block = |rule: &policy::Rule| matches!(rule.peer, Peer::Block { .. });
        for all in policies.iter().filter_map(|(_, policy)| policy.rules(direction).allow.as_ref()) {
            for run in all.chunk_by(|one, next| is_block(one) && is_block(next) && one.ports == next.ports) {
                self.expand(subject, run, everything(Rule::ALLOW, 0), &mut allows);
            }
        }
        // Their order is free, and the rules without a set are the cheapest.
        allows.sort_unstable_by_key(|rule| (rule.peers, rule.protocol, rule.ports));
        allows.dedup();
        rules.extend(allows);
        // Of the policies that make deny the default, an audited one is the cause of what only the audit counts.
        let isolating = policies.iter().filter(|(_, policy)| policy.rules(direction).allow.is_some());
        rules.push(match isolating.min_by_key(|(_, policy)| !policy.audit) {
            Some((name, _)) => everything(deny, PolicyId::counter(name, direction, None).0),
            None => everything(Rule::ALLOW, 0),
        });
        rules
    }

    /// Adds a copy of `base` for each port range of a rule, or of several that differ only in their address blocks.
    fn expand(&mut self, subject: Subject<'c>, run: &'c [policy::Rule], base: Rule, to: &mut Vec<Rule>) {
        let Some((rule, more)) = run.split_first() else { return };
        let set = Set { network: subject.network, peer: &rule.peer, more, port: None, is_wide: false };
        let mut add = |this: &mut Self, set: Set<'c>, protocol, ports| {
            let is_any = rule.peer == Peer::Any && set.port.is_none();
            to.push(Rule {
                peers: if is_any { 0 } else { this.set(set, base.action) },
                protocol,
                ports,
                ..base
            });
        };
        if rule.ports.is_empty() {
            add(self, set, Rule::ANY_PROTOCOL, ALL_PORTS);
        }
        for ports in &rule.ports {
            match ports {
                Ports::Range(protocol, range) => {
                    add(self, set, protocol.number(), [*range.start(), *range.end()]);
                }
                Ports::Icmp => {
                    add(self, set, protocol::ICMP, ALL_PORTS);
                    add(self, set, protocol::ICMPV6, ALL_PORTS);
                }
                Ports::Named(protocol, name) if subject.direction == Direction::Ingress => {
                    let own =
                        subject.named_ports.iter().filter(|(own, kind, _)| own == name && kind == protocol);
                    own.for_each(|(.., number)| add(self, set, protocol.number(), [*number; 2]));
                }
                // Each destination pod has its own number for the name.
                Ports::Named(protocol, name) => {
                    for number in self.named_ports.numbers(name, *protocol) {
                        add(
                            self,
                            Set { port: Some((name, *protocol, number)), ..set },
                            protocol.number(),
                            [number; 2],
                        );
                    }
                }
            }
        }
    }

    /// The set of a rule with this action. A former backend still matches a deny rule. The programs let it match an allow
    /// rule for open connections, in a second set.
    fn set(&mut self, set: Set<'c>, action: u8) -> u64 {
        let is_service = matches!(set.peer, Peer::Endpoints(policy::Selector::Service(_)));
        let may_widen =
            is_service || matches!(set.peer, Peer::Nodes | Peer::Endpoints(policy::Selector::Endpoint(_)));
        let set = Set { is_wide: may_widen && action != Rule::ALLOW, ..set };
        let id = PolicyId::of(&set);
        self.sets.insert(id, set);
        if is_service && !set.is_wide {
            self.sets.insert(PolicyId(id.0 ^ PeerKey::WITH_DRAINED), Set { is_wide: true, ..set });
        }
        id.0
    }
}

/// A rule for all peers and ports.
const fn everything(action: u8, counter: u64) -> Rule {
    Rule { peers: 0, counter, ports: ALL_PORTS, protocol: Rule::ANY_PROTOCOL, action, then: 0 }
}
