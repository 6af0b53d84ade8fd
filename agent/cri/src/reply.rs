//! Replies whose size is up to the pods, decoded field by field as they arrive.
//!
//! tonic holds a whole message. But a list repeats the annotations of every pod, which nobody reads, and a probe may
//! print 32 MiB.

use std::time::Duration;

use http_body_util::{BodyExt, Full};
use prost::Message;
use prost::bytes::{Buf, Bytes};
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Version};
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::{MAX_LIST_BYTES, MAX_MESSAGE, MAX_TIMEOUT, TIMEOUT, traces};

type Result<T> = std::result::Result<T, Status>;

/// Calls a method whose reply is a list in field 1. Only one item at a time is held in its encoded form.
pub(crate) async fn list<T: Message + Default>(
    channel: &Channel,
    method: &str,
    request: Vec<u8>,
) -> Result<Vec<T>> {
    let mut items = Vec::new();
    let add = |number: u64, value: Field| {
        if let (1, Field::Bytes(bytes)) = (number, value) {
            items.push(T::decode(&*bytes).map_err(|error| Status::internal(error.to_string()))?);
        }
        Ok(())
    };
    call(channel, method, request, TIMEOUT, MAX_MESSAGE, add).await?;
    Ok(items)
}

pub(crate) enum Field {
    Varint(u64),
    Bytes(Vec<u8>),
}

/// Calls a method of the runtime service, and hands `visit` each field of the reply, cut off after `keep` bytes.
pub(crate) async fn call(
    channel: &Channel,
    method: &str,
    request: Vec<u8>,
    timeout: Duration,
    keep: usize,
    visit: impl FnMut(u64, Field) -> Result<()>,
) -> Result<()> {
    let length =
        u32::try_from(request.len()).map_err(|_| Status::out_of_range("the request is too large"))?;
    let frame = Bytes::from([&[0][..], &length.to_be_bytes()[..], &request[..]].concat());
    let mut metadata = tonic::Request::new(());
    let timeout = timeout.min(MAX_TIMEOUT);
    metadata.set_timeout(timeout);
    let span = traces::start(method, &mut metadata);
    let mut request = Request::post(format!("/runtime.v1.RuntimeService/{method}"))
        .version(Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Full::new(frame)))
        .map_err(|error| Status::internal(error.to_string()))?;
    request.headers_mut().extend(metadata.into_parts().0.into_headers());
    let exchange = async {
        let response =
            channel.clone().oneshot(request).await.map_err(|error| Status::from_error(error.into()))?;
        check(response.headers())?;
        Reader { body: response.into_body(), chunk: Bytes::new(), left: 0 }.message(keep, visit).await
    };
    let answer = tokio::time::timeout(timeout, Box::pin(exchange)).await;
    span.end(answer.unwrap_or_else(|_| Err(Status::unavailable("Timeout expired"))))
}

fn check(headers: &HeaderMap) -> Result<()> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

fn malformed() -> Status {
    Status::internal("the runtime's reply is malformed")
}

struct Reader {
    body: Body,
    chunk: Bytes,
    /// What is left of the message, or of its prefix.
    left: u64,
}

impl Reader {
    async fn message(&mut self, keep: usize, mut visit: impl FnMut(u64, Field) -> Result<()>) -> Result<()> {
        self.left = 5;
        let [0, a, b, c, d] = self.bytes(5, 5).await?[..] else { return Err(malformed()) };
        self.left = u32::from_be_bytes([a, b, c, d]).into();
        if self.left > MAX_LIST_BYTES as u64 {
            return Err(Status::resource_exhausted(format!(
                "the reply is larger than {MAX_LIST_BYTES} bytes"
            )));
        }
        while self.left > 0 {
            let key = self.varint().await?;
            let field = match key & 7 {
                0 => Field::Varint(self.varint().await?),
                1 => Field::Bytes(self.bytes(8, keep).await?),
                2 => {
                    let length = self.varint().await?;
                    Field::Bytes(self.bytes(length, keep).await?)
                }
                5 => Field::Bytes(self.bytes(4, keep).await?),
                _ => return Err(malformed()),
            };
            visit(key >> 3, field)?;
        }
        // The status comes last.
        if self.fill().await? { Err(malformed()) } else { Ok(()) }
    }

    /// Waits for data; false at the end of the body.
    async fn fill(&mut self) -> Result<bool> {
        while self.chunk.is_empty() {
            let Some(frame) = self.body.frame().await.transpose()? else { return Ok(false) };
            match frame.into_data() {
                Ok(data) => self.chunk = data,
                Err(frame) => frame.trailers_ref().map_or(Ok(()), check)?,
            }
        }
        Ok(true)
    }

    /// Reads `length` bytes, and returns the first `keep` of them.
    async fn bytes(&mut self, length: u64, keep: usize) -> Result<Vec<u8>> {
        self.left = self.left.checked_sub(length).ok_or_else(malformed)?;
        let (mut missing, mut kept) = (usize::try_from(length).map_err(|_| malformed())?, Vec::new());
        while missing > 0 {
            if !self.fill().await? {
                return Err(malformed());
            }
            let taken = missing.min(self.chunk.len());
            kept.extend_from_slice(&self.chunk[..taken.min(keep - kept.len())]);
            self.chunk.advance(taken);
            missing -= taken;
        }
        Ok(kept)
    }

    async fn varint(&mut self) -> Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.bytes(1, 1).await?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(malformed())
    }
}
