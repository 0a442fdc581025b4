//! Request handlers. Their doc comments and attributes become the OpenAPI document, and their names its operation IDs.
//! `openapi` adds the error responses.

pub(super) mod connections;
pub(super) mod endpoints;
pub(super) mod flows;
pub(super) mod policies;
pub(super) mod published;
pub(super) mod routes;
pub(super) mod runtime;
pub(super) mod services;
pub(super) mod updates;

use super::{
    control::Control,
    error::{ApiError, ApiResult},
    extract::{Agent, Body, Segment},
    fdstream::Connection,
    openapi::Document,
    types::{
        Accepted, Change, DropInfo, EndpointAdd, IpamFault, IpamInfo, KeyInfo, KeyInstall, KeyInstalled,
        LabelledEndpoint, Lease, Leased, NetworkCreate, NetworkInfo, NetworkLabel, NodeInfo, NodeKey, Notes,
        Ping, Reserve, Row, Status, Table,
    },
};
use crate::kernel::netns::NamespaceFds;
use axum::{
    Extension, Json,
    extract::ConnectInfo,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::Serialize;

/// Get the node's status.
#[utoipa::path(get, path = "/v1/status", responses((status = 200, body = Status)))]
pub(super) async fn status<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.status().await)
}

/// List nodes.
#[utoipa::path(get, path = "/v1/nodes", responses((status = 200, body = Vec<NodeInfo>)))]
pub(super) async fn nodes<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.nodes().await)
}

/// Remove an unresponsive node, deleting its endpoints and releasing their addresses.
#[utoipa::path(
    delete,
    path = "/v1/nodes/{name}",
    params(("name" = String, Path, description = "Node name.")),
    responses((status = 204, description = "The node was removed."))
)]
pub(super) async fn node_forget<C: Control>(Agent(control): Agent<C>, Segment(name): Segment) -> Response {
    deleted(control.node_forget(name).await)
}

/// Send VXLAN probes to a node, whose datapath echoes them.
#[utoipa::path(
    get,
    path = "/v1/ping/{to}",
    params(("to" = String, Path, description = "Node name, or the name, ID or address of an endpoint on the node.")),
    responses((status = 200, body = Ping))
)]
pub(super) async fn ping<C: Control>(Agent(control): Agent<C>, Segment(to): Segment) -> Response {
    reply(control.ping(to).await)
}

/// List recent cluster events.
#[utoipa::path(get, path = "/v1/events", responses((status = 200, body = Vec<Change>)))]
pub(super) async fn events<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.events().await)
}

/// Get the address usage of all networks.
#[utoipa::path(get, path = "/v1/ipam", responses((status = 200, body = Vec<IpamInfo>)))]
pub(super) async fn ipam<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.ipam().await)
}

/// Check address allocations for errors.
#[utoipa::path(get, path = "/v1/ipam-check", responses((status = 200, body = Vec<IpamFault>)))]
pub(super) async fn ipam_check<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.ipam_check().await)
}

/// Exclude a prefix from address allocation, or remove such a reservation.
#[utoipa::path(
    post,
    path = "/v1/networks/{name}/reserved",
    params(("name" = String, Path, description = "Network name.")),
    request_body = Reserve,
    responses((status = 201, body = IpamInfo))
)]
pub(super) async fn ipam_reserve<C: Control>(
    Agent(control): Agent<C>,
    Segment(name): Segment,
    Body(reserve): Body<Reserve>,
) -> Response {
    created(control.ipam_reserve(name, reserve).await)
}

/// Lease an address to an external allocator.
///
/// The lease lasts one minute. An endpoint with the address must be attached within that time.
#[utoipa::path(
    post,
    path = "/v1/networks/{name}/leases",
    params(("name" = String, Path, description = "Network name.")),
    request_body = Lease,
    responses((status = 201, body = Leased))
)]
pub(super) async fn lease<C: Control>(
    Agent(control): Agent<C>,
    Segment(name): Segment,
    Body(lease): Body<Lease>,
) -> Response {
    created(control.lease(name, lease).await)
}

/// Confirm a mass deletion and return the number of endpoints that were held back.
#[utoipa::path(post, path = "/v1/accept", responses((status = 200, body = Accepted)))]
pub(super) async fn accept<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.accept().await)
}

/// Leave the cluster permanently; stop the agent afterwards.
#[utoipa::path(post, path = "/v1/leave", responses((status = 200, body = serde_json::Value, description = "The other nodes were notified.")))]
pub(super) async fn leave<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.leave().await.map(|()| serde_json::json!({})))
}

