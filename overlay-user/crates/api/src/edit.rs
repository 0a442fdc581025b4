//! Changes to the cluster. One value goes from the handler through the agent to the engine's store.

use serde::{Deserialize, Serialize};

use super::types::{
    EndpointLabels, LabelledEndpoint, NetworkCreate, NetworkHold, NetworkInfo, NetworkLabel, NetworkUpdate,
    PolicyCreate, PolicyInfo, PublishedCreate, PublishedInfo, RouteCreate, RouteInfo, ServiceCreate,
    ServiceInfo, ServicePut, ServiceUpdate,
};

/// A change to the cluster. A `String` is the object's name or ID, from the path of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "one exists per request")]
pub enum Edit {
    /// Creates a network.
    CreateNetwork(NetworkCreate),
    /// Changes a network in place.
    UpdateNetwork(String, NetworkUpdate),
    /// Sets a network's display name.
    LabelNetwork(String, NetworkLabel),
    /// Records that this node's Docker engine uses a network.
    HoldNetwork(String, NetworkHold),
    /// Ends that hold, and deletes the network if only engines have wanted it.
    ReleaseNetwork(String),
    /// Deletes a network.
    DeleteNetwork(String),
    /// Sets the name of an endpoint's container.
    NameEndpoint(String, EndpointLabels),
    /// Creates a service.
    CreateService(ServiceCreate),
    /// Creates or replaces the service with this ID, unless the store has a later revision.
    PutService(String, ServicePut),
    /// Changes a service in place.
    UpdateService(String, ServiceUpdate),
    /// Deletes a service.
    DeleteService(String),
    /// Adds a route between two networks.
    CreateRoute(RouteCreate),
    /// Removes the route `NETWORK.NETWORK`, whose networks may be in either order.
    DeleteRoute(String),
    /// Publishes a service on a port of every node.
    PublishPort(PublishedCreate),
    /// Unpublishes the port `PORT/PROTOCOL`, or the ports `FIRST-LAST/PROTOCOL`.
    UnpublishPort(String),
    /// Adds or replaces a policy.
    PutPolicy(PolicyCreate),
    /// Deletes a policy.
    DeletePolicy(String),
    /// Revokes a node's WireGuard keys.
    RevokeKeys(String),
    /// Restores a node's revoked keys.
    RestoreKeys(String),
    /// Removes an unresponsive node and frees its addresses.
    ForgetNode(String),
}

/// The query of a request that changes the cluster. Later options go here, because a released body gains no field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct EditOptions {
    /// Whether a network has `egress` and `publish`, and its hosts turn IP forwarding on for it.
    pub forwarding: Option<bool>,
    /// Whether a new service or route takes the place of an existing one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
    /// The last port of a published range.
    pub last_port: Option<u16>,
    /// The last target of that range. By default, the range has as many targets as ports.
    pub last_target: Option<u16>,
    /// Whether the body of a new network leaves `routing` to the cluster's default.
    #[serde(skip)]
    pub default_routing: bool,
}

impl EditOptions {
    /// The options of a network.
    pub fn forwarding(forwarding: Option<bool>) -> Self {
        Self { forwarding, ..Self::default() }
    }

    /// The options of a service or a route.
    pub fn replace(replace: bool) -> Self {
        Self { replace, ..Self::default() }
    }

    /// The options of a published range.
    pub fn range(last_port: u16, last_target: u16) -> Self {
        Self { last_port: Some(last_port), last_target: Some(last_target), ..Self::default() }
    }

    /// Appends them to the path of a request.
    pub fn append_to(self, path: &str) -> String {
        match serde_urlencoded::to_string(self) {
            Ok(query) if !query.is_empty() => format!("{path}?{query}"),
            _ => path.to_owned(),
        }
    }
}

/// The object after an edit. It is serialized as the object alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Edited {
    /// A network.
    Network(NetworkInfo),
    /// An endpoint.
    Endpoint(LabelledEndpoint),
    /// A service.
    Service(ServiceInfo),
    /// A route.
    Route(RouteInfo),
    /// A published port.
    Published(PublishedInfo),
    /// A policy.
    Policy(PolicyInfo),
    /// No object, as after a deletion.
    Nothing {},
}
