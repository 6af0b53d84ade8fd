//! The plain HTTP responses of an etcd endpoint.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use prometheus::{Encoder, TextEncoder};

/// A text response, with the headers of Go's `http.Error`.
pub fn plain(status: StatusCode, body: String) -> Response {
    let headers = [(CONTENT_TYPE, "text/plain; charset=utf-8"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (status, headers, body).into_response()
}

/// All metrics of this process.
pub fn metrics() -> Response {
    let mut text = Vec::new();
    let encoder = TextEncoder::new();
    if let Err(error) = encoder.encode(&prometheus::gather(), &mut text) {
        return plain(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to encode metrics: {error}\n"));
    }
    ([(CONTENT_TYPE, encoder.format_type())], text).into_response()
}
