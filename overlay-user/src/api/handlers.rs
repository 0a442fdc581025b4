//! What each route of the API does, and what the OpenAPI document says of it. Refusals are added there by `openapi`.

pub(super) mod endpoints;
pub(super) mod routes;
pub(super) mod runtime;
pub(super) mod services;

use super::{
    extract::{Backend, Body, Segment},
    fdstream::Connection,
    openapi::Document,
    server::{Answer, Control, Refusal},
    types::{
        Accepted, Change, DropInfo, EndpointAdd, ErrorBody, IpamFault, IpamInfo, KeyInfo, KeyInstall,
        KeyInstalled, LabelledEndpoint, Lease, Leased, NetworkCreate, NetworkInfo, NetworkLabel, NodeInfo,
        NodeKey, Notes, Ping, Reserve, Row, Status, Table,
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

/// The state of this node.
#[utoipa::path(get, path = "/v1/status", responses((status = 200, body = Status)))]
pub(super) async fn status<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.status().await)
}

/// All nodes.
#[utoipa::path(get, path = "/v1/nodes", responses((status = 200, body = Vec<NodeInfo>)))]
pub(super) async fn nodes<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.nodes().await)
}

/// Gives up a node that is silent: its endpoints are gone, and their addresses free.
#[utoipa::path(
    delete,
    path = "/v1/nodes/{name}",
    params(("name" = String, Path, description = "Its name.")),
    responses((status = 204, description = "It is given up."))
)]
pub(super) async fn node_forget<C: Control>(
    Backend(control): Backend<C>,
    Segment(name): Segment,
) -> Response {
    deleted(control.node_forget(name).await)
}

/// Sends frames by VXLAN to a node, whose programs send them back.
#[utoipa::path(
    get,
    path = "/v1/ping/{to}",
    params(("to" = String, Path, description = "A node, or an endpoint there: its name, identifier or address.")),
    responses((status = 200, body = Ping))
)]
pub(super) async fn ping<C: Control>(Backend(control): Backend<C>, Segment(to): Segment) -> Response {
    reply(control.ping(to).await)
}

/// What changed in the cluster, as far back as it is kept.
#[utoipa::path(get, path = "/v1/events", responses((status = 200, body = Vec<Change>)))]
pub(super) async fn events<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.events().await)
}

/// How the addresses of all networks are used.
#[utoipa::path(get, path = "/v1/ipam", responses((status = 200, body = Vec<IpamInfo>)))]
pub(super) async fn ipam<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.ipam().await)
}

/// What is wrong with the use of addresses.
#[utoipa::path(get, path = "/v1/ipam-check", responses((status = 200, body = Vec<IpamFault>)))]
pub(super) async fn ipam_check<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.ipam_check().await)
}

/// Reserves a prefix of a network, whose addresses are not given out then; or ends that.
#[utoipa::path(
    post,
    path = "/v1/networks/{name}/reserved",
    params(("name" = String, Path, description = "Its name.")),
    request_body = Reserve,
    responses((status = 201, body = IpamInfo))
)]
pub(super) async fn ipam_reserve<C: Control>(
    Backend(control): Backend<C>,
    Segment(name): Segment,
    Body(reserve): Body<Reserve>,
) -> Response {
    created(control.ipam_reserve(name, reserve).await)
}

/// Leases an address of a network to an outside allocator.
///
/// Nobody else gets it for a minute, within which an endpoint with it must be attached.
#[utoipa::path(
    post,
    path = "/v1/networks/{name}/leases",
    params(("name" = String, Path, description = "Its name.")),
    request_body = Lease,
    responses((status = 201, body = Leased))
)]
pub(super) async fn lease<C: Control>(
    Backend(control): Backend<C>,
    Segment(name): Segment,
    Body(lease): Body<Lease>,
) -> Response {
    created(control.lease(name, lease).await)
}

/// Confirms a mass deletion; answers how many endpoints were kept until then.
#[utoipa::path(post, path = "/v1/accept", responses((status = 200, body = Accepted)))]
pub(super) async fn accept<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.accept().await)
}

/// Tells the other nodes that this one leaves for good; stop its agent then.
#[utoipa::path(post, path = "/v1/leave", responses((status = 200, body = serde_json::Value, description = "They are told.")))]
pub(super) async fn leave<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.leave().await.map(|()| serde_json::json!({})))
}

