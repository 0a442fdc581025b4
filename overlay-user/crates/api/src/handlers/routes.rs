//! Handlers for routes between networks.

use axum::response::Response;
use utoipa_axum::{router::OpenApiRouter, routes};

use super::{created, deleted, reply};
use crate::{
    control::Control,
    edit::{Edit, EditOptions},
    extract::{Agent, Body, Segment},
    types::{RouteCreate, RouteInfo},
};

pub(super) fn router<C: Control>() -> OpenApiRouter<C> {
    OpenApiRouter::default().routes(routes!(routes, route_create)).routes(routes!(route_delete))
}

/// List routes between networks.
#[utoipa::path(get, path = "/v1/routes", responses((status = 200, body = Vec<RouteInfo>)))]
async fn routes<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.routes().await)
}

/// Route traffic between two networks through their gateways.
#[utoipa::path(
    post,
    path = "/v1/routes",
    params(("replace" = Option<bool>, Query, description = "Succeed if the route exists.")),
    request_body = RouteCreate,
    responses((status = 201, body = RouteInfo))
)]
async fn route_create<C: Control>(
    Agent(control): Agent<C>,
    options: EditOptions,
    Body(create): Body<RouteCreate>,
) -> Response {
    created(control.edit_with(Edit::CreateRoute(create), options).await)
}

/// Remove the route between two networks.
#[utoipa::path(
    delete,
    path = "/v1/routes/{id}",
    params(("id" = String, Path, description = "The networks, `NETWORK.NETWORK`, in any order.")),
    responses((status = 204, description = "The route was removed."))
)]
async fn route_delete<C: Control>(Agent(control): Agent<C>, Segment(id): Segment) -> Response {
    deleted(control.edit(Edit::DeleteRoute(id)).await)
}
