//! Pods that also exist as objects, as network policy needs them.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::{Addresses, Cluster, Pod, cni, objects::node_name};
use crate::Netns;

/// A Namespace.
pub fn namespace(name: &str, labels: Value) -> Value {
    json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name, "labels": labels }, "spec": {} })
}

/// A Pod that is scheduled to the node with this index, and has no address yet.
pub fn pod(node: usize, namespace: &str, name: &str, labels: Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "namespace": namespace, "name": name, "labels": labels },
        "spec": { "nodeName": node_name(node), "containers": [{ "name": "main", "image": "none" }] },
        "status": { "phase": "Pending" },
    })
}

/// The status of a running Pod.
pub fn running(ips: Addresses) -> Value {
    json!({ "phase": "Running", "podIP": ips.v4, "podIPs": ips.both().map(|ip| json!({ "ip": ip })) })
}

/// A NetworkPolicy.
pub fn policy(namespace: &str, name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": { "namespace": namespace, "name": name, "uid": format!("{namespace}-{name}") },
        "spec": spec,
    })
}

impl Cluster {
    /// Creates a Pod, attaches it, and then sets its status, as a kubelet does.
    pub fn run_pod(&mut self, mut object: Value) -> Result<Addresses> {
        self.api.apply(object.clone());
        let pod = self.attach(&object, self.sandbox(&object)?)?;
        let ips = pod.ips;
        self.pods.push(pod);
        object["status"] = running(ips);
        self.api.apply(object);
        Ok(ips)
    }

    /// An empty network namespace for a Pod.
    pub fn sandbox(&self, object: &Value) -> Result<Netns> {
        Netns::new(&format!("{}-{}", self.name, object["metadata"]["name"].as_str().unwrap_or_default()))
    }

    /// Runs CNI ADD for a Pod, which the API server need not have.
    pub fn attach(&self, object: &Value, netns: Netns) -> Result<Pod> {
        let [namespace, name] =
            ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap_or_default());
        let node = self.lab.hosts.iter().position(|host| object["spec"]["nodeName"] == host.name);
        let node = node.context("the Pod is on no node of the lab")?;
        let ips = cni::add(&self.lab.hosts[node], &netns, namespace, name, &[])?;
        Ok(Pod { name: name.to_owned(), node, ips, netns })
    }
}
