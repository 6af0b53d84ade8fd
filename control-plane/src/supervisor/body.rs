//! JSON request and response bodies. axum's `Json` would need another feature, and would report malformed
//! requests in a different format.

use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::HttpError;

/// A value as JSON.
pub(super) struct Json<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = HttpError;

    async fn from_request(request: Request, state: &S) -> Result<Self, HttpError> {
        let body =
            Bytes::from_request(request, state).await.map_err(|e| HttpError::bad_request(e.body_text()))?;
        let value = serde_json::from_slice(&body);
        value.map(Json).map_err(|e| HttpError::bad_request(format!("failed to read the request: {e}")))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.0) {
            Ok(text) => {
                let kind = HeaderValue::from_static("application/json");
                ([(CONTENT_TYPE, kind)], text).into_response()
            }
            Err(error) => HttpError::internal(error).into_response(),
        }
    }
}
