//! The supervisor's error responses, as Kubernetes `Status` objects.

use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use skiff_token::wire::{self, Refused};

use super::body::Json;

/// The `Retry-After` of temporary errors.
const RETRY_SECONDS: u64 = 2;

/// An HTTP error response.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct HttpError {
    status: StatusCode,
    text: String,
    reason: Option<Refused>,
}

impl HttpError {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> HttpError {
        HttpError { status, text: text.into(), reason: None }
    }

    /// 401: missing or invalid credentials.
    pub(super) fn unauthorized(reason: Refused, text: &str) -> HttpError {
        HttpError { reason: Some(reason), ..HttpError::new(StatusCode::UNAUTHORIZED, text) }
    }

    /// 403: not authorized.
    pub(super) fn forbidden(text: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::FORBIDDEN, text)
    }

    /// 403: wrong node password.
    pub(super) fn node_password(text: impl Into<String>) -> HttpError {
        HttpError { reason: Some(Refused::NodePassword), ..HttpError::forbidden(text) }
    }

    /// 400: a malformed request.
    pub(super) fn bad_request(text: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::BAD_REQUEST, text)
    }

    /// 404: not found.
    pub(super) fn not_found(text: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::NOT_FOUND, text)
    }

    /// 409: a conflict with the current state.
    pub(super) fn conflict(text: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::CONFLICT, text)
    }

    /// 503: a temporary failure.
    pub(super) fn unavailable(text: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text)
    }

    /// 429: too many requests.
    pub(super) fn too_many() -> HttpError {
        HttpError::new(StatusCode::TOO_MANY_REQUESTS, "too many requests; try again")
    }

    /// 500. The cause is only logged.
    pub(super) fn internal(problem: impl std::fmt::Display) -> HttpError {
        tracing::warn!(%problem, "supervisor request failed");
        HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal server error; see the server log")
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let body = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "status": "Failure",
            "message": self.text,
            "code": self.status.as_u16(),
        });
        let mut response = (self.status, Json(body)).into_response();
        let headers = response.headers_mut();
        if let Some(reason) = self.reason {
            headers.insert(HeaderName::from_static(wire::REFUSED), HeaderValue::from_static(reason.name()));
        }
        match self.status {
            StatusCode::UNAUTHORIZED => {
                headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"skiff\""));
            }
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                headers.insert(RETRY_AFTER, HeaderValue::from(RETRY_SECONDS));
            }
            _ => {}
        }
        response
    }
}
