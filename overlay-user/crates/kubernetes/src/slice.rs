//! `EndpointSlices` (`discovery.k8s.io/v1` and `v1beta1`): the backends of services.

use std::{borrow::Cow, collections::BTreeMap, net::IpAddr};

use kube::{
    Resource,
    api::{ApiResource, ObjectMeta},
    core::DynamicResourceScope,
};
use serde::Deserialize;

use super::{
    node::unicast,
    objects::{Facts, Kind},
    service::Port,
    watch::Watched,
};

/// An `EndpointSlice`. Its lists may be `null`.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct SliceObject {
    metadata: ObjectMeta,
    #[serde(default, rename = "addressType")]
    address_type: String,
    endpoints: Option<Vec<Endpoint>>,
    ports: Option<Vec<Port>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Endpoint {
    addresses: Vec<String>,
    conditions: Conditions,
    node_name: Option<String>,
    /// `v1beta1` names the node here.
    topology: BTreeMap<String, String>,
    hints: Option<Box<Hints>>,
}

/// The zones and the nodes that should use an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Hints {
    pub(super) for_zones: Option<Vec<Hint>>,
    pub(super) for_nodes: Option<Vec<Hint>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Hint {
    pub(super) name: String,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

/// A subset of a service's backends, all with the same ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SliceFacts {
    /// The name of the service, in the slice's namespace.
    pub(super) service: String,
    pub(super) ports: Box<[Port]>,
    pub(super) backends: Box<[Backend]>,
}

/// An endpoint that can serve traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Backend {
    pub(super) ip: IpAddr,
    pub(super) node: String,
    /// A backend that is not ready is terminating, and is used only if none is ready.
    pub(super) is_ready: bool,
    /// Few endpoints have any, and the agent keeps every endpoint of the cluster.
    pub(super) hints: Option<Box<Hints>>,
}

impl Watched for SliceObject {
    const KIND: Kind = Kind::Slice;
    const VERSIONS: &[&str] = &["v1", "v1beta1"];
    const LABELS: &str = "!service.kubernetes.io/headless";

    fn facts(self) -> Facts {
        let service = self.metadata.labels.and_then(|mut labels| labels.remove("kubernetes.io/service-name"));
        // A name may look like an address.
        let endpoints = if self.address_type == "FQDN" { None } else { self.endpoints };
        Facts::Slice(SliceFacts {
            service: service.unwrap_or_default(),
            ports: self.ports.unwrap_or_default().into(),
            backends: endpoints.iter().flatten().filter_map(Endpoint::backend).collect(),
        })
    }
}

impl Endpoint {
    fn backend(&self) -> Option<Backend> {
        let Conditions { ready, serving, terminating } = self.conditions;
        let is_ready = ready != Some(false);
        let is_draining = serving != Some(false) && terminating == Some(true);
        let node = self.node_name.as_ref().or_else(|| self.topology.get("kubernetes.io/hostname"));
        // The API reference defines no meaning for further addresses.
        let ip = unicast(self.addresses.first()?)?;
        (is_ready || is_draining).then(|| Backend {
            ip,
            node: node.cloned().unwrap_or_default(),
            is_ready,
            hints: self.hints.clone(),
        })
    }
}

impl Resource for SliceObject {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.kind)
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.group)
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.version)
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.plural)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
