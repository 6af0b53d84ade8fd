//! Bodies of requests.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::Value;
use skiff_apimachinery::limits;
use skiff_schema::decode::{Document, Syntax};
use skiff_schema::{FieldValidation, Gvk, Schema, Schemas, protobuf};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::negotiate::{JSON, PROTOBUF, SERVED, YAML};
use crate::engine::check_kind;
use crate::error::{Error, Result};
use crate::offload;
use crate::request::RequestContext;

/// Bytes of a body that take no share of [`BUFFERED`].
const UNMETERED: usize = 128 << 10;

/// Bytes of the large bodies that the process holds, most of them while they wait for their turn.
static BUFFERED: Semaphore = Semaphore::const_new(192 << 20);

/// How long a client may take to send one: it holds a place that others need.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A body, and its share of [`BUFFERED`], which goes when it does.
#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    share: Option<SemaphorePermit<'static>>,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Buffer {
    /// Does not wait for room: bodies that are half read would wait for each other.
    fn push(&mut self, piece: &[u8]) -> Option<()> {
        if self.bytes.len() + piece.len() > UNMETERED {
            let more = BUFFERED.try_acquire_many(u32::try_from(piece.len()).ok()?).ok()?;
            match &mut self.share {
                Some(share) => share.merge(more),
                None => self.share = Some(more),
            }
        }
        self.bytes.extend_from_slice(piece);
        Some(())
    }
}

/// Reads a body to its end.
///
/// # Errors
/// 413: it is too long. 400: it broke off. 504: it does not come. 429: there are too many large ones.
pub(crate) async fn read(mut body: Body) -> Result<Bytes> {
    let read = async {
        let (mut buffer, mut length) = (Some(Buffer::default()), 0);
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|error| Error::bad_request(format!("the body cannot be read: {error}")))?;
            let Some(piece) = frame.data_ref() else { continue };
            length += piece.len();
            if length > limits::BYTES {
                return Err(Error::too_large(limits::BYTES));
            }
            // Without room the rest is read and dropped, so that the client gets to see the answer.
            buffer = buffer.and_then(|mut buffer| buffer.push(piece).map(|()| buffer));
        }
        let full = || Error::too_many_requests("too many large requests, please try again later");
        buffer.map(Bytes::from_owner).ok_or_else(full)
    };
    let read = tokio::time::timeout(READ_TIMEOUT, read).await;
    read.map_err(|_| Error::new(504, "Timeout", "the body did not come in time"))?
}

/// The memory that working on a body takes, about.
pub(super) async fn weight(content: &str, body: &Bytes) -> Result<usize> {
    let (is_yaml, is_json_patch) = (content.ends_with("yaml"), content == super::handlers::JSON_PATCH);
    offload::weigh(body, move |body| estimate(body, is_yaml, is_json_patch)).await
}

fn estimate(body: &[u8], is_yaml: bool, is_json_patch: bool) -> usize {
    // An alias begins a token; a wildcard in RBAC or a schedule stands in quotes.
    let is_alias =
        |pair: &[u8]| pair[1] == b'*' && !b"\"'".contains(&pair[0]) && !pair[0].is_ascii_alphanumeric();
    let has_aliases = is_yaml && body.contains(&b'&') && body.windows(2).any(is_alias);
    // The name of an operation may be written with escapes.
    let is_copy = |word: &[u8]| word == b"copy" || word == b"\\u00";
    let copies = is_json_patch && body.windows(4).any(is_copy);
    offload::weight(body).max(if has_aliases || copies { offload::EXPANDS } else { 0 })
}

/// An answer that was made here, to its end.
///
/// # Errors
/// None in practice.
pub(super) async fn whole(body: Body) -> Result<Bytes> {
    body.collect().await.map(|body| body.to_bytes()).map_err(Error::internal)
}

/// Reads an object of a kind; warnings go to the writer.
///
/// # Errors
/// 400: it is none of that kind. 415: its form is not known.
pub(super) fn decode(ctx: &RequestContext, content: &str, body: &[u8], schema: &Schema) -> Result<Value> {
    let gvk = &schema.gvk;
    let refuse = |error: &dyn std::fmt::Display| {
        let message =
            format!("{} in version {:?} cannot be handled as a {}: {error}", gvk.kind, gvk.version, gvk.kind);
        Error::bad_request(message)
    };
    if content == PROTOBUF {
        let object = protobuf::decode(body, Schemas::builtin(), Some(gvk)).map_err(|e| refuse(&e))?;
        let said = Gvk::of(crate::object::text(&object, "apiVersion"), crate::object::text(&object, "kind"));
        check_kind(&said, gvk)?;
        return Ok(object);
    }
    let document = Document::parse(body, syntax(content)?).map_err(|e| refuse(&e))?;
    check_kind(&document.gvk(), gvk)?;
    let (object, warnings) = document.decode(schema, ctx.validation).map_err(|e| refuse(&e))?;
    warnings.into_iter().for_each(|warning| ctx.warn(warning));
    Ok(object)
}

/// Reads protobuf of whatever kind it says it is; where it says nothing it is of this one.
///
/// # Errors
/// 400: it is none.
pub(super) fn binary(body: &[u8], default: &Gvk) -> Result<Value> {
    protobuf::decode(body, Schemas::builtin(), Some(default)).map_err(|e| Error::bad_request(e.to_string()))
}

/// Reads any JSON or YAML: patches, configurations to apply.
///
/// # Errors
/// 400: it is none.
pub(super) fn parse(body: &[u8], syntax: Syntax) -> Result<Value> {
    let document = Document::parse(body, syntax).map_err(|e| Error::bad_request(e.to_string()))?;
    Ok(document.into_value())
}

/// Reads a configuration to apply. It has the fields that were sent and no others: those are
/// what its manager wants.
///
/// # Errors
/// 400: it is no YAML, of another kind, or has a field twice where that is not allowed.
pub(super) fn configuration(ctx: &RequestContext, body: &[u8], schema: &Schema) -> Result<Value> {
    let document = Document::parse(body, Syntax::Yaml)
        .map_err(|error| Error::bad_request(format!("error decoding YAML: {error}")))?;
    check_kind(&document.gvk(), &schema.gvk)?;
    match (document.duplicates(), ctx.validation) {
        (None, _) | (_, FieldValidation::Ignore) => {}
        (Some(twice), FieldValidation::Warn) => ctx.warn(twice.to_owned()),
        (Some(twice), FieldValidation::Strict) => {
            return Err(Error::bad_request(format!("error strict decoding YAML: {twice}")));
        }
    }
    Ok(document.into_value())
}

fn syntax(content: &str) -> Result<Syntax> {
    match content {
        JSON => Ok(Syntax::Json),
        YAML => Ok(Syntax::Yaml),
        _ => Err(Error::unsupported_media_type(SERVED)),
    }
}
