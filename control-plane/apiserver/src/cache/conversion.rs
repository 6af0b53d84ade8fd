//! Converts custom resources between their storage version and the served versions, by `apiVersion` alone or by a
//! CRD conversion webhook.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/apiserver/conversion`.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_apimachinery::field::{ErrorList, Path};
use skiff_apimachinery::limits::{self, Meter};
use skiff_store_api::pb::mvccpb::KeyValue;
use skiff_strategy::meta;

use super::{Cache, Caches};
use crate::client_config::WebhookClientConfig;
use crate::error::{Error, Result};
use crate::resource::{Conversion, Resource};
use crate::scheme::normalize;
use crate::{object, offload};

/// Timeout of one call to a conversion webhook.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(30);
/// Approximate maximum size of the objects in one ConversionReview.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Calls conversion webhooks. The webhook client resolves Services through the caches, so it sits above them.
#[async_trait]
pub(crate) trait ConversionClient: Send + Sync {
    /// Posts a `ConversionReview` and returns its `response`.
    async fn send_review(
        &self,
        caches: &Caches,
        endpoint: &WebhookClientConfig,
        review: &Value,
        timeout: Duration,
    ) -> Result<Value, String>;
}

impl Caches {
    /// Defaults stored custom resources, and converts them to the served version. Every request calls this before
    /// parsing what it read, so large requests are offloaded from the async worker here.
    ///
    /// # Errors
    /// 500 if the conversion webhook fails; 429 if there are too many large requests.
    pub(crate) async fn to_served_version<'a>(
        &self,
        resource: &Resource,
        pairs: impl IntoIterator<Item = &'a mut KeyValue>,
    ) -> Result<()> {
        let pairs: Vec<&mut KeyValue> = pairs.into_iter().collect();
        let bytes = pairs.iter().map(|kv| kv.value.len()).sum();
        let largest = pairs.iter().map(|kv| &kv.value).max_by_key(|value| value.len()).cloned();
        offload::reserve_stored(bytes, &largest.unwrap_or_default()).await?;
        let Some(custom) = &resource.custom else { return Ok(()) };
        let version = resource.api_version();
        // The prefix of every object that this server wrote in this version.
        let begin = format!("{{\"kind\":{},\"apiVersion\":{}", json!(resource.kind), json!(version));
        let (mut others, mut objects) = (Vec::new(), Vec::new());
        for kv in pairs {
            if kv.value.is_empty() || !custom.has_defaults && kv.value.starts_with(begin.as_bytes()) {
                continue;
            }
            // The caller reports unreadable objects when it decodes them.
            let Ok(mut object) = serde_json::from_slice::<Value>(&kv.value) else { continue };
            if object::text(&object, "metadata.name").is_empty() {
                continue;
            }
            custom.default_stored(&mut object);
            if object["apiVersion"] != version && matches!(custom.conversion, Conversion::Webhook(..)) {
                others.push(kv);
                objects.push(object);
            } else if custom.has_defaults || object["apiVersion"] != version {
                let text = object::to_json(&object::ordered(object, &version, &resource.kind))?;
                offload::hold(text.len().saturating_sub(kv.value.len()))?;
                kv.value = text.into();
            }
        }
        let converted = self.convert(resource, objects, &version).await?;
        for (kv, object) in others.into_iter().zip(converted) {
            kv.value = object.to_string().into();
        }
        Ok(())
    }

    /// What a read would make of an object that [`Caches::to_storage_version`] returned.
    ///
    /// # Errors
    /// 500 if the conversion webhook fails.
    pub(crate) async fn read_back(&self, resource: &Resource, mut stored: Value) -> Result<Value> {
        let Some(custom) = &resource.custom else { return Ok(stored) };
        custom.default_stored(&mut stored);
        if !resource.is_storage_version() {
            stored = self.convert_one(resource, stored, &resource.api_version()).await?;
        }
        custom.prune(&mut stored);
        Ok(stored)
    }

    async fn convert_one(&self, resource: &Resource, object: Value, version: &str) -> Result<Value> {
        let converted = Box::pin(self.convert(resource, vec![object], version)).await?.pop();
        converted.ok_or_else(|| Error::internal("conversion returned no object"))
    }

    /// Converts an object to the storage version. This is the last step of every write, after admission.
    ///
    /// # Errors
    /// As [`Caches::to_served_version`]; 400 if it exceeds the limits and might not be readable afterwards.
    pub(crate) async fn to_storage_version(&self, resource: &Resource, object: Value) -> Result<Value> {
        let stored = match &resource.storage {
            Some(storage) if resource.custom.is_some() && object["apiVersion"] != storage.api_version => {
                self.convert_one(resource, object, &storage.api_version).await?
            }
            _ => object,
        };
        // Whatever an earlier release stored can be deleted, and lose its finalizers.
        let checked = match object::text(&stored, "metadata.deletionTimestamp") {
            "" => limits::check(&stored),
            _ => Meter::envelope().value(&stored, 0),
        };
        checked.map_err(|error| Error::bad_request(format!("the object cannot be stored: {error}")))?;
        Ok(stored)
    }

    /// Converts an object between equivalent resources, built-in ones too.
    ///
    /// # Errors
    /// 500 if the conversion webhook fails.
    pub(crate) async fn to_version(
        &self,
        from: &Resource,
        to: &Resource,
        mut object: Value,
    ) -> Result<Value> {
        if from.custom.is_some() {
            let converted = self.convert(from, vec![object], &to.api_version()).await?.pop();
            return converted.ok_or_else(|| Error::internal("conversion returned no object"));
        }
        if let Some(conversion) = from.strategy.conversion {
            (conversion.to_stored)(&mut object);
        }
        if let Some(conversion) = to.strategy.conversion {
            (conversion.to_served)(&mut object);
        }
        normalize(object::ordered(object, &to.api_version(), &to.kind), &*to.schema()?)
    }

    async fn convert(
        &self,
        resource: &Resource,
        mut objects: Vec<Value>,
        version: &str,
    ) -> Result<Vec<Value>> {
        let (endpoint, review_version) = match resource.custom.as_ref().map(|custom| &custom.conversion) {
            Some(Conversion::Webhook(endpoint, review_version)) if !objects.is_empty() => {
                (endpoint, review_version)
            }
            _ => {
                objects.iter_mut().for_each(|object| object["apiVersion"] = version.into());
                return Ok(objects);
            }
        };
        let mut converted = Vec::with_capacity(objects.len());
        while !objects.is_empty() {
            let mut bytes = 0;
            let fit = objects.iter().take_while(|object| {
                let begins = bytes == 0;
                bytes += object.to_string().len();
                begins || bytes <= MAX_BATCH_BYTES
            });
            let rest = objects.split_off(fit.count());
            let part = std::mem::replace(&mut objects, rest);
            let answered = self.call_webhook(endpoint, review_version, part, version).await;
            converted.extend(answered.map_err(|why| {
                let kind = format!("{}/{}, Kind={}", resource.group, resource.version, resource.kind);
                Error::internal(format!("conversion webhook for {kind} failed: {why}"))
            })?);
        }
        Ok(converted)
    }

    async fn call_webhook(
        &self,
        endpoint: &WebhookClientConfig,
        review_version: &str,
        objects: Vec<Value>,
        version: &str,
    ) -> Result<Vec<Value>, String> {
        let review = json!({
            "apiVersion": format!("apiextensions.k8s.io/{review_version}"),
            "kind": "ConversionReview",
            "request": { "uid": object::uid(), "desiredAPIVersion": version, "objects": objects },
        });
        let mut response = self.0.conversion.send_review(self, endpoint, &review, WEBHOOK_TIMEOUT).await?;
        if response["result"]["status"] != "Success" {
            return Err(match object::text(&response, "result.message") {
                "" => "no reason given".to_owned(),
                why => why.to_owned(),
            });
        }
        let converted = match response["convertedObjects"].take() {
            Value::Array(converted) if converted.len() == objects.len() => converted,
            other => {
                let count = other.as_array().map_or(0, Vec::len);
                return Err(format!("returned {count} objects, expected {}", objects.len()));
            }
        };
        let same = converted.into_iter().zip(&objects);
        same.map(|(converted, object)| validate_converted(converted, object, version)).collect()
    }
}

