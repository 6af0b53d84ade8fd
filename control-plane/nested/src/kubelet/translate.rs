//! The metadata of a copy on the host. Upstream: `k3k-kubelet/translate`.
//!
//! Label keys are hashed, unlike k3k's: a tenant's own could put its pod behind any Service of the namespace, or
//! under another's NetworkPolicy.

use std::collections::BTreeMap;

use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Object, ObjectKey};

use super::Settings;
use crate::names::{Component, digest, strings};

const NAME: &str = "k3k.io/name";
const NAMESPACE: &str = "k3k.io/namespace";
const UID: &str = "skiff.io/uid";
/// The keys of the other annotations that were written here, so that none of the host's is removed with them.
const COPIED: &str = "skiff.io/copied-annotations";
const LABEL_PREFIX: &str = "label.skiff.io/";
/// What a DNS label leaves beside the digest.
const MAX_READABLE: usize = 42;

type Strings = BTreeMap<String, String>;

impl Settings {
    /// The name of the copy of an object: a DNS label that begins as k3k's does.
    pub(super) fn host_name(&self, namespace: &str, name: &str) -> String {
        let cluster = &self.cluster.name;
        let readable =
            format!("{name}-{namespace}-{cluster}").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let readable: String =
            readable.trim_start_matches('-').to_ascii_lowercase().chars().take(MAX_READABLE).collect();
        format!("{}-{}", readable.trim_end_matches('-'), digest(&[cluster, namespace, name]))
    }

    pub(super) fn host_key(&self, inner: &ObjectKey) -> ObjectKey {
        ObjectKey::new(&self.namespace, &self.host_name(&inner.namespace, &inner.name))
    }

    /// The labels of a pod's copy, or the selector of a Service's.
    pub(super) fn host_labels(&self, namespace: &str, labels: Option<&Strings>) -> Strings {
        let translated = labels
            .into_iter()
            .flatten()
            .map(|(key, value)| (format!("{LABEL_PREFIX}{}", digest(&[key])), value.clone()));
        let mut labels: Strings = translated.collect();
        labels.extend(Component::Workload.labels(&self.cluster.name));
        labels.insert(NAMESPACE.to_owned(), namespace.to_owned());
        labels
    }

    /// The metadata of a copy that the Cluster owns, with these annotations beside the translation's own.
    pub(super) fn host_metadata<K: Object>(&self, inner: &K, mut annotations: Strings) -> ObjectMeta {
        annotations.retain(|key, _| ![NAME, NAMESPACE, UID, COPIED].contains(&key.as_str()));
        if !annotations.is_empty() {
            annotations.insert(COPIED.to_owned(), annotations.keys().cloned().collect::<Vec<_>>().join(","));
        }
        annotations.extend(strings([
            (NAME, inner.name()),
            (NAMESPACE, inner.namespace()),
            (UID, inner.uid()),
        ]));
        ObjectMeta {
            name: Some(self.host_name(inner.namespace(), inner.name())),
            namespace: Some(self.namespace.clone()),
            labels: Some(self.host_labels(inner.namespace(), None)),
            annotations: Some(annotations),
            owner_references: Some(vec![self.cluster.clone()]),
            ..ObjectMeta::default()
        }
    }
}

/// Which object this is a copy of.
pub(super) fn inner_key<K: Object>(copy: &K) -> Option<ObjectKey> {
    Some(ObjectKey::new(copy.annotation(NAMESPACE)?, copy.annotation(NAME)?))
}

/// That object's UID.
pub(super) fn inner_uid<K: Object>(copy: &K) -> Option<&str> {
    copy.annotation(UID)
}

/// False for a copy of an earlier object of that name.
pub(super) fn is_copy_of<K: Object>(copy: &K, inner: &impl Object) -> bool {
    inner_uid(copy) == Some(inner.uid())
}

/// The annotations of a Service or an Ingress that its copy gets. Others could name the host's Secrets or carry code.
pub(super) fn harmless_annotations(inner: &ObjectMeta) -> Strings {
    const WITHHELD: [&str; 5] = ["secret", "snippet", "skiff.io/", "k3k.io/", "last-applied-configuration"];
    let mut annotations = inner.annotations.clone().unwrap_or_default();
    annotations.retain(|key, _| !WITHHELD.iter().any(|part| key.to_ascii_lowercase().contains(part)));
    annotations
}

/// Brings a copy's labels and annotations up to date, and leaves those that the host has added.
pub(super) fn update_metadata(existing: &mut ObjectMeta, desired: &ObjectMeta) {
    let labels = existing.labels.get_or_insert_default();
    labels.retain(|key, _| !key.starts_with(LABEL_PREFIX));
    labels.extend(desired.labels.clone().unwrap_or_default());
    let annotations = existing.annotations.get_or_insert_default();
    for key in annotations.remove(COPIED).unwrap_or_default().split(',') {
        annotations.remove(key);
    }
    annotations.extend(desired.annotations.clone().unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;
    use skiff_apimachinery::validation::dns1123_label;
    use skiff_kube::core::Service;

    use super::*;
    use crate::kubelet::settings;
    use crate::testing::object;

    #[test]
    fn names_are_dns_labels_that_never_collide() {
        let long = "x".repeat(253);
        let objects = [
            ("a", "b", "c-d"),
            ("a", "d-b", "c"),
            ("b-a", "d", "c"),
            ("a", "b", "c.d"),
            ("a", "b", &long),
            ("a", "c", &long),
        ];
        let names: BTreeSet<_> = objects
            .iter()
            .map(|(cluster, namespace, name)| settings(cluster).host_name(namespace, name))
            .collect();
        assert_eq!(names.len(), objects.len());
        assert!(names.iter().all(|name| dns1123_label(name).is_empty()), "{names:?}");
        // A running cluster's copies are found by it.
        assert_eq!(settings("a").host_name("default", "web"), "web-default-a-816f7a31de26035c8816");
    }

    #[test]
    fn a_tenant_cannot_choose_the_labels_or_annotations_that_the_host_goes_by() {
        let forged =
            strings([("k3k.io/clusterName", "b"), ("skiff.io/component", "server"), (NAME, "other")]);
        let labels = settings("a").host_labels("default", Some(&forged));
        assert_eq!(
            (labels["k3k.io/clusterName"].as_str(), labels["skiff.io/component"].as_str()),
            ("a", "workload")
        );
        let inner: Service = object(json!({"metadata": {"name": "web", "namespace": "default"}}));
        let copy = Service { metadata: settings("a").host_metadata(&inner, forged), ..Service::default() };
        assert_eq!(inner_key(&copy), Some(inner.key()));
    }

    #[test]
    fn an_update_removes_what_was_copied_and_keeps_what_the_host_added() {
        let inner = Service::default();
        let mut existing = settings("a").host_metadata(&inner, strings([("old", "1")]));
        existing.annotations.get_or_insert_default().insert("hosts".to_owned(), "2".to_owned());
        update_metadata(&mut existing, &settings("a").host_metadata(&inner, strings([("new", "3")])));
        let keys: Vec<_> =
            existing.annotations.unwrap().into_keys().filter(|key| !key.contains('/')).collect();
        assert_eq!(keys, ["hosts", "new"]);
    }
}
