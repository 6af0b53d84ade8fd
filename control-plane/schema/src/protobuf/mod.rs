//! The protobuf encoding of built-in kinds: the prefix `k8s\0`, then a `runtime.Unknown` that wraps the
//! object. Upstream: `k8s.io/apimachinery/pkg/runtime/serializer/protobuf`.

mod empty;
mod envelope;
mod list;
mod read;
mod text;
mod transcode;
mod wire;
mod write;

use crate::types::Object;
use crate::{Gvk, Schema, Schemas};
pub use empty::{canonicalize, nullify_empty};
pub use list::{list_envelope, list_item};
use read::Messages;
use serde_json::Value;
use skiff_apimachinery::limits::{LimitError, Meter};
pub use text::JsonText;
pub(crate) use wire::Writer;

/// Why an object cannot be read from or written to protobuf.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtobufError {
    /// The bytes are no message of this kind.
    #[error("{0}")]
    Malformed(String),
    /// No schema is known for the kind.
    #[error("no kind {:?} is registered for version {:?}", .0.kind, .0.api_version())]
    UnknownKind(Gvk),
    /// The object does not fit its schema: it was not decoded by it.
    #[error("{0}: {1}")]
    Unfit(Gvk, String),
    /// The kind has no binary form: custom resources, tables.
    #[error(
        "object {0} does not implement the protobuf marshalling interface and cannot be encoded to a protobuf message"
    )]
    Unsupported(Gvk),
}

/// What every body begins with.
const PREFIX: &[u8] = b"k8s\0";

/// Encodes an object, with its envelope. The object's own `apiVersion` and `kind` count before
/// the schema's.
pub fn encode(object: &Value, schema: &Schema) -> Result<Vec<u8>, ProtobufError> {
    let own = |name: &str| object.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let api_version = own("apiVersion").map_or_else(|| schema.gvk.api_version(), Into::into);
    let kind = own("kind").unwrap_or(&schema.gvk.kind);
    envelope::close(&api_version, kind, |out| message(out, object, schema))
}

/// Writes an object without its envelope.
fn message(out: &mut Writer, object: &Value, schema: &Schema) -> Result<(), ProtobufError> {
    write::object(out, object, message_type(schema)?)
        .map_err(|unfit| ProtobufError::Unfit(schema.gvk.clone(), unfit))
}

fn message_type(schema: &Schema) -> Result<&Object, ProtobufError> {
    let known =
        schema.object().filter(|known| known.typed && (!known.message.is_empty() || known.fields.is_empty()));
    known.ok_or_else(|| ProtobufError::Unsupported(schema.gvk.clone()))
}

/// The kind that an envelope names.
pub fn gvk(body: &[u8]) -> Result<Gvk, ProtobufError> {
    Ok(envelope::open(body)?.0)
}

/// Decodes an object with its envelope. What the envelope does not say of the kind is `default`'s.
pub fn decode(body: &[u8], schemas: &Schemas, default: Option<&Gvk>) -> Result<Value, ProtobufError> {
    decode_within(body, schemas, default, Meter::object)
}

/// Decodes an object that another API server has stored. Its limits were not those of requests here.
pub fn decode_stored(value: &[u8], schemas: &Schemas) -> Result<Value, ProtobufError> {
    decode_within(value, schemas, None, Meter::envelope)
}

fn decode_within(
    body: &[u8],
    schemas: &Schemas,
    default: Option<&Gvk>,
    meter: fn() -> Meter,
) -> Result<Value, ProtobufError> {
    let object = Messages { schemas, depth: 0, meter: &meter() }.enveloped(body, default)?;
    // Lists, maps and raw JSON nest deeper than the messages that hold them.
    meter().value(&object, 0)?;
    Ok(object)
}

impl From<LimitError> for ProtobufError {
    fn from(error: LimitError) -> Self {
        wire::malformed(&error.to_string())
    }
}

/// A frame of a watch: the length, then a `WatchEvent` (`ADDED`, ...) with the object.
pub fn watch_frame(event: &str, object: &Value, schema: &Schema) -> Result<Vec<u8>, ProtobufError> {
    frame(event, &encode(object, schema)?)
}

fn frame(event: &str, object: &[u8]) -> Result<Vec<u8>, ProtobufError> {
    let mut out = Writer(vec![0; 4]);
    out.bytes(1, event.as_bytes());
    out.message(2, |out| {
        out.bytes(1, object);
        Ok::<_, ProtobufError>(())
    })?;
    let length = u32::try_from(out.0.len() - 4).map_err(|_| wire::malformed("the object is too large"))?;
    out.0[..4].copy_from_slice(&length.to_be_bytes());
    Ok(out.0)
}