/// The nodes' keys for encrypted networks, and when this node last agreed to a session with each.
#[utoipa::path(get, path = "/v1/node-keys", responses((status = 200, body = Vec<NodeKey>)))]
pub(super) async fn node_keys<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.node_keys().await)
}

/// Begins to replace the nodes' keys for encrypted networks: done once no node has another.
#[utoipa::path(post, path = "/v1/node-keys/rotate", responses((status = 200, body = Vec<NodeKey>)))]
pub(super) async fn node_keys_rotate<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.node_keys_rotate().await)
}

/// Revokes the keys of a node: it is cut off from all encrypted networks.
#[utoipa::path(
    delete,
    path = "/v1/node-keys/{node}",
    params(("node" = String, Path, description = "Its name.")),
    responses((status = 204, description = "They are revoked."))
)]
pub(super) async fn node_key_revoke<C: Control>(
    Backend(control): Backend<C>,
    Segment(node): Segment,
) -> Response {
    deleted(control.node_key_revoke(node, true).await)
}

/// Restores the keys of a node that were revoked.
#[utoipa::path(
    post,
    path = "/v1/node-keys/{node}/restore",
    params(("node" = String, Path, description = "Its name.")),
    responses((status = 200, body = serde_json::Value, description = "They are believed again."))
)]
pub(super) async fn node_key_restore<C: Control>(
    Backend(control): Backend<C>,
    Segment(node): Segment,
) -> Response {
    reply(control.node_key_revoke(node, false).await.map(|()| serde_json::json!({})))
}

/// The keys of the gossip, and which nodes have each.
#[utoipa::path(get, path = "/v1/keys", responses((status = 200, body = Vec<KeyInfo>)))]
pub(super) async fn keys<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.keys().await)
}

/// Installs a key on this node: one that a token has, or a new one.
#[utoipa::path(
    post,
    path = "/v1/keys",
    request_body = KeyInstall,
    responses((status = 201, body = KeyInstalled))
)]
pub(super) async fn key_install<C: Control>(
    Backend(control): Backend<C>,
    Body(install): Body<KeyInstall>,
) -> Response {
    created(control.key_install(install).await)
}

/// Seals with a key from now on; refused while a node lacks it.
#[utoipa::path(
    post,
    path = "/v1/keys/{id}/use",
    params(("id" = String, Path, description = "Its identifier.")),
    responses((status = 200, body = Vec<KeyInfo>))
)]
pub(super) async fn key_use<C: Control>(Backend(control): Backend<C>, Segment(id): Segment) -> Response {
    reply(control.key_use(id).await)
}

/// Removes a key from this node; refused while a node seals with it.
#[utoipa::path(
    delete,
    path = "/v1/keys/{id}",
    params(("id" = String, Path, description = "Its identifier.")),
    responses((status = 204, description = "It is removed."))
)]
pub(super) async fn key_remove<C: Control>(Backend(control): Backend<C>, Segment(id): Segment) -> Response {
    deleted(control.key_remove(id).await)
}

/// All drop counters, also those at zero.
#[utoipa::path(get, path = "/v1/drops", responses((status = 200, body = Vec<DropInfo>)))]
pub(super) async fn drops<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.drops().await)
}

/// The rows of a table as the kernel holds it, all of one kind.
#[utoipa::path(
    get,
    path = "/v1/dump/{table}",
    params(("table" = Table, Path, description = "Which table.")),
    responses((status = 200, body = Vec<Row>))
)]
pub(super) async fn dump<C: Control>(Backend(control): Backend<C>, Segment(table): Segment) -> Response {
    if let Ok(table) = serde_json::from_value::<Table>(table.clone().into()) {
        reply(control.dump(table).await)
    } else {
        let message = format!("there is no table {table:?}; use fdb, neigh, vteps, ports or flood");
        Refusal::not_found(message).into_response()
    }
}

/// All networks.
#[utoipa::path(get, path = "/v1/networks", responses((status = 200, body = Vec<NetworkInfo>)))]
pub(super) async fn networks<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.networks().await)
}

/// One network.
#[utoipa::path(
    get,
    path = "/v1/networks/{name}",
    params(("name" = String, Path, description = "Its name.")),
    responses((status = 200, body = NetworkInfo))
)]
pub(super) async fn network<C: Control>(Backend(control): Backend<C>, Segment(name): Segment) -> Response {
    reply(control.network(name).await)
}

