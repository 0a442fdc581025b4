//! Selects endpoints and pods.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use arcstr::ArcStr;

use crate::cluster::{Cluster, Endpoint, EndpointId, LabelHash, Protocol, Service, ServiceId, host_name};

/// The labels of a pod or a namespace.
pub type Labels = BTreeMap<ArcStr, ArcStr>;

/// What policies need to know of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// The name of its namespace.
    pub namespace: ArcStr,
    /// The labels of its namespace.
    pub namespace_labels: Arc<Labels>,
    /// Its labels.
    pub labels: Arc<Labels>,
    /// Its containers' named ports.
    pub ports: Vec<(ArcStr, Protocol, u16)>,
}

/// Some endpoints or pods.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Selector {
    /// The tasks of a Swarm service, or the backends of one of our services.
    Service(String),
    /// The tasks of a Swarm stack.
    Stack(String),
    /// The endpoints with a label.
    Label(String),
    /// The endpoints with a name.
    Endpoint(String),
    /// The containers of a Compose project, or of one of its services.
    Compose(String, Option<String>),
    /// The containers that have a label `KEY=VALUE` of their own.
    ContainerLabel(String),
    /// One endpoint.
    Id(EndpointId),
    /// The endpoints of a network, by its name or label.
    Network(String),
    /// The pods that match.
    Pods(PodSelector),
    /// The endpoints whose container is not known yet: those with `STARTING_LABEL` or `RECOVERED_LABEL`, or in a pod
    /// network without a pod.
    Unidentified,
    /// Those that either selects. Only the subjects of a policy have this form.
    Either(Box<[Self; 2]>),
}

/// The pods that meet all conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PodSelector {
    /// Their namespace; `None` for any.
    pub namespace: Option<ArcStr>,
    /// The requirements on the labels of their namespace.
    pub namespace_labels: Vec<Requirement>,
    /// The requirements on their labels.
    pub labels: Vec<Requirement>,
}

/// A condition on one label, as in Kubernetes' `matchExpressions`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Requirement {
    /// The label has one of the values.
    In(ArcStr, BTreeSet<ArcStr>),
    /// The label is missing, or has none of the values.
    NotIn(ArcStr, BTreeSet<ArcStr>),
    /// The label is present.
    Exists(ArcStr),
    /// The label is missing.
    DoesNotExist(ArcStr),
}

/// The label of an endpoint of Docker until its container and the policy of its service are known.
pub const STARTING_LABEL: &str = "overlay.starting";

/// The label of an endpoint that had a policy, and was rebuilt from its port without its name and labels.
pub const RECOVERED_LABEL: &str = "overlay.recovered";

/// The endpoint label that the tasks of a Swarm stack have.
pub fn stack_label(stack: &str) -> String {
    format!("stack.{stack}")
}

impl Requirement {
    fn is_met(&self, labels: &Labels) -> bool {
        match self {
            Self::In(key, values) => labels.get(key).is_some_and(|value| values.contains(value)),
            Self::NotIn(key, values) => labels.get(key).is_none_or(|value| !values.contains(value)),
            Self::Exists(key) => labels.contains_key(key),
            Self::DoesNotExist(key) => !labels.contains_key(key),
        }
    }
}

impl PodSelector {
    /// Whether a pod meets all conditions.
    pub fn selects(&self, pod: &Pod) -> bool {
        self.namespace.as_ref().is_none_or(|namespace| *namespace == pod.namespace)
            && self.labels.iter().all(|requirement| requirement.is_met(&pod.labels))
            && self.namespace_labels.iter().all(|requirement| requirement.is_met(&pod.namespace_labels))
    }
}

impl Selector {
    /// The two of `Either`, or else itself.
    pub(crate) fn parts(&self) -> &[Self] {
        if let Self::Either(both) = self { &both[..] } else { std::slice::from_ref(self) }
    }

    /// Like `selects`, for restrictions. A backend keeps those after it has left its service or restarted with another
    /// address, and an endpoint after a rename.
    pub fn restricts(&self, cluster: &Cluster, endpoint: &Endpoint) -> bool {
        if let Self::Either(both) = self {
            return both.iter().any(|one| one.restricts(cluster, endpoint));
        }
        let was_backend = |name: &String| {
            endpoint.backend_of.contains(name)
                || service(cluster, endpoint, name).is_some_and(|service| service.restricts(endpoint))
        };
        self.selects(cluster, endpoint)
            || matches!(self, Self::Service(name) if was_backend(name))
            || matches!(self, Self::Endpoint(name) if endpoint.former_names.contains(name))
    }

    /// Whether it selects the backends of a Swarm service, as far as the service's name tells.
    pub(crate) fn names_service(&self, service: &str) -> bool {
        match self {
            Self::Service(name) => name == service,
            Self::Either(both) => both.iter().any(|one| one.names_service(service)),
            Self::Stack(stack) => {
                service.strip_prefix(stack.as_str()).is_some_and(|rest| rest.starts_with('_'))
            }
            Self::Label(_)
            | Self::Endpoint(_)
            | Self::Compose(..)
            | Self::ContainerLabel(_)
            | Self::Id(_)
            | Self::Network(_)
            | Self::Pods(_)
            | Self::Unidentified => false,
        }
    }

    /// Whether it needs the containers' identities, which versions before 0.3.0 do not know.
    pub const fn needs_identity(&self) -> bool {
        matches!(self, Self::Compose(..) | Self::ContainerLabel(_))
    }

