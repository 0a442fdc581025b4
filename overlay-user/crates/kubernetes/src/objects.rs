//! A cache of the API server's objects that tracks which of them changed. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, mem,
    net::IpAddr,
    sync::Arc,
};

use overlay_model::cluster::{endpoint_name, policy::Labels};

use super::{
    assumptions::LocalPod,
    node::NodeFacts,
    policy::{PodFacts, PodIndex, PolicyFacts},
    service::ServiceFacts,
    slice::SliceFacts,
};

/// A kind of object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Node,
    Service,
    Slice,
    Policy,
    Pod,
    Namespace,
    /// The Pods of this node, which are watched without policies too.
    LocalPod,
}

impl Kind {
    /// Its API group, its name and its resource.
    pub(super) const fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Node => ("", "Node", "nodes"),
            Self::Service => ("", "Service", "services"),
            Self::Slice => ("discovery.k8s.io", "EndpointSlice", "endpointslices"),
            Self::Policy => ("networking.k8s.io", "NetworkPolicy", "networkpolicies"),
            Self::Pod | Self::LocalPod => ("", "Pod", "pods"),
            Self::Namespace => ("", "Namespace", "namespaces"),
        }
    }

    /// Whether only network policy depends on it.
    pub(super) const fn is_for_policy(self) -> bool {
        matches!(self, Self::Policy | Self::Pod | Self::Namespace)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.names().2)
    }
}

/// The namespace and name of an object. That of a Node or Namespace has an empty namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl Key {
    /// The name that the CNI plugin gives to the endpoint of this Pod.
    pub(super) fn endpoint_name(&self) -> String {
        endpoint_name(&format!("{}.{}", self.namespace, self.name))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// The relevant fields of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Facts {
    Node(Box<NodeFacts>),
    Service(ServiceFacts),
    Slice(SliceFacts),
    Policy(Box<PolicyFacts>),
    Pod(PodFacts),
    Namespace(Arc<Labels>),
    LocalPod(LocalPod),
    /// A Pod that has finished, or that uses the host's network.
    Ignored,
}

/// The objects that changed.
#[derive(Debug, Default)]
pub(super) struct Changed {
    pub(super) nodes: bool,
    /// Services that changed, or whose slices did.
    pub(super) services: BTreeSet<Key>,
    pub(super) policies: bool,
    /// The addresses that the changed Pods have or had.
    pub(super) addresses: BTreeSet<IpAddr>,
    pub(super) namespaces: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Objects {
    /// A kind is present once its initial list is complete.
    by_kind: BTreeMap<Kind, BTreeMap<Key, Facts>>,
    /// The slices of each service.
    slices: BTreeMap<Key, BTreeSet<Key>>,
    pod_index: PodIndex,
    /// The Nodes that have claims.
    claimants: BTreeSet<Key>,
    changed: Changed,
}

impl Objects {
    /// The empty cache of the node with this name.
    pub(super) fn new(node: &str) -> Self {
        Self { pod_index: PodIndex::new(node), ..Self::default() }
    }

    pub(super) fn is_listed(&self, kind: Kind) -> bool {
        self.by_kind.contains_key(&kind)
    }

    /// Deletes the objects of a kind that is no longer watched.
    pub(super) fn forget(&mut self, kind: Kind) {
        self.replace(kind, BTreeMap::new());
        self.by_kind.remove(&kind);
    }

    /// Whether the nodes and services have been listed.
    pub(super) fn are_synced(&self) -> bool {
        [Kind::Node, Kind::Service, Kind::Slice].into_iter().all(|kind| self.is_listed(kind))
    }

    /// Replaces all objects of a kind with a complete list.
    pub(super) fn replace(&mut self, kind: Kind, listed: BTreeMap<Key, Facts>) {
        let known = self.by_kind.entry(kind).or_default().keys();
        for key in known.filter(|key| !listed.contains_key(key)).cloned().collect::<Vec<_>>() {
            self.set(kind, &key, None);
        }
        for (key, facts) in listed {
            self.set(kind, &key, Some(facts));
        }
    }

    /// Stores an object, or deletes it if `facts` is `None`. Returns whether anything changed.
    pub(super) fn set(&mut self, kind: Kind, key: &Key, mut facts: Option<Facts>) -> bool {
        if let (Some(Facts::Policy(policy)), Some(Facts::Policy(previous))) =
            (&mut facts, self.get(kind, key))
        {
            policy.follow(previous);
        }
        if self.get(kind, key) == facts.as_ref() {
            return false;
        }
        let service =
            |slice: &SliceFacts| Key { namespace: key.namespace.clone(), name: slice.service.clone() };
        let previous = self.by_kind.entry(kind).or_default().remove(key);
        let pods = [&previous, &facts].map(|facts| facts.as_ref().and_then(Facts::pod));
        self.pod_index.update(key, pods);
        self.changed.addresses.extend(pods.into_iter().flatten().flat_map(|pod| &pod.ips));
        if kind == Kind::Node {
            self.node_changed(key, [&previous, &facts].map(|facts| facts.as_ref().and_then(Facts::node)));
        }
        if let Some(Facts::Slice(before)) = previous {
            let mut others = self.slices.remove(&service(&before)).unwrap_or_default();
            others.remove(key);
            self.slices.extend((!others.is_empty()).then(|| (service(&before), others)));
            self.changed.services.insert(service(&before));
        }
        if let Some(Facts::Slice(slice)) = &facts {
            self.slices.entry(service(slice)).or_default().insert(key.clone());
            self.changed.services.insert(service(slice));
        }
        self.by_kind.entry(kind).or_default().extend(facts.map(|facts| (key.clone(), facts)));
        self.changed.policies |= kind == Kind::Policy;
        self.changed.namespaces.extend((kind == Kind::Namespace).then(|| key.name.clone()));
        self.changed.services.extend((kind == Kind::Service).then(|| key.clone()));
        true
    }