/// Creates a network.
#[utoipa::path(
    post,
    path = "/v1/networks",
    request_body = NetworkCreate,
    responses((status = 201, body = NetworkInfo))
)]
pub(super) async fn network_create<C: Control>(
    Backend(control): Backend<C>,
    Body(create): Body<NetworkCreate>,
) -> Response {
    created(control.network_create(create).await)
}

/// Deletes a network.
#[utoipa::path(
    delete,
    path = "/v1/networks/{name}",
    params(("name" = String, Path, description = "Its name.")),
    responses((status = 204, description = "It is deleted."))
)]
pub(super) async fn network_delete<C: Control>(
    Backend(control): Backend<C>,
    Segment(name): Segment,
) -> Response {
    deleted(control.network_delete(name).await)
}

/// All endpoints.
#[utoipa::path(get, path = "/v1/endpoints", responses((status = 200, body = Vec<LabelledEndpoint>)))]
pub(super) async fn endpoints<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.endpoints().await)
}

/// One endpoint.
#[utoipa::path(
    get,
    path = "/v1/endpoints/{id}",
    params(("id" = String, Path, description = "Its identifier, or its name where only one has it.")),
    responses((status = 200, body = LabelledEndpoint))
)]
pub(super) async fn endpoint<C: Control>(Backend(control): Backend<C>, Segment(id): Segment) -> Response {
    reply(control.endpoint(id).await)
}

/// Attaches a container; answers when the endpoint can send and receive.
///
/// Two descriptors must come with the request by `SCM_RIGHTS` (unix(7)), in this order: an rtnetlink socket of the
/// container's network namespace, and the namespace. None come where the container's end is handed over.
#[utoipa::path(
    post,
    path = "/v1/endpoints",
    request_body = EndpointAdd,
    responses((status = 201, body = LabelledEndpoint))
)]
pub(super) async fn endpoint_add<C: Control>(
    Backend(control): Backend<C>,
    ConnectInfo(connection): ConnectInfo<Connection>,
    Body(add): Body<EndpointAdd>,
) -> Response {
    let fds = connection.fds.take();
    let namespace = if add.is_here() { NamespaceFds::own() } else { NamespaceFds::from_received(fds) };
    match namespace {
        Ok(namespace) if add.attachment.is_some() => created(control.attachment_add(add, namespace).await),
        Ok(namespace) => created(control.endpoint_add(add, namespace).await),
        Err(error) => Refusal::invalid(error.to_string()).into_response(),
    }
}

/// Detaches a container.
#[utoipa::path(
    delete,
    path = "/v1/endpoints/{id}",
    params(("id" = String, Path, description = "Its identifier, or its name where only one has it.")),
    responses((status = 204, description = "It is detached."))
)]
pub(super) async fn endpoint_delete<C: Control>(
    Backend(control): Backend<C>,
    Segment(id): Segment,
) -> Response {
    deleted(control.endpoint_delete(id).await)
}

/// Sets the label that people know a network by.
#[utoipa::path(
    post,
    path = "/v1/networks/{name}/label",
    params(("name" = String, Path, description = "Its name.")),
    request_body = NetworkLabel,
    responses((status = 200, body = NetworkInfo))
)]
pub(super) async fn network_label<C: Control>(
    Backend(control): Backend<C>,
    Segment(name): Segment,
    Body(label): Body<NetworkLabel>,
) -> Response {
    reply(control.network_label(name, label).await)
}

/// Replaces the notes that `status` shows.
#[utoipa::path(
    post,
    path = "/v1/notes",
    request_body = Notes,
    responses((status = 200, body = serde_json::Value, description = "They are shown."))
)]
pub(super) async fn notes<C: Control>(Backend(control): Backend<C>, Body(notes): Body<Notes>) -> Response {
    reply(control.notes(notes).await.map(|()| serde_json::json!({})))
}

/// This document.
#[utoipa::path(
    get,
    path = "/v1/openapi.json",
    responses((status = 200, body = serde_json::Value, description = "OpenAPI 3.1."))
)]
pub(super) async fn openapi(Extension(document): Extension<Document>) -> Response {
    document.into_response()
}

fn reply<T: Serialize>(answer: Answer<T>) -> Response {
    answer.map(Json).into_response()
}

fn created<T: Serialize>(answer: Answer<T>) -> Response {
    answer.map(|made| (StatusCode::CREATED, Json(made))).into_response()
}

fn deleted(answer: Answer<()>) -> Response {
    answer.map(|()| StatusCode::NO_CONTENT).into_response()
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(ErrorBody { error: self.message })).into_response()
    }
}