/// List each node's WireGuard key and latest handshake.
#[utoipa::path(get, path = "/v1/node-keys", responses((status = 200, body = Vec<NodeKey>)))]
pub(super) async fn node_keys<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.node_keys().await)
}

/// Start rotating the WireGuard keys; the rotation is complete when no node has a second key.
#[utoipa::path(post, path = "/v1/node-keys/rotate", responses((status = 200, body = Vec<NodeKey>)))]
pub(super) async fn node_keys_rotate<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.node_keys_rotate().await)
}

/// Revoke a node's keys, cutting it off from all encrypted networks.
#[utoipa::path(
    delete,
    path = "/v1/node-keys/{node}",
    params(("node" = String, Path, description = "Node name.")),
    responses((status = 204, description = "The keys were revoked."))
)]
pub(super) async fn node_key_revoke<C: Control>(
    Agent(control): Agent<C>,
    Segment(node): Segment,
) -> Response {
    deleted(control.node_key_revoke(node, true).await)
}

/// Restore a node's revoked keys.
#[utoipa::path(
    post,
    path = "/v1/node-keys/{node}/restore",
    params(("node" = String, Path, description = "Node name.")),
    responses((status = 200, body = serde_json::Value, description = "The keys were restored."))
)]
pub(super) async fn node_key_restore<C: Control>(
    Agent(control): Agent<C>,
    Segment(node): Segment,
) -> Response {
    reply(control.node_key_revoke(node, false).await.map(|()| serde_json::json!({})))
}

/// List gossip keys and the nodes that have each.
#[utoipa::path(get, path = "/v1/keys", responses((status = 200, body = Vec<KeyInfo>)))]
pub(super) async fn keys<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.keys().await)
}

/// Install a gossip key on this node, from a token or newly generated.
#[utoipa::path(
    post,
    path = "/v1/keys",
    request_body = KeyInstall,
    responses((status = 201, body = KeyInstalled))
)]
pub(super) async fn key_install<C: Control>(
    Agent(control): Agent<C>,
    Body(install): Body<KeyInstall>,
) -> Response {
    created(control.key_install(install).await)
}

/// Encrypt gossip with this key; fails unless every node has it.
#[utoipa::path(
    post,
    path = "/v1/keys/{id}/use",
    params(("id" = String, Path, description = "Key ID.")),
    responses((status = 200, body = Vec<KeyInfo>))
)]
pub(super) async fn key_use<C: Control>(Agent(control): Agent<C>, Segment(id): Segment) -> Response {
    reply(control.key_use(id).await)
}

/// Remove a gossip key from this node; fails while a node still uses it.
#[utoipa::path(
    delete,
    path = "/v1/keys/{id}",
    params(("id" = String, Path, description = "Key ID.")),
    responses((status = 204, description = "The key was removed."))
)]
pub(super) async fn key_remove<C: Control>(Agent(control): Agent<C>, Segment(id): Segment) -> Response {
    deleted(control.key_remove(id).await)
}

/// List drop counters, including those that are zero.
#[utoipa::path(get, path = "/v1/drops", responses((status = 200, body = Vec<DropInfo>)))]
pub(super) async fn drops<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.drops().await)
}

/// Dump a datapath table from the kernel.
#[utoipa::path(
    get,
    path = "/v1/dump/{table}",
    params(("table" = Table, Path, description = "Table name.")),
    responses((status = 200, body = Vec<Row>))
)]
pub(super) async fn dump<C: Control>(Agent(control): Agent<C>, Segment(table): Segment) -> Response {
    if let Ok(table) = serde_json::from_value::<Table>(table.clone().into()) {
        reply(control.dump(table).await)
    } else {
        let message = format!("there is no table {table:?}; use fdb, neigh, vteps, ports or flood");
        ApiError::not_found(message).into_response()
    }
}

/// List networks.
#[utoipa::path(get, path = "/v1/networks", responses((status = 200, body = Vec<NetworkInfo>)))]
pub(super) async fn networks<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.networks().await)
}

/// Get a network.
#[utoipa::path(
    get,
    path = "/v1/networks/{name}",
    params(("name" = String, Path, description = "Network name.")),
    responses((status = 200, body = NetworkInfo))
)]
pub(super) async fn network<C: Control>(Agent(control): Agent<C>, Segment(name): Segment) -> Response {
    reply(control.network(name).await)
}

