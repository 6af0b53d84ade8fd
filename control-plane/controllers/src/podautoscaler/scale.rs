//! The scale of what an autoscaler is for: of any resource that has one.

use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::engine::Target;
use skiff_apiserver::error::Error;
use skiff_apiserver::object;
use skiff_apiserver::resource::Resource;

use super::{MOST, metric_source};
use crate::key::Key;

/// The size of something that has pods.
pub(super) struct Scale {
    pub(super) target: Target,
    /// How many pods there should be, and are.
    pub(super) wanted: i32,
    pub(super) has: i32,
    /// How they are found; empty where nobody says it.
    pub(super) selector: String,
}

impl Scale {
    /// That of what an autoscaler names.
    ///
    /// # Errors
    /// A sentence: there is none.
    pub(super) async fn read(client: &Client, key: &Key, scaler: &Value) -> Result<Scale, String> {
        let reference = &scaler["spec"]["scaleTargetRef"];
        let (kind, name) = (object::text(reference, "kind"), object::text(reference, "name"));
        let group = metric_source::group(reference);
        let resource =
            client.resource_of_group(group, kind).ok_or_else(|| metric_source::unknown(kind, group))?;
        let target = Target::new(&resource, &key.namespace, name).below("scale");
        if target.part.is_none() {
            return Err(Error::unknown_resource().to_string());
        }
        let object = client.get(&target).await.map_err(|error| missing(&resource, name, &error))?;
        let scale = target.view(&object);
        let count = |part: &str| scale[part]["replicas"].as_i64().unwrap_or(0).clamp(0, MOST) as i32;
        let selector = object::text(&scale, "status.selector").to_owned();
        Ok(Scale { wanted: count("spec"), has: count("status"), selector, target })
    }
}

/// Of a built-in resource it is the scale that is missing.
fn missing(resource: &Resource, name: &str, error: &Error) -> String {
    if error.code() != 404 || resource.custom.is_some() {
        return error.to_string();
    }
    let scale = Resource { plural: format!("{}/scale", resource.plural), ..resource.clone() };
    Error::not_found(&scale, name).to_string()
}
