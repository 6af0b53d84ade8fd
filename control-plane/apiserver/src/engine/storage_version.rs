//! Between the version of an object that a client uses and the one that is kept.

use serde_json::Value;
use skiff_store::pb::mvccpb::KeyValue;

use crate::error::Result;
use crate::object;
use crate::resource::Resource;
use crate::storage::Stored;

/// A kept object as the resource serves it.
#[must_use]
pub fn served(resource: &Resource, mut stored: Value) -> Value {
    if let Some(custom) = resource.custom.as_ref().filter(|_| !resource.is_plain()) {
        custom.schema.fill_defaults(&mut stored);
        return object::ordered(stored, &resource.api_version(), &resource.kind);
    }
    let Some(conversion) = resource.strategy.conversion else { return stored };
    (conversion.to_served)(&mut stored);
    object::ordered(stored, &resource.api_version(), &resource.kind)
}

/// An object as it is kept: without the revision, which the store knows.
#[must_use]
pub fn stored(resource: &Resource, mut served: Value) -> Value {
    if let Some(conversion) = resource.strategy.conversion {
        (conversion.to_stored)(&mut served);
    }
    if let Some(metadata) = served.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.shift_remove("resourceVersion");
        metadata.shift_remove("selfLink");
    }
    let version = match (&resource.custom, &resource.storage) {
        // These are converted when they are written.
        (None, Some(storage)) => storage.api_version.clone(),
        _ => resource.api_version(),
    };
    object::ordered(served, &version, &resource.kind)
}

/// What the store has, as the resource serves it.
pub(super) fn read(resource: &Resource, kv: &KeyValue) -> Result<Value> {
    Ok(served(resource, Stored::read(resource, kv)?.value()?))
}
