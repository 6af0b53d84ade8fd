//! What `skiff etcd-snapshot` asks for, at K3s's route: one answer, or lines of JSON that tell
//! how far it is and end with the answer.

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

/// Lines that wait for a slow reader; then some that tell how far it is are left out.
const MAX_BUFFERED_LINES: usize = 16;
/// A line at least so often, so that the other end knows that this one lives.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// A line of an answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Line {
    /// It goes on: what is done, and so many bytes of so many, 0 where that is not known.
    Progress(String, u64, u64),
    /// It is done: the answer.
    Done(Value),
    /// It was refused, or it failed. A sentence.
    Failed(String),
}

/// Does what is asked. It goes on where the connection ends, as one who pulls out a cable
/// does not mean to lose his snapshot.
pub(super) async fn answer(
    access: ServerAccess,
    headers: HeaderMap,
    Json(request): Json<Request>,
) -> Result<Response, HttpError> {
    let manager = access.supervisor.snapshots.get().cloned();
    let manager = manager.ok_or_else(|| HttpError::unavailable("this server is still starting"))?;
    // A snapshot may take long, which is no reason to keep others waiting: they have a queue
    // of their own.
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
        // Who asks is a server's administrator: he may know, and needs to.
        error => HttpError::unavailable(error.to_string()),
    }
}

fn lines(manager: Arc<SnapshotManager>, request: Request, permit: Option<ServerAccess>) -> Response {
    let (send, mut received) = mpsc::channel::<Line>(MAX_BUFFERED_LINES);
    tokio::spawn(async move {
        let _permit = permit;
        let told = ProgressSender(send.clone());
        let last = match manager.answer(request, &told).await {
            Ok(value) => Line::Done(value),
            Err(error) => Line::Failed(error.to_string()),
        };
        // Nobody waits any more where it cannot be sent.
        let _ = send.send(last).await;
    });
    let (pieces, mut body) = mpsc::channel::<Bytes>(1);
    tokio::spawn(async move {
        loop {
            let line = match tokio::time::timeout(KEEPALIVE_INTERVAL, received.recv()).await {
                Ok(Some(line)) => serde_json::to_vec(&line).unwrap_or_default(),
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

/// Tells whoever asked how far it is.
struct ProgressSender(mpsc::Sender<Line>);

impl Progress for ProgressSender {
    fn at(&self, step: &'static str, done: u64, total: u64) {
        // One that is late misses nothing: the next one says more.
        let _ = self.0.try_send(Line::Progress(step.to_owned(), done, total));
    }
}
