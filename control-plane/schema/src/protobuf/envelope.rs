//! The envelope that carries an encoded object and its kind. Upstream: `runtime.Unknown`.

use super::read::Messages;
use super::wire::{Reader, Writer, malformed};
use super::{PREFIX, ProtobufError};
use crate::Gvk;
use crate::types::Type;
use serde_json::{Map, Value};

/// Opens an envelope: the kind, and the object's bytes.
pub(super) fn open(body: &[u8]) -> Result<(Gvk, &[u8]), ProtobufError> {
    let message = body.strip_prefix(PREFIX).ok_or_else(|| {
        let problem =
            "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]";
        ProtobufError::Malformed(problem.into())
    })?;
    let (mut gvk, mut raw, mut reader) = (Gvk::default(), &[][..], Reader(message));
    while let Some((tag, wire)) = reader.next()? {
        match tag {
            1 => gvk = kind(wire.bytes()?)?,
            2 => raw = wire.bytes()?,
            3 if !wire.bytes()?.is_empty() => return Err(malformed("failed to decode an embedded object")),
            _ => {}
        }
    }
    Ok((gvk, raw))
}

fn kind(bytes: &[u8]) -> Result<Gvk, ProtobufError> {
    let (mut api_version, mut kind, mut reader) = (String::new(), String::new(), Reader(bytes));
    while let Some((tag, wire)) = reader.next()? {
        match tag {
            1 => api_version = wire.text()?,
            2 => kind = wire.text()?,
            _ => {}
        }
    }
    Ok(Gvk::of(&api_version, &kind))
}

/// Closes an envelope around what `write` writes.
pub(super) fn close(
    api_version: &str,
    kind: &str,
    write: impl FnOnce(&mut Writer) -> Result<(), ProtobufError>,
) -> Result<Vec<u8>, ProtobufError> {
    let mut out = start(api_version, kind)?;
    out.message(RAW, write)?;
    end(&mut out);
    Ok(out.0)
}

/// The field that holds the object.
pub(super) const RAW: u32 = 2;

/// An envelope up to that field.
pub(super) fn start(api_version: &str, kind: &str) -> Result<Writer, ProtobufError> {
    let mut out = Writer(PREFIX.to_vec());
    out.message(1, |out| {
        out.bytes(1, api_version.as_bytes());
        out.bytes(2, kind.as_bytes());
        Ok::<_, ProtobufError>(())
    })?;
    Ok(out)
}

/// What follows it.
pub(super) fn end(out: &mut Writer) {
    // Upstream names the encoding and the type of the content, which are always empty.
    out.bytes(3, b"");
    out.bytes(4, b"");
}

impl Messages<'_> {
    /// Reads an object with its envelope.
    pub(super) fn enveloped(self, body: &[u8], default: Option<&Gvk>) -> Result<Value, ProtobufError> {
        let (mut gvk, raw) = open(body)?;
        if let Some(default) = default {
            if gvk.kind.is_empty() {
                gvk.kind.clone_from(&default.kind);
            }
            if gvk.version.is_empty() {
                (gvk.group, gvk.version) = (default.group.clone(), default.version.clone());
            }
        }
        let schema = match (gvk.group.as_str(), gvk.version.as_str(), gvk.kind.as_str()) {
            // The one removed version that is still accepted. Its message is the same.
            ("policy", "v1beta1", "Eviction") => self.schemas.get("policy", "v1", "Eviction"),
            (group, version, kind) => self.schemas.get(group, version, kind),
        };
        let Some(Type::Object(object)) = schema.map(|schema| &schema.root) else {
            return Err(ProtobufError::UnknownKind(gvk));
        };
        let mut whole = Map::new();
        whole.insert("kind".into(), gvk.kind.as_str().into());
        whole.insert("apiVersion".into(), gvk.api_version().into());
        whole.extend(self.object(raw, object)?);
        Ok(Value::Object(whole))
    }
}
