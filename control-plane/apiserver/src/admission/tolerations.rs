//! The plugins `DefaultTolerationSeconds` and `ExtendedResourceToleration`, which add tolerations to pods.
//!
//! Upstream: `plugin/pkg/admission/defaulttolerationseconds` and `extendedresourcetoleration`.

use std::collections::BTreeSet;

use async_trait::async_trait;
use serde_json::{Value, json};

use super::attributes::{items, push};
use super::{AdmissionPlugin, MutableAttributes};
use crate::error::Result;
use crate::lister::Listers;
use crate::object;
use crate::quota::is_extended_resource;

const SECONDS: i64 = 300;
pub(super) const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// By default, lets pods tolerate a not-ready or unreachable node for five minutes.
pub struct DefaultTolerationSeconds;

/// Whether a toleration covers eviction for a taint.
fn is_about(toleration: &Value, taint: &str) -> bool {
    let is = |field: &str, wanted: &str| {
        toleration[field].as_str().is_none_or(|own| own.is_empty() || own == wanted)
    };
    is("key", taint) && is("effect", "NoExecute")
}

#[async_trait]
impl AdmissionPlugin for DefaultTolerationSeconds {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        TolerationSeconds::default().admit(listers, attrs).await
    }
}

/// [`DefaultTolerationSeconds`] with its flags; `None` is the default.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TolerationSeconds {
    pub(super) not_ready: Option<i64>,
    pub(super) unreachable: Option<i64>,
}

#[async_trait]
impl AdmissionPlugin for TolerationSeconds {
    async fn admit(&self, _listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let Some(pod) = attrs.written("Pod") else { return Ok(()) };
        let tolerations = &mut pod["spec"]["tolerations"];
        for (taint, seconds) in [(NOT_READY, self.not_ready), (UNREACHABLE, self.unreachable)] {
            let seconds = seconds.unwrap_or(SECONDS);
            if !items(tolerations).any(|toleration| is_about(toleration, taint)) {
                let toleration = json!({ "key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds });
                push(tolerations, toleration);
            }
        }
        Ok(())
    }
}

/// Lets a pod that requests an extended resource tolerate the taint of the same name.
pub(super) struct ExtendedResourceToleration;

#[async_trait]
impl AdmissionPlugin for ExtendedResourceToleration {
    async fn admit(&self, _listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let Some(pod) = attrs.written("Pod") else { return Ok(()) };
        let spec = &pod["spec"];
        let containers = items(&spec["containers"]).chain(items(&spec["initContainers"]));
        let requests = containers.filter_map(|container| container["resources"]["requests"].as_object());
        let mut names: BTreeSet<String> = requests
            .flat_map(|requests| requests.keys())
            .filter(|name| is_extended_resource(name))
            .cloned()
            .collect();
        for toleration in items(&spec["tolerations"]) {
            if toleration["operator"] == "Exists" && toleration["effect"] == "NoSchedule" {
                names.remove(object::text(toleration, "key"));
            }
        }
        for name in names {
            push(
                &mut pod["spec"]["tolerations"],
                json!({ "key": name, "operator": "Exists", "effect": "NoSchedule" }),
            );
        }
        Ok(())
    }
}
