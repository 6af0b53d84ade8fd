//! The names, labels and annotations of a chart's objects. Upstream: `pkg/controllers/chart`.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Cached, ObjectKey};

pub(crate) const FINALIZER: &str = "wrangler.cattle.io/on-helm-chart-remove";
pub(crate) const MANAGED_BY: &str = "helmcharts.cattle.io/managed-by";
pub(crate) const UNMANAGED: &str = "helmcharts.helm.cattle.io/unmanaged";
/// An annotation of Jobs and pods, and a label of releases.
pub(crate) const CONFIG_HASH: &str = "helmcharts.helm.cattle.io/configHash";
pub(crate) const CHART: &str = "helmcharts.helm.cattle.io/chart";
/// Labels with the namespaces of the HelmChart and of its release.
pub(crate) const CHART_NAMESPACE: &str = "helm.skiff.io/chart-namespace";
pub(crate) const TARGET_NAMESPACE: &str = "helm.skiff.io/target-namespace";
/// Annotations of a Job: its number, from 1, and the digest of what it depended on outside its configuration.
pub(crate) const ATTEMPT: &str = "helm.skiff.io/attempt";
pub(crate) const DEPENDENCIES: &str = "helm.skiff.io/dependencies";

/// The longest label value, and so the longest name of a Job.
const MAX_LABEL: usize = 63;
pub(crate) const SYSTEM_NAMESPACE: &str = "kube-system";

/// SHA-256 of a sequence, in upper-case hexadecimal.
pub(crate) fn digest(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.as_ref().len() as u64).to_be_bytes());
        hash.update(part);
    }
    format!("{:X}", hash.finalize())
}

fn suffix(text: &str) -> String {
    digest([text])[..8].to_lowercase()
}

/// A configuration hash as a label value.
pub(crate) fn hash_label(hash: &str) -> &str {
    hash.get(..MAX_LABEL).unwrap_or(hash)
}

/// The HelmChart that an object was made for.
pub(crate) fn chart_of<K>(object: &Cached<K>) -> Option<ObjectKey> {
    Some(ObjectKey::new(object.label(CHART_NAMESPACE).unwrap_or(object.namespace()), object.label(CHART)?))
}

/// Where a chart's Jobs run.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    chart: ObjectKey,
    pub(crate) namespace: String,
    stem: String,
}

impl Names {
    /// In the chart's own namespace.
    pub(crate) fn of(chart: &ObjectKey) -> Names {
        Names { chart: chart.clone(), namespace: chart.namespace.clone(), stem: chart.name.clone() }
    }

    /// For uninstalling a chart whose own namespace is terminating, and so takes no Job.
    pub(crate) fn in_system_namespace(chart: &ObjectKey) -> Names {
        let stem = format!("{}-{}", chart.name, suffix(&chart.namespace));
        Names { chart: chart.clone(), namespace: SYSTEM_NAMESPACE.to_owned(), stem }
    }

    fn key(&self, prefix: &str) -> ObjectKey {
        ObjectKey::new(&self.namespace, &format!("{prefix}-{}", self.stem))
    }

    pub(crate) fn job(&self, is_deleting: bool) -> ObjectKey {
        let mut key = self.key(if is_deleting { "helm-delete" } else { "helm-install" });
        if key.name.len() > MAX_LABEL {
            let head: String = key.name.chars().take(MAX_LABEL - 9).collect();
            key.name = format!("{}-{}", head.trim_end_matches('.'), suffix(&key.name));
        }
        key
    }

    pub(crate) fn service_account(&self) -> ObjectKey {
        self.key("helm")
    }

    pub(crate) fn binding(&self) -> ObjectKey {
        ObjectKey::new("", &format!("helm-{}-{}", self.namespace, self.stem))
    }

    pub(crate) fn values(&self) -> ObjectKey {
        self.key("chart-values")
    }

    pub(crate) fn content(&self) -> ObjectKey {
        self.key("chart-content")
    }

    /// The metadata of one of these objects.
    pub(crate) fn metadata(&self, key: ObjectKey) -> ObjectMeta {
        let labels = [(CHART, &self.chart.name), (CHART_NAMESPACE, &self.chart.namespace)];
        ObjectMeta {
            name: Some(key.name),
            namespace: Some(key.namespace).filter(|namespace| !namespace.is_empty()),
            labels: Some(string_map(labels)),
            ..ObjectMeta::default()
        }
    }
}

pub(crate) fn string_map<'a>(
    pairs: impl IntoIterator<Item = (&'a str, impl Into<String>)>,
) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect()
}
