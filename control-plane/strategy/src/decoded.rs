//! Decodes JSON objects to their structs, edits them through those, and keeps the structs for validation.
//!
//! Upstream has no counterpart: its registry works on structs throughout.

use std::any::Any;

use serde::Deserialize;
use serde::de::Error as _;
use serde::de::value::MapDeserializer;
use serde_json::{Map, Value};
use skiff_kube::meta::ObjectMeta;

use crate::overlay::overlay;
use crate::strategy::{Strategy, Subresource};

/// A struct of any kind, if it is known.
type Slot = Option<Box<dyn Any + Send>>;

/// The structs of a prepared write. Validation decodes those that are missing.
#[derive(Debug, Default)]
pub struct Decoded {
    pub(crate) new: Slot,
    pub(crate) old: Slot,
}

impl Decoded {
    pub(crate) fn of<T: Strategy>(new: Option<T>, old: Option<T>) -> Decoded {
        let boxed = |object: T| -> Box<dyn Any + Send> { Box::new(object) };
        Decoded { new: new.map(boxed), old: old.map(boxed) }
    }

    /// Drops the struct of the new object. Whatever changes that object before it is validated must call this,
    /// unless it only reorders fields.
    pub fn invalidate(&mut self) {
        self.new = None;
    }
}

/// The struct in a slot, or else that of `object`.
pub(crate) fn take_or_decode<T: Strategy>(
    slot: Slot,
    object: &Value,
    subresource: Option<Subresource>,
) -> serde_json::Result<T> {
    match slot.and_then(|known| known.downcast::<T>().ok()) {
        Some(known) => Ok(*known),
        None => decode(object, subresource),
    }
}

/// Decodes what a write through a subresource, or of the object itself, reads.
pub(crate) fn decode<T: Strategy>(object: &Value, subresource: Option<Subresource>) -> serde_json::Result<T> {
    decode_unmanaged(object, subresource).or_else(|_| decode_repaired(object, subresource))
}

/// managedFields are most of an object, and no strategy reads them.
fn decode_unmanaged<T: Strategy>(object: &Value, subresource: Option<Subresource>) -> serde_json::Result<T> {
    let fields = object.as_object().ok_or_else(|| serde_json::Error::custom("expected an object"))?;
    let metadata = object["metadata"].as_object().map(decode_metadata).transpose()?;
    let spec =
        fields.get("spec").filter(|_| subresource == Some(Subresource::Status)).and_then(T::spec_for_status);
    let empty = Value::Object(Map::new());
    let fields = fields.iter().map(|(name, value)| match name.as_str() {
        "metadata" if value.is_object() => ("metadata", &empty),
        "spec" => ("spec", spec.as_ref().unwrap_or(value)),
        name => (name, value),
    });
    let mut decoded = T::deserialize(MapDeserializer::<_, serde_json::Error>::new(fields))?;
    if let Some(metadata) = metadata {
        *decoded.metadata_mut() = metadata;
    }
    Ok(decoded)
}

fn decode_metadata(fields: &Map<String, Value>) -> serde_json::Result<ObjectMeta> {
    let fields = fields.iter().map(|(name, value)| (name.as_str(), value));
    ObjectMeta::deserialize(MapDeserializer::new(fields.filter(|(name, _)| *name != "managedFields")))
}

fn decode_repaired<T: Strategy>(object: &Value, subresource: Option<Subresource>) -> serde_json::Result<T> {
    let mut repaired = object.clone();
    skiff_kube::repair(&mut repaired);
    if let Some(fields) = repaired.as_object_mut() {
        fields.retain(|name, _| name != "apiVersion" && name != "kind");
    }
    decode_unmanaged(&repaired, subresource)
}

/// The outcome of [`edit`].
pub(crate) struct Edited<T> {
    pub(crate) has_changed: bool,
    /// What the object decodes to now, if that is known.
    pub(crate) decoded: Option<T>,
}

/// Changes a JSON object through its struct. One that does not fit the struct is left alone.
pub(crate) fn edit<T: Strategy>(
    object: &mut Value,
    subresource: Option<Subresource>,
    change: &dyn Fn(&mut T),
) -> Edited<T> {
    let unrepaired = decode_unmanaged::<T>(object, subresource);
    let is_repaired = unrepaired.is_err();
    let Ok(before) = unrepaired.or_else(|_| decode_repaired::<T>(object, subresource)) else {
        return Edited { has_changed: false, decoded: None };
    };
    let mut after = before.clone();
    change(&mut after);
    if after == before {
        return Edited { has_changed: false, decoded: Some(after) };
    }
    let [Ok(old_text), Ok(new_text)] = T::encode_edit(before, &mut after) else {
        return Edited { has_changed: false, decoded: None };
    };
    let is_written = overlay(object, &old_text, &new_text).is_ok();
    // The edit may have removed what needed the repair.
    Edited { has_changed: true, decoded: (is_written && !is_repaired).then_some(after) }
}
