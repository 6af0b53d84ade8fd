//! Reads the rest of a request body that no handler wanted, as Go's `net/http` does.
//!
//! An HTTP/1.1 connection can only be reused once the body is read. Dropping an unread body in HTTP/2 resets its
//! stream, and some clients then lose the response.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{CONNECTION, EXPECT};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, Version};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;

/// Size and time limits for discarding a body.
const MAX_BYTES: usize = 256 << 10;
const TIMEOUT: Duration = Duration::from_secs(1);

/// Receives the rest of a body that is dropped before its end.
pub(super) struct Unread {
    /// The rest, and whether the client is sending it.
    rest: oneshot::Receiver<(Body, bool)>,
    version: Version,
}

/// Marks a request whose body is tracked.
#[derive(Clone)]
struct IsTracked;

/// Gives the routes and filters that share a port with the API the same treatment of unread bodies.
pub fn with_body_drain(router: Router) -> Router {
    router.layer(from_fn(async |request: Request, next: Next| {
        let (mut parts, body) = request.into_parts();
        let (body, unread) = track(&mut parts, body);
        let mut response = next.run(Request::from_parts(parts, body)).await;
        if let Some(unread) = unread {
            unread.drain(&mut response).await;
        }
        response
    }))
}

/// The same body, and what is left of it once it is dropped. There is nothing to drain of an empty one, and only the
/// first caller drains.
pub(super) fn track(parts: &mut Parts, body: Body) -> (Body, Option<Unread>) {
    if body.is_end_stream() || parts.extensions.insert(IsTracked).is_some() {
        return (body, None);
    }
    let (sender, rest) = oneshot::channel();
    let tracked = Tracked { body, sender: Some(sender), is_sent: !parts.headers.contains_key(EXPECT) };
    (Body::new(tracked), Some(Unread { rest, version: parts.version }))
}

impl Unread {
    /// Discards the rest. Where that fails, the response tells an HTTP/1.1 client that its connection ends.
    pub(super) async fn drain(mut self, response: &mut Response) {
        let Ok((rest, is_sent)) = self.rest.try_recv() else { return };
        let drained = async move { is_sent && discard(rest).await };
        if self.version > Version::HTTP_11 {
            tokio::spawn(drained);
        } else if response.status() != StatusCode::SWITCHING_PROTOCOLS && !drained.await {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Whether the body ends within the limits.
async fn discard(body: Body) -> bool {
    let read = async {
        let mut rest = Limited::new(body, MAX_BYTES);
        while let Some(frame) = rest.frame().await {
            if frame.is_err() {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(TIMEOUT, read).await.unwrap_or(false)
}

struct Tracked {
    body: Body,
    /// `None` once the body has ended.
    sender: Option<oneshot::Sender<(Body, bool)>>,
    /// False while the client waits for `100 Continue`, which the first read sends.
    is_sent: bool,
}

impl HttpBody for Tracked {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.is_sent = true;
        // A body that has ended, failed or panicked is not read again.
        let sender = self.sender.take();
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if matches!(frame, Poll::Pending | Poll::Ready(Some(Ok(_)))) {
            self.sender = sender;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        if let Some(sender) = self.sender.take().filter(|_| !self.body.is_end_stream()) {
            // A proxy may still be forwarding the body when the response is out; nobody waits for the rest then.
            let _ = sender.send((std::mem::take(&mut self.body), self.is_sent));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::StreamExt;
    use futures::channel::mpsc;
    use tower::ServiceExt;

    use super::*;

    /// How many of these chunks are read from a dropped body, and whether the connection is closed.
    async fn drop_body(version: Version, pieces: Vec<Bytes>) -> (usize, bool) {
        let (seen, all_seen) = mpsc::unbounded();
        let pieces = futures::stream::iter(pieces).inspect(move |_| seen.unbounded_send(()).unwrap());
        let body = Body::from_stream(pieces.map(Ok::<_, Infallible>));
        let request = Request::builder().version(version).body(body).unwrap();
        // The inner one stands for the API server's own.
        let router =
            with_body_drain(with_body_drain(Router::new().fallback(async || StatusCode::UNAUTHORIZED)));
        let response = router.oneshot(request).await.unwrap();
        (all_seen.count().await, response.headers().contains_key(CONNECTION))
    }

    #[tokio::test]
    async fn a_dropped_body_is_read_up_to_the_limit() {
        for (version, closes) in [(Version::HTTP_11, true), (Version::HTTP_2, false)] {
            assert_eq!(drop_body(version, vec![Bytes::from_static(b"{}"); 3]).await, (3, false));
            assert_eq!(drop_body(version, vec![Bytes::from(vec![0; MAX_BYTES]); 10]).await, (2, closes));
        }
    }
}
