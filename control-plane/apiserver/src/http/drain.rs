//! Reads the body of a request that was refused, as Go's `net/http` does.
//!
//! Dropping an unread body resets its HTTP/2 stream, and some clients then lose the response.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::HeaderMap;
use axum::http::header::EXPECT;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Frame, SizeHint};

/// Size and time limits for discarding a body.
const MAX_BYTES: usize = 256 << 10;
const TIMEOUT: Duration = Duration::from_secs(1);

/// The same body, whose rest is read when it is dropped. A client that waits for `100 Continue` sends none.
pub(super) fn on_drop(headers: &HeaderMap, body: Body) -> Body {
    if body.is_end_stream() || headers.contains_key(EXPECT) { body } else { Body::new(Draining(Some(body))) }
}

/// `None` once the body has ended.
struct Draining(Option<Body>);

impl HttpBody for Draining {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(body) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for Draining {
    fn drop(&mut self) {
        let Some(body) = self.0.take().filter(|body| !body.is_end_stream()) else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(tokio::time::timeout(TIMEOUT, async {
            let mut rest = Limited::new(body, MAX_BYTES);
            while let Some(Ok(_)) = rest.frame().await {}
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::StreamExt;
    use futures::channel::mpsc;

    use super::*;

    /// How many of these chunks are read from a dropped body.
    async fn read_after_drop(pieces: Vec<Bytes>) -> usize {
        let (seen, all_seen) = mpsc::unbounded();
        let pieces = futures::stream::iter(pieces).inspect(move |_| seen.unbounded_send(()).unwrap());
        drop(on_drop(&HeaderMap::new(), Body::from_stream(pieces.map(Ok::<_, Infallible>))));
        all_seen.count().await
    }

    #[tokio::test]
    async fn a_dropped_body_is_read_up_to_the_limit() {
        assert_eq!(read_after_drop(vec![Bytes::from_static(b"{}"); 3]).await, 3);
        assert_eq!(read_after_drop(vec![Bytes::from(vec![0; MAX_BYTES]); 10]).await, 2);
    }
}
