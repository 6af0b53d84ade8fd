//! The Services of packaged manifests that have a fixed ClusterIP. K3s only applies them, and so cannot follow a
//! change of `--cluster-dns`: a ClusterIP is immutable.

use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::controller::delete_options;
use skiff_kube::core::Service;
use skiff_kube::{Error, Loopback, Object, Resource};

use crate::FIELD_MANAGER;
use crate::manifest::Unstructured;
use crate::objectset::{self, HASH_LABEL};

fn cluster_ips(service: &Service) -> &[String] {
    service.spec.as_ref().and_then(|spec| spec.cluster_ips.as_deref()).unwrap_or_default()
}

/// Creates such a Service if it is missing, or if the Addon's own has other addresses. Ignores other objects.
pub(crate) async fn reserve(
    client: &Arc<dyn Loopback>,
    object: &Unstructured,
    addon: &str,
) -> Result<(), Error> {
    if (object.api_version(), object.kind()) != (Service::API_VERSION, Service::KIND) {
        return Ok(());
    }
    let wanted = Service::deserialize(&object.0)?;
    if cluster_ips(&wanted).is_empty() || wanted.namespace().is_empty() {
        return Ok(());
    }
    let resource = client.resource_for_kind(Service::API_VERSION, Service::KIND);
    let (resource, key) = (resource.ok_or_else(|| Error::not_found("services is not served"))?, wanted.key());
    match client.send(resource.get(&key, "")).await {
        Err(error) if error.is_not_found() => {}
        found => {
            let found = Service::decode(&found?)?;
            let is_own = found.label(HASH_LABEL) == Some(&objectset::hash(addon));
            let (from, to) = (cluster_ips(&found), cluster_ips(&wanted));
            if !is_own || from == to {
                return Ok(());
            }
            tracing::info!(service = %key, ?from, ?to, "recreating a packaged Service at its new ClusterIPs");
            client.send(resource.delete(&key, &delete_options(found.uid()))?).await?;
        }
    }
    let mut configuration = object.0.clone();
    objectset::set_owner(&mut configuration, addon);
    client.send(resource.apply(&key, FIELD_MANAGER, &configuration)).await.map(drop)
}
