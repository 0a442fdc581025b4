//! Builds Kubernetes objects, with the defaults that a real API server would set.

use serde_json::{Value, json};

use super::addresses::{self, Addresses};
use crate::Family;

/// The conditions of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Ready and serving.
    Ready,
    /// Failing its readiness probe.
    NotReady,
    /// Terminating, and still serving.
    Draining,
    /// Terminating, and no longer serving.
    Stopped,
}

/// An endpoint of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Its addresses.
    pub ips: Addresses,
    /// The index of its node, unless it is outside the cluster.
    pub node: Option<usize>,
    /// Its conditions.
    pub readiness: Readiness,
    /// The field `hints`, or null.
    pub hints: Value,
}

impl Endpoint {
    /// A ready endpoint without hints.
    pub fn ready(ips: Addresses, node: Option<usize>) -> Self {
        Self { ips, node, readiness: Readiness::Ready, hints: Value::Null }
    }

    fn to_json(&self, family: Family) -> Value {
        let is = |states: &[Readiness]| states.contains(&self.readiness);
        json!({
            "addresses": [self.ips.of(family)],
            "conditions": {
                "ready": is(&[Readiness::Ready]),
                "serving": is(&[Readiness::Ready, Readiness::Draining]),
                "terminating": is(&[Readiness::Draining, Readiness::Stopped]),
            },
            "nodeName": self.node.map(node_name),
            "zone": self.node.map(Self::zone),
            "hints": self.hints,
        })
    }

    /// The zone of a node: the first two are in `zone-0`, the next two in `zone-1`, and so on.
    pub fn zone(node: usize) -> String {
        format!("zone-{}", node / 2)
    }
}

/// A dual-stack Service in the namespace `default`, with one port number for TCP and UDP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The Service object, in which tests set further fields.
    pub object: Value,
    /// The port of its endpoints.
    pub target_port: u16,
    /// Its endpoints.
    pub endpoints: Vec<Endpoint>,
}

impl Service {
    /// The port on its ClusterIP and external addresses.
    pub const PORT: u16 = 80;

    /// A Service of type ClusterIP.
    pub fn new(name: &str, cluster_ips: Addresses, target_port: u16, endpoints: Vec<Endpoint>) -> Self {
        let port = |protocol: &str| json!({ "name": protocol.to_lowercase(), "protocol": protocol, "port": Self::PORT });
        let object = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": { "namespace": "default", "name": name },
            "spec": {
                "type": "ClusterIP",
                "clusterIP": cluster_ips.v4,
                "clusterIPs": cluster_ips.both(),
                "ipFamilies": Family::ALL.map(Family::name),
                "ports": [port("TCP"), port("UDP")],
                "sessionAffinity": "None",
                "internalTrafficPolicy": "Cluster",
            },
        });
        Self { object, target_port, endpoints }
    }

    /// Sets a field of the spec.
    #[must_use]
    pub fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.object["spec"][field] = value.into();
        self
    }

    /// Makes it a Service of type NodePort. Ports from 32700 are taken by [`super::Cluster::sync`].
    #[must_use]
    pub fn with_node_port(mut self, node_port: u16) -> Self {
        self.ports().for_each(|port| port["nodePort"] = node_port.into());
        self.with("type", "NodePort").with("externalTrafficPolicy", "Cluster")
    }

    /// Makes a NodePort Service one of type `LoadBalancer`.
    #[must_use]
    pub fn with_load_balancer(mut self, ips: Addresses) -> Self {
        let ingress = ips.both().map(|ip| json!({ "ip": ip, "ipMode": "VIP" }));
        self.object["status"] = json!({ "loadBalancer": { "ingress": ingress } });
        self.with("type", "LoadBalancer")
    }

    /// The entries of `spec.ports`.
    pub fn ports(&mut self) -> impl Iterator<Item = &mut Value> {
        self.object["spec"]["ports"].as_array_mut().into_iter().flatten()
    }

    /// The Service and an EndpointSlice for each family. The slices inherit its labels.
    pub fn objects(&self) -> [Value; 3] {
        let name = self.object["metadata"]["name"].as_str().unwrap_or_default();
        let ports = self.object["spec"]["ports"].as_array().into_iter().flatten();
        let ports: Vec<_> = ports
            .map(|port| json!({ "name": port["name"], "protocol": port["protocol"], "port": self.target_port }))
            .collect();
        let [v4, v6] = Family::ALL.map(|family| {
            let mut metadata = self.object["metadata"].clone();
            metadata["name"] = format!("{name}-{}", family.name().to_lowercase()).into();
            metadata["labels"]["kubernetes.io/service-name"] = name.into();
            json!({
                "apiVersion": "discovery.k8s.io/v1",
                "kind": "EndpointSlice",
                "metadata": metadata,
                "addressType": family.name(),
                "ports": ports,
                "endpoints": self.endpoints.iter().map(|endpoint| endpoint.to_json(family)).collect::<Vec<_>>(),
            })
        });
        [self.object.clone(), v4, v6]
    }
}

pub(super) fn node_name(node: usize) -> String {
    format!("h{}", node + 1)
}

pub(super) fn node(node: usize) -> Value {
    let cidrs = Family::ALL.map(|family| addresses::in_pod_cidr(node, 0).subnet(family));
    let ips = addresses::node(node).both().map(|ip| json!({ "type": "InternalIP", "address": ip }));
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": { "name": node_name(node), "labels": { "topology.kubernetes.io/zone": Endpoint::zone(node) } },
        "spec": { "podCIDR": cidrs[0], "podCIDRs": cidrs },
        "status": { "addresses": ips },
    })
}

pub(super) fn service_cidr() -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "ServiceCIDR",
        "metadata": { "name": "kubernetes" },
        "spec": { "cidrs": addresses::SERVICE_CIDRS },
    })
}
