//! Pods and Namespaces: the labels, addresses and named ports that policies refer to.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use arcstr::ArcStr;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{NotUsed, Object};
use overlay_model::cluster::{Protocol, policy::Labels};
use serde::Deserialize;

use super::translate::protocol;
use crate::{
    node::unicast,
    objects::{Facts, Key, Kind},
    watch::Watched,
};

/// The label with a namespace's own name. API servers before 1.21 do not set it.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

pub(crate) type PodObject = Object<Option<Spec>, Status>;
pub(crate) type NamespaceObject = Object<Option<NotUsed>, NotUsed>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    node_name: String,
    host_network: bool,
    containers: Option<Vec<Container>>,
    init_containers: Option<Vec<Container>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    ports: Option<Vec<ContainerPort>>,
    restart_policy: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerPort {
    name: Option<String>,
    #[serde(rename = "containerPort")]
    number: i64,
    protocol: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    phase: String,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<PodIp>>,
}

impl Status {
    /// A finished pod's status keeps an address that may be another pod's by now.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(self.phase.as_str(), "Succeeded" | "Failed")
    }

    pub(crate) fn ips(&self) -> Vec<IpAddr> {
        let texts = self.pod_ips.iter().flatten().map(|entry| &entry.ip).chain(&self.pod_ip);
        let mut ips: Vec<_> = texts.filter_map(|text| unicast(text)).collect();
        ips.sort_unstable();
        ips.dedup();
        ips
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct PodIp {
    ip: String,
}

/// The relevant fields of a Pod in the pod network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodFacts {
    pub(crate) node: String,
    /// The addresses in its status.
    pub(crate) ips: Vec<IpAddr>,
    pub(super) created: Option<Time>,
    pub(super) is_terminating: bool,
    pub(super) labels: Arc<Labels>,
    pub(super) ports: Vec<(ArcStr, Protocol, u16)>,
}

impl Watched for PodObject {
    const KIND: Kind = Kind::Pod;

    fn facts(self) -> Facts {
        let (spec, status) = (self.spec.unwrap_or_default(), self.status.unwrap_or_default());
        if spec.host_network || status.is_finished() {
            return Facts::Ignored;
        }
        let is_sidecar = |container: &Container| container.restart_policy.as_deref() == Some("Always");
        let sidecars = spec.init_containers.into_iter().flatten().filter(is_sidecar);
        let containers = spec.containers.into_iter().flatten().chain(sidecars);
        let named = |port: ContainerPort| {
            let protocol = protocol(port.protocol.as_deref().unwrap_or("TCP"))?;
            Some((port.name?.into(), protocol, port.number.try_into().ok()?))
        };
        Facts::Pod(PodFacts {
            node: spec.node_name,
            ips: status.ips(),
            created: self.metadata.creation_timestamp,
            is_terminating: self.metadata.deletion_timestamp.is_some(),
            labels: labels(self.metadata.labels.unwrap_or_default()),
            ports: containers.filter_map(|container| container.ports).flatten().filter_map(named).collect(),
        })
    }
}

impl Watched for NamespaceObject {
    const KIND: Kind = Kind::Namespace;

    fn facts(self) -> Facts {
        let mut all = self.metadata.labels.unwrap_or_default();
        all.insert(NAME_LABEL.to_owned(), self.metadata.name.unwrap_or_default());
        Facts::Namespace(labels(all))
    }
}

fn labels(all: BTreeMap<String, String>) -> Arc<Labels> {
    Arc::new(all.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
}

/// Finds Pods by address, and this node's by the name of their endpoint.
#[derive(Debug, Default)]
pub(crate) struct PodIndex {
    node: String,
    by_address: BTreeMap<IpAddr, Vec<Key>>,
    by_endpoint: BTreeMap<String, Vec<Key>>,
}

impl PodIndex {
    pub(crate) fn new(node: &str) -> Self {
        Self { node: node.to_owned(), ..Self::default() }
    }

    /// Records the change of a Pod.
    pub(crate) fn update(&mut self, key: &Key, [before, after]: [Option<&PodFacts>; 2]) {
        let [old, new] = [before, after].map(|pod| pod.map_or(&[][..], |pod| &pod.ips));
        for ip in old.iter().chain(new) {
            set_listed(&mut self.by_address, *ip, key, new.contains(ip));
        }
        let [was_local, is_local] = [before, after].map(|pod| pod.is_some_and(|pod| pod.node == self.node));
        if was_local != is_local {
            set_listed(&mut self.by_endpoint, key.endpoint_name(), key, is_local);
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.by_address.keys().copied()
    }

    /// The Pods whose status has an address, in the order in which they got it.
    pub(super) fn at(&self, ip: IpAddr) -> &[Key] {
        self.by_address.get(&ip).map_or(&[], Vec::as_slice)
    }

    /// The local Pod with an endpoint's name. Long names are hashed, so two Pods may share one; then it is neither.
    pub(crate) fn of_endpoint(&self, name: &str) -> Option<&Key> {
        if let [only] = &self.by_endpoint.get(name)?[..] { Some(only) } else { None }
    }
}

fn set_listed<K: Ord>(index: &mut BTreeMap<K, Vec<Key>>, at: K, key: &Key, is_listed: bool) {
    let mut keys = index.remove(&at).unwrap_or_default();
    if !is_listed {
        keys.retain(|other| other != key);
    } else if !keys.contains(key) {
        keys.reserve_exact(1);
        keys.push(key.clone());
    }
    if !keys.is_empty() {
        index.insert(at, keys);
    }
}
