//! The endpoint of `skiff etcd-snapshot`, on K3s's route. It responds with one JSON object, or with JSON
//! lines of progress that end with the result.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_backup::{Error, Progress, Silent};
use skiff_token::wire::LINES;
use tokio::sync::mpsc;

use super::HttpError;
use super::access::ServerAccess;
use super::body::Json;
use crate::snapshots::{Operation, Request, SnapshotManager};

/// Lines buffered for a slow reader; further progress lines are dropped.
const MAX_BUFFERED_LINES: usize = 16;
/// The maximum time between lines, so that the client knows the server is alive.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// One line of a streamed response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Line {
    /// The current step, and its bytes done and total; 0 if unknown.
    Progress(String, u64, u64),
    /// The result.
    Done(Value),
    /// The error message.
    Failed(String),
}

/// Handles a request. It continues if the client disconnects, so that a dropped connection does not lose a
/// snapshot.
pub(super) async fn answer(
    access: ServerAccess,
    headers: HeaderMap,
    Json(request): Json<Request>,
) -> Result<Response, HttpError> {
    let manager = access.supervisor.snapshots.get().cloned();
    let manager = manager.ok_or_else(|| HttpError::unavailable("this server is still starting"))?;
    // A save can be slow and has its own queue, so release the throttle permit.
    let permit = (request.operation != Operation::Save).then_some(access);
    if headers.get(ACCEPT).is_some_and(|accept| accept == LINES) {
        return Ok(lines(manager, request, permit));
    }
    let done = tokio::spawn(async move {
        let _permit = permit;
        manager.answer(request, &Silent).await
    });
    let done = done.await;
    done.map_err(HttpError::internal)?
        .map(|value| Json(value).into_response())
        .map_err(|error| refusal(&error))
}

fn refusal(error: &Error) -> HttpError {
    match error {
        Error::Refused(why) => HttpError::conflict(why.clone()),
        // The caller is an admin, and needs the cause.
        error => HttpError::unavailable(error.to_string()),
    }
}

fn lines(manager: Arc<SnapshotManager>, request: Request, permit: Option<ServerAccess>) -> Response {
    let (send, received) = mpsc::channel::<Line>(MAX_BUFFERED_LINES);
    tokio::spawn(async move {
        let _permit = permit;
        let told = ProgressSender(send.clone());
        let last = match manager.answer(request, &told).await {
            Ok(value) => Line::Done(value),
            Err(error) => Line::Failed(error.to_string()),
        };
        // A failed send means that the client is gone.
        let _ = send.send(last).await;
    });
    stream_lines(received, |line| serde_json::to_vec(&line).unwrap_or_default())
}

/// A response with one line for each item, and empty lines as keepalives.
pub(super) fn stream_lines<T: Send + 'static>(
    mut received: mpsc::Receiver<T>,
    encode: fn(T) -> Vec<u8>,
) -> Response {
    let (pieces, mut body) = mpsc::channel::<Bytes>(1);
    tokio::spawn(async move {
        loop {
            let line = match tokio::time::timeout(KEEPALIVE_INTERVAL, received.recv()).await {
                Ok(Some(line)) => encode(line),
                Ok(None) => return,
                Err(_) => Vec::new(),
            };
            if pieces.send([line, b"\n".to_vec()].concat().into()).await.is_err() {
                return;
            }
        }
    });
    let stream = futures::stream::poll_fn(move |context| {
        body.poll_recv(context).map(|piece| piece.map(Ok::<_, Infallible>))
    });
    ([(CONTENT_TYPE, LINES)], Body::from_stream(stream)).into_response()
}

/// Streams progress to the client.
struct ProgressSender(mpsc::Sender<Line>);

impl Progress for ProgressSender {
    fn at(&self, step: &'static str, done: u64, total: u64) {
        // Dropping a line is harmless: the next one supersedes it.
        let _ = self.0.try_send(Line::Progress(step.to_owned(), done, total));
    }
}
