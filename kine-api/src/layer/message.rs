//! A message of a known length whose bytes come in pieces.
//!
//! A handler can only answer whole messages. One too large to be held goes out beside its answer, and the
//! gate sends it instead.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use skiff_store::{EncodedRange, Pieces};
use tonic::{Response, Status};

use super::body::trailers;
use crate::to_status;

/// The one message of an answer.
pub(crate) struct Message {
    /// With the message's prefix. `None` once the trailers were sent.
    pieces: Option<Pieces<Bytes>>,
}

/// Where the gate finds the message of an answer.
#[derive(Clone)]
struct Instead(Arc<Mutex<Option<Message>>>);

impl Message {
    /// The answer to a range, behind an encoded part of it.
    ///
    /// # Errors
    /// It is longer than a message can be.
    pub(crate) fn new(head: Vec<u8>, range: EncodedRange) -> Result<Self, Status> {
        let size = head.len() as u64 + range.size;
        let size = u32::try_from(size).map_err(|_| {
            Status::resource_exhausted(format!("response of {size} bytes exceeds the maximum message size"))
        })?;
        let mut first = BytesMut::with_capacity(5 + head.len());
        first.put_u8(0);
        first.put_u32(size);
        first.put_slice(&head);
        let first = stream::iter([Ok(first.freeze())]);
        Ok(Self { pieces: Some(Box::pin(first.chain(range.pieces))) })
    }

    /// Hands it to the gate, with an answer for the handler to give.
    pub(crate) fn answer<T: Default>(self) -> Response<T> {
        let mut response = Response::new(T::default());
        response.extensions_mut().insert(Instead(Arc::new(Mutex::new(Some(self)))));
        response
    }

    /// The message that a handler has left, if any.
    pub(super) fn left_in(extensions: &mut http::Extensions) -> Option<Self> {
        extensions.remove::<Instead>()?.0.lock().take()
    }
}

impl Body for Message {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(pieces) = &mut self.pieces else { return Poll::Ready(None) };
        let status = match ready!(pieces.as_mut().poll_next(cx)) {
            Some(Ok(piece)) => return Poll::Ready(Some(Ok(Frame::data(piece)))),
            Some(Err(error)) => to_status(error),
            None => Status::ok(""),
        };
        self.pieces = None;
        Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))))
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use http_body_util::BodyExt;
    use skiff_store::{Error, NodeError};

    use super::*;

    fn message(pieces: Vec<Result<Bytes, Error>>, size: u64) -> Result<Message, Status> {
        let range = EncodedRange { size, revision: 7, pieces: Box::pin(stream::iter(pieces)) };
        Message::new(b"head".to_vec(), range)
    }

    async fn status(message: Message) -> (Vec<u8>, HeaderMap) {
        let sent = message.collect().await.unwrap();
        let trailers = sent.trailers().cloned().unwrap();
        (sent.to_bytes().to_vec(), trailers)
    }

    #[tokio::test]
    async fn it_has_a_prefix_and_a_status() {
        let pieces = vec![Ok("one".into()), Ok("two".into())];
        let (bytes, trailers) = status(message(pieces, 6).unwrap()).await;
        assert_eq!(bytes, b"\0\0\0\0\x0aheadonetwo");
        assert_eq!(trailers["grpc-status"], "0");
    }

    #[tokio::test]
    async fn a_fault_on_the_way_is_told() {
        let pieces = vec![Ok("one".into()), Err(NodeError::Timeout.into())];
        let (_, trailers) = status(message(pieces, 6).unwrap()).await;
        assert_eq!(trailers["grpc-status"], "14");
        assert!(trailers.contains_key("grpc-message"));
    }

    #[test]
    fn what_no_message_can_hold_is_refused() {
        let status = message(Vec::new(), u32::MAX.into()).err().unwrap();
        assert_eq!(status.code(), tonic::Code::ResourceExhausted);
    }
}
