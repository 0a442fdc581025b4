//! The route list, from which both the router and the OpenAPI document are built.

use super::{
    access::{Admins, authorize},
    control::Control,
    error::ApiError,
    handlers,
    openapi::{Document, empty},
};
use axum::{
    Extension, Router,
    extract::DefaultBodyLimit,
    http::{Method, Uri},
    middleware,
};
use utoipa_axum::{router::OpenApiRouter, routes};

/// Maximum size of a request body.
const MAX_BODY: usize = 64 * 1024;

pub(super) fn router<C: Control>(control: C, admins: Admins) -> Router {
    let (router, api) = OpenApiRouter::<C>::with_openapi(empty())
        .routes(routes!(handlers::status))
        .routes(routes!(handlers::nodes))
        .routes(routes!(handlers::node_forget))
        .routes(routes!(handlers::ping))
        .routes(routes!(handlers::events))
        .routes(routes!(handlers::ipam))
        .routes(routes!(handlers::ipam_check))
        .routes(routes!(handlers::ipam_reserve))
        .routes(routes!(handlers::lease))
        .routes(routes!(handlers::accept))
        .routes(routes!(handlers::leave))
        .routes(routes!(handlers::node_keys))
        .routes(routes!(handlers::node_keys_rotate))
        .routes(routes!(handlers::node_key_revoke))
        .routes(routes!(handlers::node_key_restore))
        .routes(routes!(handlers::keys, handlers::key_install))
        .routes(routes!(handlers::key_remove))
        .routes(routes!(handlers::key_use))
        .routes(routes!(handlers::drops))
        .routes(routes!(handlers::dump))
        .routes(routes!(handlers::connections::connections))
        .routes(routes!(handlers::flows::flows))
        .routes(routes!(handlers::flows::record_flows))
        .routes(routes!(handlers::flows::dropped_frames))
        .routes(routes!(handlers::flows::node_problems))
        .routes(routes!(handlers::flows::node_peers))
        .routes(routes!(handlers::networks, handlers::network_create))
        .routes(routes!(handlers::network, handlers::updates::network_update, handlers::network_delete))
        .routes(routes!(handlers::endpoints, handlers::endpoint_add))
        .routes(routes!(handlers::endpoint, handlers::endpoint_delete))
        .routes(routes!(handlers::endpoints::endpoint_labels))
        .routes(routes!(handlers::endpoints::ports_publish))
        .routes(routes!(handlers::services::services, handlers::services::service_create))
        .routes(routes!(
            handlers::services::service,
            handlers::services::service_put,
            handlers::updates::service_update,
            handlers::services::service_delete
        ))
        .routes(routes!(handlers::published::published, handlers::published::published_create))
        .routes(routes!(handlers::published::published_delete))
        .routes(routes!(handlers::routes::routes, handlers::routes::route_create))
        .routes(routes!(handlers::routes::route_delete))
        .routes(routes!(handlers::policies::policies, handlers::policies::policy_create))
        .routes(routes!(handlers::policies::policy, handlers::policies::policy_delete))
        .routes(routes!(handlers::network_label))
        .routes(routes!(handlers::notes))
        .routes(routes!(handlers::runtime::attachments))
        .routes(routes!(handlers::runtime::attachment_delete))
        .routes(routes!(handlers::runtime::healthz))
        .routes(routes!(handlers::runtime::readyz))
        .routes(routes!(handlers::runtime::metrics))
        .routes(routes!(handlers::openapi))
        .split_for_parts();
    router
        .fallback(async |uri: Uri| ApiError::not_found(format!("{} is not in this API", uri.path())))
        .method_not_allowed_fallback(async |method: Method, uri: Uri| ApiError {
            status: 405,
            message: format!("{method} is not allowed on {}", uri.path()),
        })
        .layer(Extension(Document::new(api)))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        // Outermost layer, so that the body of an unauthorized request is never read.
        .layer(middleware::from_fn_with_state(admins, authorize))
        .with_state(control)
}
