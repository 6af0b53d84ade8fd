//! Calls of one message each way, as nearly all are.
//!
//! The library reads a request as a stream of messages and makes another one of the answer, with layers and buffers
//! for each. Here both are taken as the one piece that they are, which saves a small call a good part of its time.

use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use prost::Message;
use tonic::{Code, Status};

use super::body::RequestBody;
use super::call::Call;

/// Bytes before a message: whether it is compressed, and its length.
const PREFIX: usize = 5;

/// The message of a request, once the client has sent all.
///
/// # Errors
/// There is none, or it is cut off, compressed, or cannot be read.
pub(super) async fn received<T: Message + Default>(mut body: RequestBody) -> Result<T, Status> {
    // Of the message's size, which its parts point into, and not of that of the client's frames.
    let mut bytes = Vec::new();
    while !body.is_end_stream()
        && let Some(frame) = body.frame().await
    {
        // Further messages are read, and not looked at.
        if let Ok(data) = frame?.into_data()
            && first(&bytes).is_none()
        {
            bytes.extend_from_slice(&data);
        }
    }
    // In the words of gRPC in Go.
    let why = match (bytes.first(), first(&bytes)) {
        (Some(0), Some(message)) => match T::decode(Bytes::from(bytes).slice(message)) {
            Ok(message) => return Ok(message),
            Err(error) => error.to_string(),
        },
        (Some(0), None) => "unexpected EOF".to_owned(),
        (Some(1), _) => "grpc: compressed flag set with identity or empty encoding".to_owned(),
        (Some(flag), _) => format!("grpc: received unexpected payload format {flag}"),
        (None, _) => "Missing request message.".to_owned(),
    };
    Err(Status::internal(why))
}

/// Where the first message lies, once it is whole.
fn first(bytes: &[u8]) -> Option<Range<usize>> {
    let [_, a, b, c, d] = *bytes.first_chunk::<PREFIX>()?;
    let end = PREFIX + u32::from_be_bytes([a, b, c, d]) as usize;
    (end <= bytes.len()).then_some(PREFIX..end)
}

/// A message as it is sent.
///
/// # Errors
/// None can be as long.
pub(super) fn encoded(message: &impl Message) -> Result<Bytes, Status> {
    let len = message.encoded_len();
    let told = u32::try_from(len).map_err(|_| {
        Status::resource_exhausted(format!("response of {len} bytes exceeds the maximum message size"))
    })?;
    let mut data = BytesMut::with_capacity(PREFIX + len);
    data.put_u8(0);
    data.put_u32(told);
    message.encode(&mut data).map_err(|error| Status::internal(error.to_string()))?;
    Ok(data.freeze())
}

/// An answer of one message, and that all went well.
pub(super) struct Answered {
    data: Option<Bytes>,
    /// `None` once all is sent.
    call: Option<Call>,
}

impl Answered {
    /// Sends a message as [`encoded`] gave it.
    pub(super) fn new(data: Bytes, call: Call) -> Self {
        Self { data: Some(data), call: Some(call) }
    }
}

impl Body for Answered {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let Some(call) = &mut this.call else { return Poll::Ready(None) };
        let frame = match this.data.take() {
            Some(data) => {
                call.sent(1, (data.len() - PREFIX) as u64);
                Frame::data(data)
            }
            None => {
                call.finish(Code::Ok);
                this.call = None;
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                Frame::trailers(trailers)
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }
}
