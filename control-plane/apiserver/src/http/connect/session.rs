//! The life of a long-running request, which outlasts its handler.

use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::error::Error;

/// Shared by a response's body and its upgraded connection; ends both when the server stops.
#[derive(Clone)]
pub(in crate::http) struct Session {
    stop: watch::Receiver<bool>,
    held: Arc<Mutex<Vec<Box<dyn Send>>>>,
}

/// An upgraded connection.
pub(super) type Socket = TokioIo<Upgraded>;

pub(super) fn stopping() -> Error {
    Error::new(503, "ServiceUnavailable", "the server is shutting down")
}

impl Session {
    pub(super) fn new(stop: watch::Receiver<bool>) -> Session {
        Session { stop, held: Arc::default() }
    }

    /// Holds a guard until the stream ends: its audit event, its gauge count.
    pub(in crate::http) fn hold(&self, guard: impl Send + 'static) {
        self.held.lock().push(Box::new(guard));
    }

    /// `None` where the server stops first.
    pub(super) async fn until_stop<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            _ = stop.wait_for(|stops| *stops) => None,
            done = work => Some(done),
        }
    }

    /// Serves the client's connection once the 101 response has been sent.
    pub(super) fn upgrade<F>(&self, client: OnUpgrade, serve: impl FnOnce(Socket) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send,
    {
        let session = self.clone();
        tokio::spawn(async move {
            let work = async {
                match client.await {
                    Ok(client) => serve(TokioIo::new(client)).await,
                    Err(error) => tracing::debug!(%error, "the client disconnected before the upgrade"),
                }
            };
            session.until_stop(work).await;
        });
    }

    /// Ties a response to the session. A body cut short by shutdown ends in an error, so that the
    /// client does not treat it as complete.
    pub(super) fn attach(self, mut response: Response) -> Response {
        response.extensions_mut().insert(self.clone());
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            || hyper::body::Body::is_end_stream(response.body())
        {
            return response;
        }
        response.map(|body| {
            let frames = futures::stream::unfold(Some((self, BodyStream::new(body))), async |state| {
                let (session, mut body) = state?;
                match session.until_stop(body.next()).await {
                    Some(frame) => Some((frame?, Some((session, body)))),
                    None => Some((Err(axum::Error::new(stopping())), None)),
                }
            });
            Body::new(StreamBody::new(frames))
        })
    }
}
