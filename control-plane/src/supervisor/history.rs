//! The endpoint of `skiff history`. Its responses contain Secrets, so it is only for servers and admins.

use axum::body::Bytes;
use axum::response::Response;
use tokio::sync::mpsc;

use super::HttpError;
use super::access::ServerAccess;
use super::snapshots::stream_lines;

/// The route, below the versioned prefix.
pub const ROUTE: &str = "/history";

/// Turns a request's body into the lines of its response. It limits its own concurrency, and stops when the
/// receiver is dropped.
pub type Handler = Box<dyn Fn(Bytes) -> mpsc::Receiver<Vec<u8>> + Send + Sync>;

pub(super) async fn read(access: ServerAccess, body: Bytes) -> Result<Response, HttpError> {
    let handler = access.supervisor.history.get();
    let handler = handler.ok_or_else(|| HttpError::unavailable("this server is still starting"))?;
    Ok(stream_lines(handler(body), std::convert::identity))
}
