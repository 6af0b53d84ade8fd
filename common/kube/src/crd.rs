//! Installs the CRD of a built-in controller. Upstream: `pkg/crd` of rancher/wrangler.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::dynamic::ApiResource;
use crate::{Error, Loopback, ObjectKey};

/// How long to wait for a new CRD to be established.
const ESTABLISH_TIMEOUT: Duration = Duration::from_secs(10);

/// Applies a CRD, and waits until its kind is served.
pub async fn install(
    client: &Arc<dyn Loopback>,
    field_manager: &str,
    crd: &Value,
    (api_version, kind): (&str, &str),
) -> Result<ApiResource, Error> {
    let unserved = |name: &str| Error::not_found(format!("{name} is not served"));
    let crds = client.resource("apiextensions.k8s.io", "customresourcedefinitions");
    let crds = crds.ok_or_else(|| unserved("customresourcedefinitions"))?;
    let name = crd["metadata"]["name"].as_str().unwrap_or_default();
    client.send(crds.apply(&ObjectKey::new("", name), field_manager, crd)).await?;
    client.wait_for_kind(api_version, kind, ESTABLISH_TIMEOUT).await.ok_or_else(|| unserved(name))
}
