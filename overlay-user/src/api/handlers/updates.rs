//! Handlers that change an object in place.

use axum::response::Response;

use super::reply;
use crate::api::{
    control::Control,
    extract::{Agent, Body, Segment},
    types::{NetworkInfo, NetworkUpdate, ServiceInfo, ServiceUpdate},
};

/// Change a network in place.
#[utoipa::path(
    patch,
    path = "/v1/networks/{name}",
    params(("name" = String, Path, description = "Network name.")),
    request_body = NetworkUpdate,
    responses((status = 200, body = NetworkInfo))
)]
pub(in crate::api) async fn network_update<C: Control>(
    Agent(control): Agent<C>,
    Segment(name): Segment,
    Body(update): Body<NetworkUpdate>,
) -> Response {
    reply(control.network_update(name, update).await)
}

/// Change the ports or backends of a service in place.
#[utoipa::path(
    patch,
    path = "/v1/services/{id}",
    params(("id" = String, Path, description = "Service ID, or name if it is unique.")),
    request_body = ServiceUpdate,
    responses((status = 200, body = ServiceInfo))
)]
pub(in crate::api) async fn service_update<C: Control>(
    Agent(control): Agent<C>,
    Segment(id): Segment,
    Body(update): Body<ServiceUpdate>,
) -> Response {
    reply(control.service_update(id, update).await)
}
