//! Health probes of an endpoint.

use http::uri::PathAndQuery;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use prost::Message;
use skiff_store_api::pb::etcdserverpb::StatusResponse;

use super::endpoint::Endpoint;
use super::link::{Sender, describe};
use super::replay::Replay;

const HEALTH: &str = "/grpc.health.v1.Health/Check";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
/// Bytes of a frame's flag and length.
const FRAME: usize = 5;
/// Maximum status size.
const MAX_STATUS: usize = 64 << 10;

/// Calls the gRPC health service; any gRPC response counts, even from a server without that
/// service. Unlike a TLS handshake, this proves that our certificate was accepted.
pub(super) async fn answers(sender: &mut Sender, endpoint: &Endpoint) -> Result<(), String> {
    let response = ask(sender, endpoint, HEALTH).await?;
    if crate::method::is_grpc(response.headers()) {
        return Ok(());
    }
    Err(format!("not a gRPC server: HTTP status {}", response.status()))
}

/// Checks that a member can serve calls: it has a leader and is a voter.
pub(super) async fn serves(sender: &mut Sender, endpoint: &Endpoint) -> Result<(), String> {
    let body = ask(sender, endpoint, STATUS).await?.into_body();
    let body = Limited::new(body, MAX_STATUS).collect().await.map_err(|error| error.to_string())?.to_bytes();
    // A server that reports no status is assumed able to serve.
    let Some(message) = body.get(FRAME..) else { return Ok(()) };
    let status =
        StatusResponse::decode(message).map_err(|error| format!("invalid status response: {error}"))?;
    match (status.leader, status.is_learner) {
        (_, true) => Err("the member is a learner".to_owned()),
        (0, _) => Err("the member has no leader".to_owned()),
        _ => Ok(()),
    }
}

/// Makes a gRPC call with an empty message.
async fn ask(
    sender: &mut Sender,
    endpoint: &Endpoint,
    path: &'static str,
) -> Result<Response<Incoming>, String> {
    let uri = endpoint.uri(&Uri::from(PathAndQuery::from_static(path))).map_err(|error| error.to_string())?;
    let body = Replay::new(axum::body::Body::from(vec![0; FRAME]), 0);
    let body = body.attempt().ok_or("failed to build the probe request")?;
    let request = Request::post(uri).header("content-type", "application/grpc").header("te", "trailers");
    let request = request.body(body).map_err(|error| error.to_string())?;
    sender.send_request(request).await.map_err(|error| describe(&error))
}
