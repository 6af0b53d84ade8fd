//! Compresses large responses to get and list, as the client reads them.
//!
//! Upstream: `deferredResponseWriter` in `k8s.io/apiserver/pkg/endpoints/handlers/responsewriters`.

use std::io::{self, Write};
use std::net::SocketAddr;

use axum::body::{Body, HttpBody};
use axum::extract::ConnectInfo;
use axum::http::HeaderValue;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, VARY};
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::BodyExt;

/// A body of unknown length is a list of more than one chunk, and is compressed too.
const MIN_BYTES: u64 = 128 << 10;
/// The task yields after compressing so much.
const STEP_BYTES: usize = 64 << 10;

/// Whether the client accepts gzip and is not on loopback, where it would only cost CPU.
pub(super) fn is_wanted(parts: &Parts) -> bool {
    let peer = parts.extensions.get::<ConnectInfo<SocketAddr>>();
    let accepted = parts.headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|list| list.split(',').any(|encoding| encoding.trim() == "gzip"))
        && !peer.is_some_and(|peer| peer.0.ip().to_canonical().is_loopback())
}

pub(super) fn compress(mut response: Response) -> Response {
    if response.body().size_hint().exact().is_some_and(|length| length < MIN_BYTES) {
        return response;
    }
    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    response.map(|body| {
        let encoder = GzEncoder::new(Vec::new(), Compression::fast());
        Body::from_stream(futures::stream::try_unfold(
            Some(Compressor { body, unread: Bytes::new(), encoder }),
            step,
        ))
    })
}

struct Compressor {
    body: Body,
    unread: Bytes,
    encoder: GzEncoder<Vec<u8>>,
}

/// The next output, and the compressor unless it has finished.
async fn step(state: Option<Compressor>) -> io::Result<Option<(Vec<u8>, Option<Compressor>)>> {
    let Some(mut state) = state else { return Ok(None) };
    while state.encoder.get_ref().is_empty() {
        if state.unread.is_empty() {
            let Some(frame) = state.body.frame().await else {
                return Ok(Some((state.encoder.finish()?, None)));
            };
            state.unread = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
        }
        let piece = state.unread.split_to(state.unread.len().min(STEP_BYTES));
        state.encoder.write_all(&piece)?;
        tokio::task::yield_now().await;
    }
    Ok(Some((std::mem::take(state.encoder.get_mut()), Some(state))))
}
