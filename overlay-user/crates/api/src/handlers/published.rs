//! Handlers for published ports.

use axum::response::Response;
use utoipa_axum::{router::OpenApiRouter, routes};

use super::{created, deleted, reply};
use crate::{
    control::Control,
    edit::{Edit, EditOptions},
    extract::{Agent, Body, Segment},
    types::{PublishedCreate, PublishedInfo},
};

pub(super) fn router<C: Control>() -> OpenApiRouter<C> {
    OpenApiRouter::default().routes(routes!(published, published_create)).routes(routes!(published_delete))
}

/// List published ports.
#[utoipa::path(get, path = "/v1/published", responses((status = 200, body = Vec<PublishedInfo>)))]
async fn published<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.published().await)
}

/// Publish a service on a port of every node (idempotent).
#[utoipa::path(
    post,
    path = "/v1/published",
    params(
        ("last_port" = Option<u16>, Query, description = "Publish all ports from `port` to this one, or none. The response is the first."),
        ("last_target" = Option<u16>, Query, description = "The target of the last port. If it is `target`, all ports have that target."),
    ),
    request_body = PublishedCreate,
    responses((status = 201, body = PublishedInfo))
)]
async fn published_create<C: Control>(
    Agent(control): Agent<C>,
    options: EditOptions,
    Body(create): Body<PublishedCreate>,
) -> Response {
    created(control.edit_with(Edit::PublishPort(create), options).await)
}

/// Unpublish a port.
#[utoipa::path(
    delete,
    path = "/v1/published/{id}",
    params(("id" = String, Path, description = "`PORT/PROTOCOL` or `FIRST-LAST/PROTOCOL`, with its slash as `%2F`.")),
    responses((status = 204, description = "The port was unpublished."))
)]
async fn published_delete<C: Control>(Agent(control): Agent<C>, Segment(id): Segment) -> Response {
    deleted(control.edit(Edit::UnpublishPort(id)).await)
}
