//! Decodes JSON objects to their structs, edits them through those, and keeps the structs for validation.
//!
//! Upstream has no counterpart: its registry works on structs throughout.

use std::any::Any;

use serde::de::value::MapDeserializer;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Map, Value};
use skiff_apimachinery::value::{equal, get};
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
    /// Whether both are set, and fit only for [`Strategy::VALIDATE_METADATA_UPDATE`].
    pub(crate) is_metadata_update: bool,
}

impl Decoded {
    pub(crate) fn of<T: Strategy>(new: Option<T>, old: Option<T>) -> Decoded {
        let boxed = |object: T| -> Box<dyn Any + Send> { Box::new(object) };
        Decoded { new: new.map(boxed), old: old.map(boxed), is_metadata_update: false }
    }

    /// The structs for [`Strategy::VALIDATE_METADATA_UPDATE`], if it applies.
    pub(crate) fn of_metadata_update<T: Strategy>(new: &Value, old: &Value) -> Option<Decoded> {
        let applies = T::VALIDATE_METADATA_UPDATE.is_some()
            && new["metadata"]["name"] == old["metadata"]["name"]
            && equal(&new["status"], &old["status"])
            && equal(&new["spec"], &old["spec"]);
        if !applies {
            return None;
        }
        let new = decode::<T>(new, Some(Subresource::Status)).ok()?;
        let old = decode::<T>(old, Some(Subresource::Status)).ok()?;
        Some(Decoded { is_metadata_update: true, ..Decoded::of(Some(new), Some(old)) })
    }

    /// Drops the struct of the new object. Whatever changes that object before it is validated must call this,
    /// unless it only reorders fields.
    pub fn invalidate(&mut self) {
        self.new = None;
        if std::mem::take(&mut self.is_metadata_update) {
            self.old = None;
        }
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
    let section = |name: &str| get(fields, name).and_then(Value::as_object);
    let metadata = section("metadata").map(decode_metadata).transpose()?;
    let spec =
        T::DECODE_SPEC_FOR_STATUS.filter(|_| subresource == Some(Subresource::Status)).zip(section("spec"));
    let empty = Value::Object(Map::new());
    let fields = fields.iter().filter_map(|(name, value)| match name.as_str() {
        "metadata" if value.is_object() => Some(("metadata", &empty)),
        "spec" if spec.is_some() => None,
        name => Some((name, value)),
    });
    let mut decoded = T::deserialize(MapDeserializer::<_, serde_json::Error>::new(fields))?;
    if let Some(metadata) = metadata {
        *decoded.metadata_mut() = metadata;
    }
    if let Some((decode_spec, spec)) = spec {
        decode_spec(spec, &mut decoded)?;
    }
    Ok(decoded)
}

fn decode_metadata(fields: &Map<String, Value>) -> serde_json::Result<ObjectMeta> {
    decode_without(fields, |name| name == "managedFields")
}

/// Decodes a struct as if some fields were absent.
pub(crate) fn decode_without<T: DeserializeOwned>(
    fields: &Map<String, Value>,
    is_skipped: fn(&str) -> bool,
) -> serde_json::Result<T> {
    let fields = fields.iter().map(|(name, value)| (name.as_str(), value));
    T::deserialize(MapDeserializer::<_, serde_json::Error>::new(fields.filter(|(name, _)| !is_skipped(name))))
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
