//! The status conditions that report what blocks a namespace's deletion.
//!
//! Upstream: `pkg/controller/namespace/deletion`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skiff_apimachinery::limits::{CAUSE_BYTES, truncated};

use crate::engine::Listed;
use crate::error::{Error, Result};
use crate::object;
use crate::resource::Resource;

/// The counts of remaining objects, by resource and by finalizer, and the failures that may have left more.
#[derive(Debug, Default)]
pub(super) struct RemainingContent {
    resources: BTreeMap<String, i64>,
    finalizers: BTreeMap<String, usize>,
    /// One for each resource.
    errors: Vec<String>,
    /// The groups and versions of aggregated APIs.
    unavailable: Vec<String>,
}

impl RemainingContent {
    pub(super) fn is_empty(&self) -> bool {
        self.resources.is_empty() && self.errors.is_empty() && self.unavailable.is_empty()
    }

    /// Whether objects remain whose deletion was accepted.
    pub(super) fn has_objects(&self) -> bool {
        !self.resources.is_empty()
    }

    pub(super) fn add_error(&mut self, resource: &str, error: &Error) {
        self.errors.push(format!("{resource}: {error}"));
    }

    pub(super) fn add_unavailable(&mut self, group_version: String) {
        self.unavailable.push(group_version);
    }

    /// Adds a count for a resource, named like `pods.` or `deployments.apps`.
    pub(super) fn keep(&mut self, resource: String, count: i64) {
        self.resources.insert(resource, count);
    }

    /// Adds the objects that a deletion has left, or its error.
    pub(super) fn add(&mut self, resource: &Resource, left: Result<Listed>) -> Result<()> {
        let Ok(listed) = left.inspect_err(|error| self.add_error(&resource.qualified(), error)) else {
            return Ok(());
        };
        let count = i64::try_from(listed.objects.len()).unwrap_or(i64::MAX);
        if count == 0 {
            return Ok(());
        }
        let name = format!("{}.{}", resource.plural, resource.group);
        self.keep(name, count.saturating_add(listed.remaining.unwrap_or(0)));
        for object in &listed.objects {
            for finalizer in object::finalizers(&object.value()?) {
                *self.finalizers.entry(finalizer).or_default() += 1;
            }
        }
        Ok(())
    }

    /// The namespace's conditions; unchanged ones keep their lastTransitionTime.
    pub(super) fn conditions(&self, before: &Value) -> Value {
        let join_lines = |lines: Vec<String>| lines.join(", ");
        let resources =
            self.resources.iter().map(|(name, count)| format!("{name} has {count} resource instances"));
        let finalizers =
            self.finalizers.iter().map(|(name, count)| format!("{name} in {count} resource instances"));
        let (resources, finalizers) = (join_lines(resources.collect()), join_lines(finalizers.collect()));
        let content = match resources.is_empty() {
            true => ("False", "ContentRemoved", "All content successfully removed".to_owned()),
            false => ("True", "SomeResourcesRemain", format!("Some resources are remaining: {resources}")),
        };
        let finalizing = match finalizers.is_empty() {
            true => {
                ("False", "ContentHasNoFinalizers", "All content-preserving finalizers finished".to_owned())
            }
            false => (
                "True",
                "SomeFinalizersRemain",
                format!("Some content in the namespace has finalizers remaining: {finalizers}"),
            ),
        };
        let list = |failures: &[String]| truncated(failures.join(", "), CAUSE_BYTES);
        let discovery = match self.unavailable.len() {
            0 => ("False", "ResourcesDiscovered", "All resources successfully discovered".to_owned()),
            count => (
                "True",
                "DiscoveryFailed",
                format!("Discovery failed for some groups, {count} failing: {}", list(&self.unavailable)),
            ),
        };
        let deletion = match self.errors.len() {
            0 => (
                "False",
                "ContentDeleted",
                "All content successfully deleted, may be waiting on finalization".to_owned(),
            ),
            count => (
                "True",
                "ContentDeletionFailed",
                format!("Failed to delete all resource types, {count} remaining: {}", list(&self.errors)),
            ),
        };
        let parsing =
            ("False", "ParsedGroupVersions", "All legacy kube types successfully parsed".to_owned());
        let all = [
            ("NamespaceDeletionDiscoveryFailure", discovery),
            ("NamespaceDeletionGroupVersionParsingFailure", parsing),
            ("NamespaceDeletionContentFailure", deletion),
            ("NamespaceContentRemaining", content),
            ("NamespaceFinalizersRemaining", finalizing),
        ]
        .into_iter();
        all.map(|(kind, (status, reason, message))| {
            let mut known = before.as_array().into_iter().flatten();
            let same = known.find(|known| known["type"] == kind && known["status"] == status);
            let since = same.map(|known| known["lastTransitionTime"].clone());
            json!({
                "type": kind,
                "status": status,
                "lastTransitionTime": since.unwrap_or_else(|| object::timestamp(object::now()).into()),
                "reason": reason,
                "message": message,
            })
        })
        .collect()
    }
}
