//! The routes for container runtimes, probes and Prometheus.

use axum::{
    http::header::CONTENT_TYPE,
    response::{IntoResponse as _, Response},
};
use serde_json::json;

use super::{deleted, reply};
use crate::api::{
    extract::{Backend, Segment},
    metrics::{MEDIA_TYPE, collect},
    server::Control,
    types::AttachmentInfo,
};

/// The endpoints that container runtimes attached on this node.
#[utoipa::path(get, path = "/v1/attachments", responses((status = 200, body = Vec<AttachmentInfo>)))]
pub(in crate::api) async fn attachments<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(Ok(control.attachments().await))
}

/// Detaches a runtime's container, if it is attached.
#[utoipa::path(
    delete,
    path = "/v1/attachments/{id}",
    params(("id" = String, Path, description = "`CONFIG:CONTAINER:IFNAME`.")),
    responses((status = 204, description = "It is not attached."))
)]
pub(in crate::api) async fn attachment_delete<C: Control>(
    Backend(control): Backend<C>,
    Segment(id): Segment,
) -> Response {
    deleted(control.attachment_delete(id).await)
}

/// Whether the agent's loop runs.
#[utoipa::path(get, path = "/healthz", responses((status = 200, body = serde_json::Value, description = "It runs.")))]
pub(in crate::api) async fn healthz<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.alive().map(|()| json!({ "alive": true })))
}

/// Whether this node can give containers a working network.
#[utoipa::path(get, path = "/readyz", responses((status = 200, body = serde_json::Value, description = "It can.")))]
pub(in crate::api) async fn readyz<C: Control>(Backend(control): Backend<C>) -> Response {
    reply(control.ready().await.map(|()| json!({ "ready": true })))
}

/// Metrics in the text format of Prometheus.
#[utoipa::path(get, path = "/metrics", responses((status = 200, body = String, content_type = "text/plain")))]
pub(in crate::api) async fn metrics<C: Control>(Backend(control): Backend<C>) -> Response {
    collect(&control).await.map(|text| ([(CONTENT_TYPE, MEDIA_TYPE)], text)).into_response()
}