    /// Claims change with each new pod, so they do not count as a change of the Nodes, which rebuilds the cluster.
    fn node_changed(&mut self, key: &Key, [before, after]: [Option<&NodeFacts>; 2]) {
        let without_claims = |node: &NodeFacts| NodeFacts { claims: BTreeMap::new(), ..node.clone() };
        self.changed.nodes |= before.zip(after).is_none_or(|(a, b)| without_claims(a) != without_claims(b));
        if after.is_some_and(|node| !node.claims.is_empty()) {
            self.claimants.insert(key.clone());
        } else {
            self.claimants.remove(key);
        }
    }

    /// The Pod of each claimed address. Only the Pod's own node may claim an address for it.
    pub(super) fn claims(&self) -> BTreeMap<IpAddr, &Key> {
        let nodes =
            self.claimants.iter().filter_map(|key| Some((&key.name, self.get(Kind::Node, key)?.node()?)));
        let claims = nodes.flat_map(|(name, node)| node.claims.iter().map(move |(ip, pod)| (name, *ip, pod)));
        let own = claims.filter(|(node, _, key)| self.pod(key).is_some_and(|pod| pod.node == **node));
        own.map(|(_, ip, key)| (ip, key)).collect()
    }

    /// The changes since the last call.
    pub(super) fn take_changed(&mut self) -> Changed {
        mem::take(&mut self.changed)
    }

    pub(super) fn node(&self, name: &str) -> Option<&NodeFacts> {
        self.get(Kind::Node, &Key { namespace: String::new(), name: name.to_owned() })?.node()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = (&str, &NodeFacts)> {
        self.all(Kind::Node).filter_map(|(key, facts)| Some((key.name.as_str(), facts.node()?)))
    }

    pub(super) fn service(&self, key: &Key) -> Option<&ServiceFacts> {
        self.get(Kind::Service, key)?.service()
    }

    pub(super) fn services(&self) -> impl Iterator<Item = (&Key, &ServiceFacts)> {
        self.all(Kind::Service).filter_map(|(key, facts)| Some((key, facts.service()?)))
    }

    pub(super) fn slices_of(&self, service: &Key) -> Vec<&SliceFacts> {
        let keys = self.slices.get(service).into_iter().flatten();
        keys.filter_map(|key| self.get(Kind::Slice, key)?.slice()).collect()
    }

    pub(super) fn policies(&self) -> impl Iterator<Item = (&Key, &PolicyFacts)> {
        self.all(Kind::Policy).filter_map(|(key, facts)| Some((key, facts.policy()?)))
    }

    pub(super) fn pod(&self, key: &Key) -> Option<&PodFacts> {
        self.get(Kind::Pod, key)?.pod()
    }

    pub(super) fn pods_in<'o>(&'o self, namespace: &'o str) -> impl Iterator<Item = &'o PodFacts> {
        let first = Key { namespace: namespace.to_owned(), name: String::new() };
        let from_first = self.by_kind.get(&Kind::Pod).map(|pods| pods.range(first..)).into_iter().flatten();
        from_first.take_while(move |(key, _)| key.namespace == namespace).filter_map(|(_, facts)| facts.pod())
    }

    pub(super) fn local_pods(&self) -> impl Iterator<Item = (&Key, &LocalPod)> {
        self.all(Kind::LocalPod).filter_map(|(key, facts)| Some((key, facts.local_pod()?)))
    }

    pub(super) fn pod_index(&self) -> &PodIndex {
        &self.pod_index
    }

    /// The labels of a namespace.
    pub(super) fn namespace(&self, name: &str) -> Option<&Arc<Labels>> {
        let facts = self.get(Kind::Namespace, &Key { namespace: String::new(), name: name.to_owned() })?;
        if let Facts::Namespace(labels) = facts { Some(labels) } else { None }
    }

    fn get(&self, kind: Kind, key: &Key) -> Option<&Facts> {
        self.by_kind.get(&kind)?.get(key)
    }

    fn all(&self, kind: Kind) -> impl Iterator<Item = (&Key, &Facts)> {
        self.by_kind.get(&kind).into_iter().flatten()
    }
}

impl Facts {
    pub(super) fn node(&self) -> Option<&NodeFacts> {
        if let Self::Node(node) = self { Some(node) } else { None }
    }

    fn service(&self) -> Option<&ServiceFacts> {
        if let Self::Service(service) = self { Some(service) } else { None }
    }

    fn slice(&self) -> Option<&SliceFacts> {
        if let Self::Slice(slice) = self { Some(slice) } else { None }
    }

    fn policy(&self) -> Option<&PolicyFacts> {
        if let Self::Policy(policy) = self { Some(policy) } else { None }
    }

    fn pod(&self) -> Option<&PodFacts> {
        if let Self::Pod(pod) = self { Some(pod) } else { None }
    }

    fn local_pod(&self) -> Option<&LocalPod> {
        if let Self::LocalPod(pod) = self { Some(pod) } else { None }
    }
}
