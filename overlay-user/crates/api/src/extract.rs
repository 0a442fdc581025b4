//! Request extractors.

use super::{control::Control, edit::EditOptions, error::ApiError};
use axum::{
    body::Bytes,
    extract::{FromRequest, FromRequestParts, Path, Request, rejection::BytesRejection},
    http::request::Parts,
};
use serde::de::DeserializeOwned;
use std::convert::Infallible;

/// The agent's `Control`. Unlike axum's `State`, it lets a handler's type parameter be inferred, so the route list need
/// not name it.
pub(super) struct Agent<C>(pub(super) C);

impl<C: Control> FromRequestParts<C> for Agent<C> {
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, control: &C) -> Result<Self, Infallible> {
        Ok(Self(control.clone()))
    }
}

/// The single path parameter.
pub(super) struct Segment(pub(super) String);

impl<S: Send + Sync> FromRequestParts<S> for Segment {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match Path::<String>::from_request_parts(parts, state).await {
            Ok(Path(segment)) => Ok(Self(segment)),
            Err(error) => Err(ApiError::invalid(error.body_text())),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for EditOptions {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        serde_urlencoded::from_str(parts.uri.query().unwrap_or_default()).map_err(|error| {
            ApiError::invalid(format!("invalid query: {error}; write it like ?replace=true"))
        })
    }
}

/// A JSON body. The content type is not checked, since the API accepts only JSON.
pub(super) struct Body<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let bytes = Bytes::from_request(request, state).await.map_err(|error: BytesRejection| ApiError {
            status: error.status().as_u16(),
            message: error.body_text(),
        })?;
        serde_json::from_slice(&bytes)
            .map(Self)
            .map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))
    }
}
