//! The copies of ConfigMaps and Secrets. Upstream: `configmap.go` and `secret.go` of the syncers.

use std::collections::BTreeMap;

use skiff_kube::core::{ConfigMap, Secret};

use super::syncer::Copied;
use super::{Refusal, Settings};

/// The types that a copy keeps. Any other could mean something to the host: its token controller would fill a
/// `service-account-token` with a token of its own.
const KEPT_TYPES: [&str; 3] =
    ["kubernetes.io/dockerconfigjson", "kubernetes.io/dockercfg", "kubernetes.io/tls"];
/// These are for the inner API server and for Helm, and never for a pod.
const SKIPPED_TYPES: [&str; 2] = ["bootstrap.kubernetes.io/token", "helm.sh/release.v1"];

impl Copied for ConfigMap {
    fn to_host(&self, settings: &Settings) -> Result<Vec<Self>, Refusal> {
        let copy = || ConfigMap {
            metadata: settings.host_metadata(self, BTreeMap::new()),
            data: self.data.clone(),
            binary_data: self.binary_data.clone(),
            immutable: None,
        };
        Ok(settings.sync.config_maps.selects(&self.metadata).then(copy).into_iter().collect())
    }

    fn update(&mut self, desired: &Self) {
        self.data.clone_from(&desired.data);
        self.binary_data.clone_from(&desired.binary_data);
    }
}

impl Copied for Secret {
    fn to_host(&self, settings: &Settings) -> Result<Vec<Self>, Refusal> {
        let kind = self.type_.as_deref().unwrap_or_default();
        let copy = || Secret {
            metadata: settings.host_metadata(self, BTreeMap::new()),
            type_: Some(if KEPT_TYPES.contains(&kind) { kind } else { "Opaque" }.to_owned()),
            data: self.data.clone(),
            ..Secret::default()
        };
        let is_copied = settings.sync.secrets.selects(&self.metadata) && !SKIPPED_TYPES.contains(&kind);
        Ok(is_copied.then(copy).into_iter().collect())
    }

    fn update(&mut self, desired: &Self) {
        self.data.clone_from(&desired.data);
    }

    fn must_be_replaced(&self, desired: &Self) -> bool {
        self.type_ != desired.type_
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubelet::settings;
    use crate::testing::{object, value};

    #[test]
    fn a_copy_cannot_ask_the_host_for_a_token() {
        let secret: Secret = object(json!({
            "metadata": {"name": "s", "annotations": {"kubernetes.io/service-account.name": "k3k-a-kubelet"}},
            "type": "kubernetes.io/service-account-token",
        }));
        let copy = value(&secret.to_host(&settings("a")).unwrap()[0]);
        assert_eq!(copy["type"], "Opaque");
        assert!(!copy.to_string().contains("service-account"), "{copy}");
    }
}
