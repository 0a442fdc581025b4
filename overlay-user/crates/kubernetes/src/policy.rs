//! Turns NetworkPolicies, Pods and Namespaces into the cluster's policies and pods. Pure.

mod pod;
mod state;
mod translate;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use overlay_model::{
    cluster::{
        Endpoint, PodCidr,
        policy::{Pod, PodChanges, Policy, PolicyChanges, Selector},
    },
    tables::event::Event,
};

pub(super) use self::{
    pod::{NamespaceObject, PodFacts, PodIndex, PodObject, Status as PodStatus},
    state::Stage,
    translate::{PolicyFacts, PolicyObject},
};
use super::{
    NETWORK,
    objects::{Changed, Key, Objects},
    pods::Pods,
};

/// The policy that isolates the local endpoints without a Pod. The other names contain a slash.
const UNKNOWN_PODS: &str = "unknown-pods";

/// The policies and pods that the agent has been given.
#[derive(Default)]
pub(super) struct Enforced {
    pub(super) policies: BTreeMap<String, Policy>,
    pub(super) pods: BTreeMap<IpAddr, Arc<Pod>>,
    /// This node's pod CIDR at the last update; `None` if changes have been skipped since.
    cidr: Option<PodCidr>,
    /// The addresses that were claimed at the last update. A claim ends without a change of its Node if its Pod is deleted.
    claimed: Vec<IpAddr>,
}

impl Enforced {
    /// Keeps the policies and pods as they are, while a list is incomplete.
    pub(super) fn skip(&mut self) {
        self.cidr = None;
    }

    /// Deletes all policies, and then all pods.
    pub(super) fn clear(&mut self) -> Vec<Event> {
        let Self { policies, pods, .. } = mem::take(self);
        let policies: PolicyChanges = policies.into_keys().map(|name| (name, None)).collect();
        let pods: PodChanges = pods.into_keys().map(|ip| (ip, None)).collect();
        let policies = (!policies.is_empty()).then_some(Event::Policies(policies));
        policies.into_iter().chain((!pods.is_empty()).then_some(Event::Pods(pods))).collect()
    }

    /// Follows the objects, whose lists must be complete. Pods come first, so that a new policy finds its peers.
    pub(super) fn update(
        &mut self,
        objects: &Objects,
        changed: &Changed,
        local: &Pods,
        cidr: &PodCidr,
    ) -> Vec<Event> {
        if objects.policies().next().is_none() {
            return self.clear();
        }
        let is_current = self.cidr.replace(cidr.clone()).as_ref() == Some(cidr);
        let addresses = if is_current {
            let relabelled = changed.namespaces.iter().flat_map(|namespace| objects.pods_in(namespace));
            relabelled.flat_map(|pod| &pod.ips).chain(&changed.addresses).copied().collect()
        } else {
            objects.pod_index().addresses().chain(self.pods.keys().copied()).collect()
        };
        let pods = self.update_pods(objects, addresses, local, cidr);
        let policies = if changed.policies || !is_current {
            self.update_policies(objects)
        } else {
            PolicyChanges::new()
        };
        let pods = (!pods.is_empty()).then_some(Event::Pods(pods));
        pods.into_iter().chain((!policies.is_empty()).then_some(Event::Policies(policies))).collect()
    }

    /// Finds the owners of some addresses, and of all local ones. Those go by the endpoints, because a Pod's status gets
    /// its address only after the pod has started.
    fn update_pods(
        &mut self,
        objects: &Objects,
        mut addresses: BTreeSet<IpAddr>,
        local: &Pods,
        cidr: &PodCidr,
    ) -> PodChanges {
        let mut owners = BTreeMap::new();
        for endpoint in local.endpoints() {
            let owner = pod_of(objects, &endpoint);
            owners.extend(endpoint.ips.iter().map(|ip| (*ip, owner.clone())));
        }
        let claims = objects.claims();
        addresses.extend(mem::replace(&mut self.claimed, claims.keys().copied().collect()));
        addresses.extend(owners.keys().chain(claims.keys()));
        for subnet in cidr.subnets() {
            addresses.extend(self.pods.range(subnet.network()..=subnet.broadcast()).map(|(ip, _)| ip));
        }
        let mut changes = PodChanges::new();
        for ip in addresses {
            let owner = if cidr.subnets().iter().any(|subnet| subnet.contains(&ip)) {
                owners.remove(&ip).flatten()
            } else {
                newest_at(objects, ip, claims.get(&ip).copied()).and_then(|key| describe(objects, key))
            };
            if self.pods.get(&ip) != owner.as_ref() {
                match &owner {
                    Some(pod) => self.pods.insert(ip, Arc::clone(pod)),
                    None => self.pods.remove(&ip),
                };
                changes.insert(ip, owner);
            }
        }
        changes
    }

    fn update_policies(&mut self, objects: &Objects) -> PolicyChanges {
        let mut all: BTreeMap<_, _> =
            objects.policies().map(|(key, facts)| (key.to_string(), facts.policy.clone())).collect();
        let audit = all.values().all(|policy| policy.audit);
        all.insert(
            UNKNOWN_PODS.to_owned(),
            Policy { audit, ..Policy::isolating(NETWORK, Selector::Unidentified) },
        );
        let before = mem::replace(&mut self.policies, all);
        let deleted = before.keys().filter(|name| !self.policies.contains_key(*name));
        let changed = self.policies.iter().filter(|(name, policy)| before.get(*name) != Some(policy));
        let changed = changed.map(|(name, policy)| (name.clone(), Some(policy.clone())));
        deleted.map(|name| (name.clone(), None)).chain(changed).collect()
    }
}

/// The pod of a local endpoint. An endpoint has no name if the agent has lost `PODS_FILE`.
fn pod_of(objects: &Objects, endpoint: &Endpoint) -> Option<Arc<Pod>> {
    let key = match &endpoint.name {
        Some(name) => objects.pod_index().of_endpoint(name),
        None => newest_at(objects, *endpoint.ips.first()?, None),
    };
    describe(objects, key?)
}

/// The Pod that has an address now. A terminating Pod's status may still have it after it has been reused.
fn newest_at<'o>(objects: &'o Objects, ip: IpAddr, claimant: Option<&'o Key>) -> Option<&'o Key> {
    let rank = |key: &&Key| objects.pod(key).map(|pod| (!pod.is_terminating, pod.created.clone()));
    objects.pod_index().at(ip).iter().chain(claimant).max_by_key(rank)
}

/// A pod is unknown until its Namespace arrives: without labels, that would match `NotIn` and `DoesNotExist`.
fn describe(objects: &Objects, key: &Key) -> Option<Arc<Pod>> {
    let pod = objects.pod(key)?;
    Some(Arc::new(Pod {
        namespace: key.namespace.as_str().into(),
        namespace_labels: Arc::clone(objects.namespace(&key.namespace)?),
        labels: Arc::clone(&pod.labels),
        ports: pod.ports.clone(),
    }))
}
