//! Converts objects between the served version and the storage version.

use serde::Deserialize;
use serde_json::Value;

use super::{Engine, Target};
use crate::error::Result;
use crate::object;
use crate::resource::Resource;

/// Converts a stored object to the served version. A custom resource was converted when it was read.
#[must_use]
pub fn served(resource: &Resource, mut stored: Value) -> Value {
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

impl Engine {
    /// Whether a custom resource is stored in a former storage version. An update must then write it even if nothing
    /// changed: that is how storage migrations work.
    pub(super) async fn needs_migration(&self, target: &Target) -> Result<bool> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct TypeMeta {
            api_version: String,
        }
        let (Some(storage), Some(_)) = (&target.resource.storage, &target.resource.custom) else {
            return Ok(false);
        };
        // The update has just made a linearizable read.
        let found = self.storage.get(&storage.prefix, &target.key(), true).await?;
        let found = found.and_then(|kv| serde_json::from_slice::<TypeMeta>(&kv.value).ok());
        Ok(found.is_some_and(|found| found.api_version != storage.api_version))
    }
}
