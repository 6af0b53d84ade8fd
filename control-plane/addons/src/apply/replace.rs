//! The objects that are deleted and created again because their file has changed an immutable field.
//!
//! Upstream: `defaultReconcilers` of wrangler's `pkg/apply`.

use serde_json::Value;
use skiff_kube::Error;
use skiff_kube::controller::delete_options;

use super::{Desired, Revision};
use crate::objectset::HASH_LABEL;

/// The labels in a Job's template that the API server generates.
const JOB_LABELS: [&str; 4] =
    ["batch.kubernetes.io/controller-uid", "batch.kubernetes.io/job-name", "controller-uid", "job-name"];

impl Desired<'_> {
    /// For an object whose update is invalid. Unlike in K3s, it stays unless a manifest has written it.
    ///
    /// # Errors
    /// Its replacement would be refused too.
    pub(super) async fn must_replace(&self, live: &Value, revision: Revision) -> Result<bool, Error> {
        let field = match (self.resource.group.as_str(), self.resource.kind.as_str()) {
            ("", "Secret") if self.configuration["type"].is_string() => "/type",
            ("", "Service") if self.configuration["spec"]["type"].is_string() => "/spec/type",
            ("apps", "DaemonSet" | "Deployment") => "/spec/selector",
            // A new default or webhook must not run it again.
            ("batch", "Job") if revision != Revision::Unchanged => "/spec/template",
            _ => return Ok(false),
        };
        let differs = |new: &Value| compared(live, field) != compared(new, field);
        Ok(live["metadata"]["labels"][HASH_LABEL].is_string()
            && differs(&self.configuration)
            && differs(&self.dry_run_create().await?))
    }

    /// The object as it would be stored, under another name.
    async fn dry_run_create(&self) -> Result<Value, Error> {
        let mut object = self.configuration.clone();
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.shift_remove("name");
            metadata.insert("generateName".to_owned(), self.key.name.as_str().into());
        }
        let mut request = self.resource.create(&self.key.namespace, object.to_string().into());
        request.path += "?dryRun=All";
        self.send(request).await
    }

    pub(super) async fn delete(&self, live: &Value) -> Result<(), Error> {
        let options = delete_options(live["metadata"]["uid"].as_str().unwrap_or_default());
        self.client.send(self.resource.delete(self.key, &options)?).await.map(drop)
    }
}

fn compared(object: &Value, field: &str) -> Option<Value> {
    let mut value = object.pointer(field)?.clone();
    if let Some(Value::Object(labels)) = value.pointer_mut("/metadata/labels") {
        labels.retain(|key, _| !JOB_LABELS.contains(&key.as_str()));
    }
    Some(value)
}
