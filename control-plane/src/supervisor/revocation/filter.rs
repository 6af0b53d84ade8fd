//! Refuses API requests with a revoked certificate, and ends the watches that it has open.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;

use super::{CheckError, Revocations, credential};
use crate::supervisor::node_password;

pub(in crate::supervisor) async fn filter(
    State(revocations): State<Arc<Revocations>>,
    request: Request,
    next: Next,
) -> Response {
    let Some(credential) = credential(request.extensions()) else { return next.run(request).await };
    match revocations.check(&credential).await {
        Ok(()) => {}
        // After a 401 a client connects again, with the certificate that it has by then.
        Err(CheckError::Deleted | CheckError::Replaced) => {
            return node_password::deleted(&credential.node).into_response();
        }
        Err(error) => return error.response(&credential.node).into_response(),
    }
    next.run(request).await.map(|body| match HttpBody::size_hint(&body).exact() {
        Some(_) => body,
        None => Body::from_stream(body.into_data_stream().take_until(revocations.revoked(credential))),
    })
}
