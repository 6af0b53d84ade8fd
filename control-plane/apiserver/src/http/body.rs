//! Reads and decodes request bodies, within limits on size, time and memory.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::Value;
use skiff_apimachinery::limits;
use skiff_schema::decode::{Document, Syntax};
use skiff_schema::{FieldValidation, Gvk, Schema, Schemas, protobuf};

use super::negotiate::{JSON, PROTOBUF, SERVED, YAML};
use super::pacing;
use crate::budget::{BODIES, Share, UNMETERED};
use crate::engine::check_kind;
use crate::error::{Cause, Error, Result};
use crate::offload;
use crate::request::{RequestContext, Target};

/// Timeout for reading a body, since the request holds a seat meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads a whole request body.
///
/// # Errors
/// 413 if it is too large; 400 if the read fails; 504 on timeout; 429 if too many large bodies are buffered.
pub(crate) async fn read(mut body: Body) -> Result<Bytes> {
    let mut share: Option<Result<Share>> = None;
    let read = async {
        let declared = body.size_hint().exact().and_then(|length| usize::try_from(length).ok());
        let (mut buffer, mut length) = (Vec::new(), 0);
        while let Some(frame) = body.frame().await {
            let frame = frame
                .map_err(|error| Error::bad_request(format!("failed to read the request body: {error}")))?;
            let Some(piece) = frame.data_ref() else { continue };
            length += piece.len();
            if length > limits::BYTES {
                return Err(Error::too_large(limits::BYTES));
            }
            if length > UNMETERED {
                // It never waits for a share: on HTTP/2 an unread body holds up the others of its connection.
                let size = declared.unwrap_or(usize::MAX).min(limits::BYTES);
                share.get_or_insert_with(|| BODIES.try_acquire(offload::flow().unwrap_or_default(), size));
                let queue = if matches!(share, Some(Ok(_))) { &pacing::ACCEPTED } else { &pacing::REFUSED };
                queue.wait().await;
            }
            match share {
                // The rest is read and discarded, so that the client receives the response.
                Some(Err(_)) => buffer = Vec::new(),
                _ => buffer.extend_from_slice(piece),
            }
        }
        Ok(match share.take().transpose()? {
            Some(share) => Arc::new(share).attach(buffer.into()),
            None => buffer.into(),
        })
    };
    let read = tokio::time::timeout(READ_TIMEOUT, read).await;
    read.map_err(|_| match share {
        Some(Err(refused)) => refused,
        _ => Error::new(504, "Timeout", "timed out reading the request body"),
    })?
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
    decode_inspecting(ctx, content, body, schema, |_| ())
}

/// The same for the body of a PUT, in which an empty list of managedFields clears them.
pub(super) fn replacement(
    ctx: &RequestContext,
    target: &Target,
    content: &str,
    body: &[u8],
) -> Result<Value> {
    let mut is_empty = false;
    let inspect = |document: &Document| is_empty = document.has_empty_list(&["metadata", "managedFields"]);
    let mut object = decode_inspecting(ctx, content, body, &*target.schema()?, inspect)?;
    if is_empty {
        target.reset_managed_fields(&mut object)?;
    }
    Ok(object)
}

fn decode_inspecting(
    ctx: &RequestContext,
    content: &str,
    body: &[u8],
    schema: &Schema,
    inspect: impl FnOnce(&Document),
) -> Result<Value> {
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
    let document = Document::parse(body, syntax(content)?).map_err(|e| unrecognized(gvk, &e, body))?;
    let said = document.gvk();
    // The kind of a custom resource is a field to validate.
    let is_custom = schema.object().is_some_and(|object| !object.typed);
    if is_custom && !said.kind.is_empty() && said.kind != gvk.kind && said.api_version() == gvk.api_version()
    {
        let cause = Cause::invalid("kind", &said.kind.as_str().into(), format!("must be {}", gvk.kind));
        let name = limits::quoted(crate::object::text(&document.into_value(), "metadata.name"));
        return Err(Error::invalid_kind(&gvk.group, &limits::quoted(&said.kind), &name, &[cause]));
    }
    check_kind(&said, gvk)?;
    inspect(&document);
    let (object, warnings) = document.decode(schema, ctx.validation).map_err(|e| refuse(&e))?;
    warnings.into_iter().for_each(|warning| ctx.warn(warning));
    Ok(object)
}

/// The error for a body whose kind cannot be read. It quotes the first bytes, in hex unless they look like JSON.
fn unrecognized(wanted: &Gvk, error: &dyn std::fmt::Display, body: &[u8]) -> Error {
    const QUOTED_BYTES: usize = 30;
    let (start, rest) = body.split_at(body.len().min(QUOTED_BYTES));
    let quoted = match start {
        [] => "<empty>".to_owned(),
        [b'{', ..] => String::from_utf8_lossy(start).into_owned(),
        _ => start.iter().map(|byte| format!("{byte:02x}")).collect(),
    };
    let (kind, more) = (&wanted.kind, if rest.is_empty() { "" } else { " ..." });
    Error::bad_request(format!(
        "the object provided is unrecognized (must be of type {kind}): {error} ({quoted}{more})"
    ))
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
    document(body, syntax).map(Document::into_value)
}

/// The same with its duplicate fields.
pub(super) fn document(body: &[u8], syntax: Syntax) -> Result<Document> {
    Document::parse(body, syntax).map_err(|e| Error::bad_request(e.to_string()))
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
        (Some(_), FieldValidation::Warn) => {
            document.duplicate_warnings().into_iter().for_each(|warning| ctx.warn(warning))
        }
        (Some(twice), FieldValidation::Strict) => {
            return Err(Error::bad_request(format!(
                "error strict decoding YAML: error converting YAML to JSON: {twice}"
            )));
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
