//! The route at which the local-path provisioner has directories created and deleted. Upstream has none: its
//! provisioner starts a helper pod.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use skiff_local_path::Volumes;

use crate::request::Request;
use crate::response::{HttpError, JSON, Result, whole};

const MAX_BODY: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn post(volumes: &Arc<Volumes>, request: Request) -> Result {
    let body =
        tokio::time::timeout(BODY_TIMEOUT, Limited::new(request.into_body(), MAX_BODY).collect()).await;
    let body = body.map_err(|_| HttpError::new(StatusCode::REQUEST_TIMEOUT, "timed out reading the body"))?;
    let body = body.map_err(HttpError::bad_request)?.to_bytes();
    let response = volumes.handle(serde_json::from_slice(&body).map_err(HttpError::bad_request)?).await;
    Ok(whole(JSON, serde_json::to_vec(&response).map_err(HttpError::internal)?))
}
