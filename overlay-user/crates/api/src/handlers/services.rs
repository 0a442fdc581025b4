//! Handlers for services.

use axum::response::Response;
use utoipa_axum::{router::OpenApiRouter, routes};

use super::{created, deleted, reply};
use crate::{
    control::Control,
    edit::{Edit, EditOptions},
    extract::{Agent, Body, Segment},
    types::{ServiceCreate, ServiceInfo, ServicePut, ServiceUpdate},
};

pub(super) fn router<C: Control>() -> OpenApiRouter<C> {
    OpenApiRouter::default().routes(routes!(services, service_create)).routes(routes!(
        service,
        service_put,
        service_update,
        service_delete
    ))
}

/// List services.
#[utoipa::path(get, path = "/v1/services", responses((status = 200, body = Vec<ServiceInfo>)))]
async fn services<C: Control>(Agent(control): Agent<C>) -> Response {
    reply(control.services().await)
}

/// Create a service.
#[utoipa::path(
    post,
    path = "/v1/services",
    params(("replace" = Option<bool>, Query, description = "Change the service if it exists.")),
    request_body = ServiceCreate,
    responses((status = 201, body = ServiceInfo))
)]
async fn service_create<C: Control>(
    Agent(control): Agent<C>,
    options: EditOptions,
    Body(create): Body<ServiceCreate>,
) -> Response {
    created(control.edit_with(Edit::CreateService(create), options).await)
}

/// Get a service.
#[utoipa::path(
    get,
    path = "/v1/services/{id}",
    params(("id" = String, Path, description = "Service ID, or name if it is unique.")),
    responses((status = 200, body = ServiceInfo))
)]
async fn service<C: Control>(Agent(control): Agent<C>, Segment(id): Segment) -> Response {
    reply(control.service(id).await)
}

/// Create or replace a service from a store that several nodes read, such as Swarm's.
///
/// The higher revision wins, whichever node reports it first. A VIP that is already in use is not an error: the service
/// reports a `reason` until the address is released.
#[utoipa::path(
    post,
    path = "/v1/services/{id}",
    params(("id" = String, Path, description = "Service ID, `NETWORK.NAME`.")),
    request_body = ServicePut,
    responses((status = 200, body = ServiceInfo))
)]
async fn service_put<C: Control>(
    Agent(control): Agent<C>,
    Segment(id): Segment,
    Body(put): Body<ServicePut>,
) -> Response {
    reply(control.edit(Edit::PutService(id, put)).await)
}

/// Change the ports or backends of a service in place.
#[utoipa::path(
    patch,
    path = "/v1/services/{id}",
    params(("id" = String, Path, description = "Service ID, or name if it is unique.")),
    request_body = ServiceUpdate,
    responses((status = 200, body = ServiceInfo))
)]
async fn service_update<C: Control>(
    Agent(control): Agent<C>,
    Segment(id): Segment,
    Body(update): Body<ServiceUpdate>,
) -> Response {
    reply(control.edit(Edit::UpdateService(id, update)).await)
}

/// Delete a service.
#[utoipa::path(
    delete,
    path = "/v1/services/{id}",
    params(("id" = String, Path, description = "Service ID, or name if it is unique.")),
    responses((status = 204, description = "The service was deleted."))
)]
async fn service_delete<C: Control>(Agent(control): Agent<C>, Segment(id): Segment) -> Response {
    deleted(control.edit(Edit::DeleteService(id)).await)
}