/// Create a network.
#[utoipa::path(
    post,
    path = "/v1/networks",
    request_body = NetworkCreate,
    responses((status = 201, body = NetworkInfo))
)]
pub(super) async fn network_create<C: Control>(
    Agent(control): Agent<C>,
    Body(create): Body<NetworkCreate>,
) -> Response {
    created(control.network_create(create).await)
}

/// Delete a network.
#[utoipa::path(
    delete,
    path = "/v1/networks/{name}",
    params(("name" = String, Path, description = "Network name.")),
    responses((status = 204, description = "The network was deleted."))
)]
pub(super) async fn network_delete<C: Control>(Agent(control): Agent<C>, Segment(name): Segment) -> Response {
    deleted(control.network_delete(name).await)
}

/// List endpoints.
#[utoipa::path(get, path = "/v1/endpoints", responses((status = 200, body = Vec<LabelledEndpoint>)))]
pub(super) async fn endpoints<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.endpoints().await)
}

/// Get an endpoint.
#[utoipa::path(
    get,
    path = "/v1/endpoints/{id}",
    params(("id" = String, Path, description = "Endpoint ID, or name if it is unique.")),
    responses((status = 200, body = LabelledEndpoint))
)]
pub(super) async fn endpoint<C: Control>(Agent(control): Agent<C>, Segment(id): Segment) -> Response {
    reply(control.endpoint(id).await)
}

/// Attach a container; returns once the endpoint can send and receive.
///
/// The request must pass two file descriptors by `SCM_RIGHTS` (unix(7)), in this order: an rtnetlink socket in the
/// container's network namespace, and the namespace itself. None are passed with `hand_over` or `host`.
#[utoipa::path(
    post,
    path = "/v1/endpoints",
    request_body = EndpointAdd,
    responses((status = 201, body = LabelledEndpoint))
)]
pub(super) async fn endpoint_add<C: Control>(
    Agent(control): Agent<C>,
    ConnectInfo(connection): ConnectInfo<Connection>,
    Body(add): Body<EndpointAdd>,
) -> Response {
    let fds = connection.fds.take();
    let namespace =
        if add.is_in_host_netns() { NamespaceFds::own() } else { NamespaceFds::from_received(fds) };
    match namespace {
        Ok(namespace) if add.attachment.is_some() => created(control.attachment_add(add, namespace).await),
        Ok(namespace) => created(control.endpoint_add(add, namespace).await),
        Err(error) => ApiError::invalid(error.to_string()).into_response(),
    }
}

/// Detach a container.
#[utoipa::path(
    delete,
    path = "/v1/endpoints/{id}",
    params(("id" = String, Path, description = "Endpoint ID, or name if it is unique.")),
    responses((status = 204, description = "The container was detached."))
)]
pub(super) async fn endpoint_delete<C: Control>(Agent(control): Agent<C>, Segment(id): Segment) -> Response {
    deleted(control.endpoint_delete(id).await)
}

/// Set a network's display name.
#[utoipa::path(
    post,
    path = "/v1/networks/{name}/label",
    params(("name" = String, Path, description = "Network name.")),
    request_body = NetworkLabel,
    responses((status = 200, body = NetworkInfo))
)]
pub(super) async fn network_label<C: Control>(
    Agent(control): Agent<C>,
    Segment(name): Segment,
    Body(label): Body<NetworkLabel>,
) -> Response {
    reply(control.network_label(name, label).await)
}

/// Replace the notes that `status` shows.
#[utoipa::path(
    post,
    path = "/v1/notes",
    request_body = Notes,
    responses((status = 200, body = serde_json::Value, description = "The notes were replaced."))
)]
pub(super) async fn notes<C: Control>(Agent(control): Agent<C>, Body(notes): Body<Notes>) -> Response {
    reply(control.notes(notes).await.map(|()| serde_json::json!({})))
}

/// Get the OpenAPI document.
#[utoipa::path(
    get,
    path = "/v1/openapi.json",
    responses((status = 200, body = serde_json::Value, description = "OpenAPI 3.1."))
)]
pub(super) async fn openapi(Extension(document): Extension<Document>) -> Response {
    document.into_response()
}

fn reply<T: Serialize>(result: ApiResult<T>) -> Response {
    result.map(Json).into_response()
}

fn created<T: Serialize>(result: ApiResult<T>) -> Response {
    result.map(|value| (StatusCode::CREATED, Json(value))).into_response()
}

fn deleted(result: ApiResult<()>) -> Response {
    result.map(|()| StatusCode::NO_CONTENT).into_response()
}
