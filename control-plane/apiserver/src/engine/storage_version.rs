//! Converts objects between the served version and the storage version.

use serde_json::Value;

use crate::object;
use crate::resource::Resource;

/// Converts a stored object to the served version.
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

/// Converts an object to its storage version and removes the resourceVersion, which the datastore tracks.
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
        // Custom resources are converted later, possibly by a webhook.
        (None, Some(storage)) => storage.api_version.clone(),
        _ => resource.api_version(),
    };
    object::ordered(served, &version, &resource.kind)
}
