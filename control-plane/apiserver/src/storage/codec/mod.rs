//! Decodes stored values, which kube-apiserver may have written as protobuf and in another version.
//!
//! An object keeps the version that was the storage version at its last write, however many upgrades ago that was.
//! It is converted on every read, and stored in today's version at its next write.
//!
//! Upstream: the storage codec of `k8s.io/apiserver/pkg/server/storage`, and the conversions in `pkg/apis`.

mod crd;
mod ingress;
mod versions;

use prost::Message;
use serde_json::Value;
use skiff_schema::protobuf::{self, ProtobufError};
use skiff_schema::{Gvk, Schemas};

use super::encryption_at_rest;
use crate::object;
use crate::resource::Resource;
use crate::scheme::{normalize, schema};

/// The magic prefix of Kubernetes protobuf, in storage and on the wire.
const PROTOBUF: &[u8] = b"k8s\0";

/// Why a stored value cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("it is encrypted with a key that this server does not have")]
    Encrypted,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Protobuf(#[from] ProtobufError),
    #[error("it is stored as {0}, which cannot be converted: {1}")]
    Conversion(String, String),
}

/// The envelope of a protobuf object. Upstream: `runtime.Unknown`.
#[derive(Message)]
struct Unknown {
    #[prost(message, optional, tag = "1")]
    type_meta: Option<TypeMeta>,
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct TypeMeta {
    #[prost(string, tag = "1")]
    api_version: String,
    #[prost(string, tag = "2")]
    kind: String,
}

/// The message within a protobuf value; `None` if the value is something else.
pub(crate) fn protobuf_message(value: &[u8]) -> Option<Vec<u8>> {
    Some(Unknown::decode(value.strip_prefix(PROTOBUF)?).ok()?.raw)
}

/// An unencrypted value as JSON, unconverted; `None` if it cannot be decoded.
#[must_use]
pub fn decode(value: &[u8]) -> Option<Value> {
    parse(value).ok()
}

/// Parses a value, and leaves it in the version that it names.
pub(crate) fn parse(value: &[u8]) -> Result<Value, DecodeError> {
    if value.starts_with(encryption_at_rest::MARK) {
        return Err(DecodeError::Encrypted);
    }
    if !value.starts_with(PROTOBUF) {
        return Ok(serde_json::from_slice(value)?);
    }
    match protobuf::decode_stored(value, Schemas::builtin()) {
        Err(ProtobufError::UnknownKind(gvk)) if versions::has_v1_wire_format(&gvk) => {
            parse_as_v1(value, &gvk, &gvk.group)
        }
        Err(ProtobufError::UnknownKind(gvk)) if ingress::is_v1beta1(&gvk) => {
            let mut object = parse_as_v1(value, &gvk, ingress::GROUP)?;
            ingress::add_backends(&mut object, &protobuf_message(value).unwrap_or_default())
                .map_err(|error| ProtobufError::Malformed(error.to_string()))?;
            Ok(object)
        }
        decoded => Ok(decoded?),
    }
}

/// Decodes a version that has no schema here by that of `v1` of a group.
fn parse_as_v1(value: &[u8], gvk: &Gvk, group: &str) -> Result<Value, DecodeError> {
    let type_meta = TypeMeta { api_version: format!("{group}/v1"), kind: gvk.kind.clone() };
    let envelope = Unknown { type_meta: Some(type_meta), raw: protobuf_message(value).unwrap_or_default() };
    let value = [PROTOBUF, &envelope.encode_to_vec()].concat();
    let mut object = protobuf::decode_stored(&value, Schemas::builtin())?;
    object["apiVersion"] = gvk.api_version().into();
    Ok(object)
}

/// Converts a built-in object to its resource's storage version.
pub(super) fn to_storage_version(resource: &Resource, mut object: Value) -> Result<Value, DecodeError> {
    let Some(storage) = &resource.storage else { return Ok(object) };
    let found = object::text(&object, "apiVersion");
    if !found.is_empty() && found != storage.api_version {
        let (from, to) = (Gvk::of(found, &resource.kind), Gvk::of(&storage.api_version, &resource.kind));
        let failed = |why: String| DecodeError::Conversion(from.api_version(), why);
        let convert =
            versions::conversion(&from).ok_or_else(|| failed("the version is unknown".to_owned()))?;
        convert(&mut object);
        let converted = object::ordered(object, &storage.api_version, &resource.kind);
        let normal = schema(&to.group, &to.version, &to.kind).and_then(|schema| normalize(converted, schema));
        object = normal.map_err(|error| failed(error.to_string()))?;
    }
    if resource.kind == "Service" {
        versions::default_service_on_read(&mut object);
    }
    Ok(object)
}

/// Removes a field of an object.
fn take(object: &mut Value, field: &str) -> Option<Value> {
    object.as_object_mut()?.shift_remove(field).filter(|value| !value.is_null())
}

/// Sets a field of an object. Unlike indexing, it leaves any other value alone.
fn put(object: &mut Value, field: &str, value: impl Into<Value>) {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(field.to_owned(), value.into());
    }
}

/// Moves those of the fields that are set into an object of their own.
fn nest(object: &mut Value, name: &str, fields: &[(&str, &str)]) {
    let nested: serde_json::Map<_, _> =
        fields.iter().filter_map(|(from, to)| Some(((*to).to_owned(), take(object, from)?))).collect();
    if !nested.is_empty() {
        put(object, name, nested);
    }
}

/// The items of the list at a JSON pointer.
fn items<'a>(object: &'a mut Value, pointer: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}