    /// Whether it selects an endpoint by that endpoint's own properties.
    pub fn describes(&self, endpoint: &Endpoint) -> bool {
        match self {
            Self::Stack(name) => endpoint.labels.contains(&stack_label(name)),
            Self::Label(label) => endpoint.labels.contains(label),
            Self::Endpoint(name) => endpoint.name.as_ref() == Some(name),
            Self::Compose(project, service) => endpoint.compose().is_some_and(|own| {
                own.project == *project && service.as_ref().is_none_or(|name| *name == own.service)
            }),
            Self::ContainerLabel(label) => endpoint
                .identity
                .as_ref()
                .is_some_and(|identity| identity.labels.contains(&LabelHash::of(label))),
            Self::Id(id) => endpoint.mac == id.mac() && endpoint.network == id.network(),
            Self::Either(both) => both.iter().any(|one| one.describes(endpoint)),
            Self::Service(_) | Self::Network(_) | Self::Pods(_) | Self::Unidentified => false,
        }
    }

    /// Whether it selects an endpoint of the cluster.
    pub fn selects(&self, cluster: &Cluster, endpoint: &Endpoint) -> bool {
        match self {
            Self::Service(name) => {
                endpoint.service.as_ref() == Some(name)
                    || service(cluster, endpoint, name).is_some_and(|service| service.selects(endpoint))
            }
            Self::Stack(_)
            | Self::Label(_)
            | Self::Endpoint(_)
            | Self::Compose(..)
            | Self::ContainerLabel(_)
            | Self::Id(_) => self.describes(endpoint),
            Self::Network(name) => {
                let label = cluster
                    .networks
                    .get(endpoint.network.as_str())
                    .and_then(|network| network.label.as_ref());
                (endpoint.network == *name || label == Some(name)) && !endpoint.is_host()
            }
            Self::Either(both) => both.iter().any(|one| one.selects(cluster, endpoint)),
            Self::Pods(selector) => cluster.pod_of(endpoint).is_some_and(|pod| selector.selects(pod)),
            Self::Unidentified if cluster.pod_cidrs.contains_key(endpoint.network.as_str()) => {
                cluster.pod_of(endpoint).is_none()
            }
            Self::Unidentified => {
                endpoint.labels.iter().any(|label| label == STARTING_LABEL || label == RECOVERED_LABEL)
            }
        }
    }
}

/// A service of an endpoint's network.
fn service<'c>(cluster: &'c Cluster, endpoint: &Endpoint, name: &str) -> Option<&'c Service> {
    cluster.services.get(&ServiceId::new(&endpoint.network, name).ok()?)
}

impl Service {
    /// Whether it lists a backend with this name, at any address.
    pub fn lists_name(&self, name: Option<&str>) -> bool {
        name.is_some_and(|name| self.identities.values().any(|known| known.is_named(name)))
    }

    /// Whether an endpoint of its network is one of its backends, ready or not.
    pub fn selects(&self, endpoint: &Endpoint) -> bool {
        self.includes(endpoint, true)
    }

    /// The only test of who is a backend. Selectors match no endpoint that is not ready.
    pub(crate) fn includes(&self, endpoint: &Endpoint, is_ready: bool) -> bool {
        // A new field stops the build here, because it may be another way to select.
        let Self {
            endpoints,
            identities,
            label,
            selectors,
            vips: _,
            ports: _,
            managed: _,
            frontends: _,
            masquerades: _,
        } = self;
        let is_listed =
            |ip| endpoints.contains(ip) && identities.get(ip).is_none_or(|known| known.matches(endpoint));
        endpoint.ips.iter().any(is_listed)
            || label.as_ref().is_some_and(|label| endpoint.labels.contains(label))
            || is_ready && selectors.iter().any(|selector| selector.describes(endpoint))
    }

    /// Whether its policies restrict an endpoint of its network: a backend, also after a restart with another address.
    pub fn restricts(&self, endpoint: &Endpoint) -> bool {
        self.selects(endpoint) || self.lists_name(endpoint.name.as_deref()) || self.follows_name_of(endpoint)
    }
}

impl Cluster {
    /// The pod that has an endpoint's address.
    pub fn pod_of(&self, endpoint: &Endpoint) -> Option<&Pod> {
        self.pods.get(endpoint.ips.first()?).map(Arc::as_ref)
    }

    /// Whether an enforced policy restricts the clients of a server.
    pub fn has_ingress_rules(&self, server: &Endpoint) -> bool {
        let mut enforced =
            self.policies.values().filter(|policy| !policy.audit && !policy.ingress.is_empty());
        enforced.any(|policy| policy.network == server.network && policy.subjects.restricts(self, server))
    }
}

impl Endpoint {
    /// Whether it is its node's own endpoint.
    pub fn is_host(&self) -> bool {
        self.name
            .as_ref()
            .is_some_and(|name| name.ends_with(self.node.as_str()) && *name == host_name(&self.node))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) => write!(f, "service:{name}"),
            Self::Stack(name) => write!(f, "stack:{name}"),
            Self::Label(name) => write!(f, "label:{name}"),
            Self::Endpoint(name) => write!(f, "endpoint:{name}"),
            Self::Compose(project, Some(service)) => write!(f, "compose:{project}/{service}"),
            Self::Compose(project, None) => write!(f, "compose:{project}"),
            Self::ContainerLabel(label) => write!(f, "container-label:{label}"),
            Self::Id(id) => write!(f, "endpoint {id}"),
            Self::Network(name) => write!(f, "network:{name}"),
            Self::Pods(PodSelector { namespace: Some(namespace), .. }) => write!(f, "pods in {namespace}"),
            Self::Either(both) => write!(f, "{}, {}", both[0], both[1]),
            Self::Pods(_) => f.write_str("pods"),
            Self::Unidentified => f.write_str("starting containers"),
        }
    }
}
