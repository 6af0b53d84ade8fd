//! Requests of this server's own components to a kubelet. Upstream: `pkg/kubelet/client`.

use std::time::Duration;

use async_trait::async_trait;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use skiff_kube::{KubeletClient, Request};

use crate::error::Error;
use crate::server::ApiServer;

/// The deadline of a request, from dialing to the response's last byte.
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// Beside the kubelet's own errors: 404 with the reason `NotFound` if the Node does not exist, 503 if the kubelet
/// cannot be reached, 502 if its response is cut off or over 16 MiB, and 504 after a minute.
#[async_trait]
impl KubeletClient for ApiServer {
    async fn send(&self, node: &str, request: Request) -> Result<Bytes, skiff_kube::Error> {
        let timed_out = |_| {
            let message = format!("the kubelet of node {node:?} did not respond within {TIMEOUT:?}");
            Error::new(504, "Timeout", message)
        };
        tokio::time::timeout(TIMEOUT, self.call_kubelet(node, request)).await.map_err(timed_out)?
    }
}

impl ApiServer {
    async fn call_kubelet(&self, node: &str, request: Request) -> Result<Bytes, skiff_kube::Error> {
        let Request { method, path, content_type, body } = request;
        let mut headers = HeaderMap::new();
        if !body.is_empty() {
            headers.insert(CONTENT_TYPE, HeaderValue::try_from(content_type).map_err(Error::internal)?);
        }
        let kubelet = self.kubelet(node, true).await?;
        let response = self.round_trip(&kubelet, (method, &path), headers, body.into()).await?;
        let status = response.status();
        let body =
            Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.map_err(|error| {
                let cause = match error.is::<LengthLimitError>() {
                    true => format!("it is larger than {} MiB", MAX_RESPONSE_BYTES >> 20),
                    false => error.to_string(),
                };
                let message = format!("cannot read the response of the kubelet of node {node:?}: {cause}");
                Error::new(502, "InternalError", message)
            })?;
        match status.is_success() {
            true => Ok(body.to_bytes()),
            false => Err(skiff_kube::Error::from_response(status.as_u16(), &body.to_bytes())),
        }
    }
}