/// Validates a converted object. A webhook may not change its identity, nor any metadata but labels and
/// annotations.
fn validate_converted(mut converted: Value, object: &Value, version: &str) -> Result<Value, String> {
    let name = object::text(object, "metadata.name");
    let wrong = |what: &str, is: &Value| Err(format!("{what} of {name:?} must not be {is}"));
    match &converted {
        it if it["apiVersion"] != version => return wrong("the version", &it["apiVersion"]),
        it if it["kind"] != object["kind"] => return wrong("the kind", &it["kind"]),
        it if !it["metadata"].is_object() => return wrong("the metadata", &it["metadata"]),
        _ => {}
    }
    for (field, what) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
        let [before, after] = [object, &converted].map(|it| object::text(&it["metadata"], field));
        if before != after {
            return Err(format!("must have the same {what}: {before} != {}", limits::quoted(after)));
        }
    }
    let mut metadata = object["metadata"].clone();
    for field in ["labels", "annotations"] {
        match converted["metadata"].get(field).filter(|field| !field.is_null()) {
            Some(now) if *now == metadata[field] => {}
            Some(now) => {
                let (path, mut errors) = (Path::new("metadata").child(field), ErrorList::default());
                let map = BTreeMap::<String, String>::deserialize(now)
                    .map_err(|error| format!("{path}: {error}"))?;
                let validate =
                    if field == "labels" { meta::validate_labels } else { meta::validate_annotations };
                validate(Some(&map), &path, &mut errors);
                if let Some(error) = errors.into_iter().next() {
                    return Err(error.to_string());
                }
                metadata[field] = now.clone();
            }
            None => drop(metadata.as_object_mut().and_then(|metadata| metadata.shift_remove(field))),
        }
    }
    converted["metadata"] = metadata;
    Ok(object::ordered(converted, version, object::text(object, "kind")))
}

