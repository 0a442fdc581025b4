//! Handlers for networks.

use axum::response::Response;
use utoipa_axum::{router::OpenApiRouter, routes};

use super::{created, deleted, reply};
use crate::{
    control::Control,
    edit::{Edit, EditOptions},
    extract::{Agent, Body, Segment},
    types::{NetworkCreate, NetworkHold, NetworkInfo, NetworkLabel, NetworkUpdate, NewNetwork},
};

pub(super) fn router<C: Control>() -> OpenApiRouter<C> {
    OpenApiRouter::default()
        .routes(routes!(networks, network_create))
        .routes(routes!(network, network_update, network_delete))
        .routes(routes!(network_label))
        .routes(routes!(network_hold, network_release))
}

/// List networks.
#[utoipa::path(get, path = "/v1/networks", responses((status = 200, body = Vec<NetworkInfo>)))]
async fn networks<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.networks().await)
}

/// Create a network.
#[utoipa::path(
    post,
    path = "/v1/networks",
    params(("forwarding" = Option<bool>, Query, description = "The flag `--publish`: `egress`, `publish` and IP forwarding.")),
    request_body = NetworkCreate,
    responses((status = 201, body = NetworkInfo))
)]
async fn network_create<C: Control>(
    Agent(control): Agent<C>,
    options: EditOptions,
    Body(NewNetwork { settings, has_routing }): Body<NewNetwork>,
) -> Response {
    let options = EditOptions { default_routing: !has_routing, ..options };
    created(control.edit_with(Edit::CreateNetwork(settings), options).await)
}

/// Get a network.
#[utoipa::path(
    get,
    path = "/v1/networks/{name}",
    params(("name" = String, Path, description = "Network name.")),
    responses((status = 200, body = NetworkInfo))
)]
async fn network<C: Control>(Agent(control): Agent<C>, Segment(name): Segment) -> Response {
    reply(control.network(name).await)
}

/// Change a network in place.
#[utoipa::path(
    patch,
    path = "/v1/networks/{name}",
    params(
        ("name" = String, Path, description = "Network name."),
        ("forwarding" = Option<bool>, Query, description = "The flag `--publish`: `egress`, `publish` and IP forwarding.")
    ),
    request_body = NetworkUpdate,
    responses((status = 200, body = NetworkInfo))
)]
async fn network_update<C: Control>(
    Agent(control): Agent<C>,
    Segment(name): Segment,
    options: EditOptions,
    Body(update): Body<NetworkUpdate>,
) -> Response {
    reply(control.edit_with(Edit::UpdateNetwork(name, update), options).await)
}

/// Delete a network.
#[utoipa::path(
    delete,
    path = "/v1/networks/{name}",
    params(("name" = String, Path, description = "Network name.")),
    responses((status = 204, description = "The network was deleted."))
)]
async fn network_delete<C: Control>(Agent(control): Agent<C>, Segment(name): Segment) -> Response {
    deleted(control.edit(Edit::DeleteNetwork(name)).await)
}

/// Set a network's display name.
#[utoipa::path(
    post,
    path = "/v1/networks/{name}/label",
    params(("name" = String, Path, description = "Network name.")),
    request_body = NetworkLabel,
    responses((status = 200, body = NetworkInfo))
)]
async fn network_label<C: Control>(
    Agent(control): Agent<C>,
    Segment(name): Segment,
    Body(label): Body<NetworkLabel>,
) -> Response {
    reply(control.edit(Edit::LabelNetwork(name, label)).await)
}

/// Record that this node's Docker engine uses a network.
#[utoipa::path(
    post,
    path = "/v1/networks/{name}/hold",
    params(("name" = String, Path, description = "Network name.")),
    request_body = NetworkHold,
    responses((status = 200, body = NetworkInfo))
)]
async fn network_hold<C: Control>(
    Agent(control): Agent<C>,
    Segment(name): Segment,
    Body(hold): Body<NetworkHold>,
) -> Response {
    reply(control.edit(Edit::HoldNetwork(name, hold)).await)
}

/// End this node's hold, and delete the network if an engine created it and nothing else uses it.
#[utoipa::path(
    delete,
    path = "/v1/networks/{name}/hold",
    params(("name" = String, Path, description = "Network name.")),
    responses((status = 204, description = "The hold has ended."))
)]
async fn network_release<C: Control>(Agent(control): Agent<C>, Segment(name): Segment) -> Response {
    deleted(control.edit(Edit::ReleaseNetwork(name)).await)
}
