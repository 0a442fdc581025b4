//! What the jobs need to know of a swarm's services.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::MeshPort;

/// The label in which `docker stack deploy` names the stack.
pub(super) const STACK_LABEL: &str = "com.docker.stack.namespace";

type Labels = BTreeMap<String, String>;

/// A service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServiceSpec {
    /// Its labels that begin with `overlay.`.
    pub(crate) labels: Labels,
    /// The keys of its containers' labels that begin with `overlay.`.
    pub(crate) container_labels: Vec<String>,
    pub(crate) image: String,
    pub(crate) stack: Option<String>,
    /// The IDs of its tasks' networks, without that of the routing mesh.
    pub(crate) networks: BTreeSet<String>,
    /// Whether it publishes a port with `mode=host`.
    pub(crate) has_host_ports: bool,
    /// Whether it publishes a port through the routing mesh.
    pub(crate) has_mesh_ports: bool,
    /// Whether it names its own DNS servers.
    pub(crate) has_resolvers: bool,
}

/// The engine's `ServiceSpec`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Spec {
    pub(super) name: String,
    pub(super) labels: Option<Labels>,
    task_template: Option<TaskTemplate>,
    /// Where clients before API 1.25 put the networks.
    networks: Option<Vec<Attachment>>,
    #[serde(rename = "EndpointSpec")]
    endpoint: Option<Endpoint>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TaskTemplate {
    container_spec: Option<Container>,
    networks: Option<Vec<Attachment>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    image: Option<String>,
    labels: Option<Labels>,
    #[serde(rename = "DNSConfig")]
    dns: Option<Dns>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Dns {
    nameservers: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Attachment {
    #[serde(default)]
    target: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Endpoint {
    ports: Option<Vec<MeshPort>>,
}

impl Spec {
    /// The ports that it requests. A published port of 0 is the swarm's choice.
    pub(super) fn ports(&self) -> impl Iterator<Item = &MeshPort> {
        self.endpoint.iter().flat_map(|endpoint| endpoint.ports.iter().flatten())
    }
}

/// The stack that a label names, if the service is named as one of that stack.
pub(super) fn stack_of(service: &str, label: Option<String>) -> Option<String> {
    label.filter(|stack| service.starts_with(&format!("{stack}_")))
}

impl From<&Spec> for ServiceSpec {
    fn from(spec: &Spec) -> Self {
        let ours = |labels: Option<&Labels>| -> Labels {
            let ours = labels.into_iter().flatten().filter(|(key, _)| key.starts_with("overlay."));
            ours.map(|(key, value)| (key.clone(), value.clone())).collect()
        };
        let task = spec.task_template.as_ref();
        let networks = task.and_then(|task| task.networks.as_ref()).or(spec.networks.as_ref());
        Self {
            labels: ours(spec.labels.as_ref()),
            container_labels: ours(task.and_then(|task| task.container_spec.as_ref()?.labels.as_ref()))
                .into_keys()
                .collect(),
            image: task.and_then(|task| task.container_spec.as_ref()?.image.clone()).unwrap_or_default(),
            stack: stack_of(
                &spec.name,
                spec.labels.as_ref().and_then(|labels| labels.get(STACK_LABEL).cloned()),
            ),
            networks: networks.into_iter().flatten().map(|network| network.target.clone()).collect(),
            has_host_ports: spec.ports().any(|port| port.publish_mode == "host"),
            has_mesh_ports: spec.ports().any(|port| port.publish_mode != "host"),
            has_resolvers: task
                .and_then(|task| task.container_spec.as_ref()?.dns.as_ref()?.nameservers.as_ref())
                .is_some_and(|servers| !servers.is_empty()),
        }
    }
}