impl Cache {
    /// As [`Caches::to_served_version`].
    pub(super) async fn convert<'a>(&self, pairs: impl IntoIterator<Item = &'a mut KeyValue>) -> Result<()> {
        if self.resource.custom.is_none() {
            return Ok(());
        }
        let caches = self.caches.upgrade().ok_or_else(|| Error::internal("the server has stopped"))?;
        Caches(caches).to_served_version(&self.resource, pairs).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_converts_an_object_does_not_make_another_of_it() {
        let object = json!({ "apiVersion": "a.b/v1", "kind": "K", "metadata": { "name": "x", "uid": "1", "generation": 3, "labels": { "a": "b" } } });
        let answer = |change: fn(&mut Value)| {
            let mut converted = json!({ "apiVersion": "a.b/v2", "kind": "K", "metadata": { "name": "x", "uid": "1", "annotations": { "c": "d" } }, "spec": {} });
            change(&mut converted);
            validate_converted(converted, &object, "a.b/v2")
        };
        let converted = answer(|_| {}).unwrap();
        let metadata = json!({ "name": "x", "uid": "1", "generation": 3, "annotations": { "c": "d" } });
        assert_eq!(
            converted["metadata"], metadata,
            "labels and annotations are the webhook's, all else is not"
        );
        let wrong: [fn(&mut Value); 7] = [
            |it| it["metadata"]["labels"] = json!({ "a": "b c" }),
            |it| it["metadata"]["annotations"]["c"] = 1.into(),
            |it| it["apiVersion"] = "a.b/v1".into(),
            |it| it["kind"] = "L".into(),
            |it| it["metadata"]["name"] = "y".into(),
            |it| it["metadata"]["uid"] = "2".into(),
            |it| it["metadata"] = Value::Null,
        ];
        for change in wrong {
            assert!(answer(change).is_err());
        }
    }
}
