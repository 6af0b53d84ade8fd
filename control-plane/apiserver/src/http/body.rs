//! Reads and decodes request bodies, within limits on size, time and memory.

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

/// The process-wide budget, in bytes, for large bodies; most are buffered while they wait for their turn.
static BUFFERED: Semaphore = Semaphore::const_new(192 << 20);

/// Timeout for reading a body, since the request holds a seat meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A body and its share of [`BUFFERED`], which is released on drop.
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
    /// Never waits for budget: partly read bodies would deadlock.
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

/// Reads a whole request body.
///
/// # Errors
/// 413 if it is too large; 400 if the read fails; 504 on timeout; 429 if too many large bodies are buffered.
pub(crate) async fn read(mut body: Body) -> Result<Bytes> {
    let read = async {
        let (mut buffer, mut length) = (Some(Buffer::default()), 0);
        while let Some(frame) = body.frame().await {
            let frame = frame
                .map_err(|error| Error::bad_request(format!("failed to read the request body: {error}")))?;
            let Some(piece) = frame.data_ref() else { continue };
            length += piece.len();
            if length > limits::BYTES {
                return Err(Error::too_large(limits::BYTES));
            }
            // Without budget the rest is read and discarded, so that the client receives the response.
            buffer = buffer.and_then(|mut buffer| buffer.push(piece).map(|()| buffer));
        }
        let full = || Error::too_many_requests("too many large requests, please try again later");
        buffer.map(Bytes::from_owner).ok_or_else(full)
    };
    let read = tokio::time::timeout(READ_TIMEOUT, read).await;
    read.map_err(|_| Error::new(504, "Timeout", "timed out reading the request body"))?
}

/// Estimates the memory needed to process a body.
pub(super) async fn weight(content: &str, body: &Bytes) -> Result<usize> {
    let (is_yaml, is_json_patch) = (content.ends_with("yaml"), content == super::handlers::JSON_PATCH);
    offload::weigh(body, move |body| estimate(body, is_yaml, is_json_patch)).await
}

fn estimate(body: &[u8], is_yaml: bool, is_json_patch: bool) -> usize {
    // An alias starts a token; a wildcard in RBAC or a schedule is quoted.
    let is_alias =
        |pair: &[u8]| pair[1] == b'*' && !b"\"'".contains(&pair[0]) && !pair[0].is_ascii_alphanumeric();
    let has_aliases = is_yaml && body.contains(&b'&') && body.windows(2).any(is_alias);
    // The name of an operation may be written with escapes.
    let is_copy = |word: &[u8]| word == b"copy" || word == b"\\u00";
    let copies = is_json_patch && body.windows(4).any(is_copy);
    offload::weight(body).max(if has_aliases || copies { offload::EXPANDS } else { 0 })
}

/// Collects a response body that this server generated.
///
/// # Errors
/// None in practice.
pub(super) async fn whole(body: Body) -> Result<Bytes> {
    body.collect().await.map(|body| body.to_bytes()).map_err(Error::internal)
}

/// Decodes an object of a kind, adding warnings to `ctx`.
///
/// # Errors
/// 400 if it is not a valid object of that kind; 415 for an unsupported media type.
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

/// Decodes protobuf as the kind that it declares, or as the given kind if it declares none.
///
/// # Errors
/// 400 if it is malformed.
pub(super) fn binary(body: &[u8], default: &Gvk) -> Result<Value> {
    protobuf::decode(body, Schemas::builtin(), Some(default)).map_err(|e| Error::bad_request(e.to_string()))
}

/// Decodes options, such as DeleteOptions, ignoring their apiVersion and unknown fields. Any media type but YAML is
/// taken for JSON.
///
/// # Errors
/// 400 if they are malformed.
pub(super) fn options(content: &str, body: &[u8], schema: &Schema) -> Result<Value> {
    let document = Document::parse(body, if content == YAML { Syntax::Yaml } else { Syntax::Json });
    let decoded = document.and_then(|document| document.decode(schema, FieldValidation::Ignore));
    decoded.map(|(options, _)| options).map_err(|error| Error::bad_request(error.to_string()))
}

/// Parses JSON or YAML without a schema, for patches and apply configurations.
///
/// # Errors
/// 400 if it is malformed.
pub(super) fn parse(body: &[u8], syntax: Syntax) -> Result<Value> {
    let document = Document::parse(body, syntax).map_err(|e| Error::bad_request(e.to_string()))?;
    Ok(document.into_value())
}

/// Parses an apply configuration. No fields are added: those that were sent are what the manager owns.
///
/// # Errors
/// 400 for invalid YAML, a wrong kind, or a duplicate field under strict validation.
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
