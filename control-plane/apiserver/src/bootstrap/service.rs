//! The default ServiceCIDR and the `kubernetes` Service.
//!
//! Upstream: `pkg/controlplane/controller/defaultservicecidr` and `kubernetesservice`.

use serde_json::json;
use skiff_kube::api::networking::v1::ServiceCIDR;
use skiff_strategy::core::service::IpFamily;

use crate::engine::Change;
use crate::error::{Error, Result};
use crate::object;
use crate::request::RequestContext;
use crate::server::ApiServer;

impl ApiServer {
    /// Creates the default ServiceCIDR, or adds the secondary CIDR of a cluster that has become dual-stack, and
    /// marks it Ready.
    pub(super) async fn ensure_service_cidr(&self) -> Result<()> {
        let cidrs: Vec<String> = self.service_cidrs.iter().map(ToString::to_string).collect();
        if cidrs.is_empty() {
            return Ok(());
        }
        let (group, plural, ctx) = ("networking.k8s.io", "servicecidrs", RequestContext::server());
        let object = json!({ "metadata": { "name": "kubernetes" }, "spec": { "cidrs": cidrs } });
        self.ensure(group, plural, "", object).await?;
        let target = self.target(group, plural, "", "kubernetes")?;
        let stored = self.engine.get(&target, false).await?;
        let stored: ServiceCIDR = serde_json::from_slice(stored.json()).map_err(Error::internal)?;
        let has_status =
            stored.status.and_then(|status| status.conditions).is_some_and(|all| !all.is_empty());
        let stored = stored.spec.and_then(|spec| spec.cidrs).unwrap_or_default();
        if stored.len() < cidrs.len() && cidrs.starts_with(&stored) {
            self.engine.update(&ctx, &target, &Change::Merge(json!({ "spec": { "cidrs": cidrs } }))).await?;
        } else if stored != cidrs {
            tracing::warn!(
                "the ServiceCIDR kubernetes has {}, but this server allocates ClusterIPs from {}",
                stored.join(","),
                cidrs.join(",")
            );
        }
        // Even an update that changes nothing calls webhooks, whose pods may wait for this server.
        if has_status {
            return Ok(());
        }
        let change = Change::edit(|network| {
            if network["status"]["conditions"].as_array().is_none_or(Vec::is_empty) {
                network["status"]["conditions"] = json!([{
                    "type": "Ready", "status": "True", "reason": "",
                    "lastTransitionTime": object::timestamp(object::now()),
                    "message": "Kubernetes Service CIDR is ready",
                }]);
            }
            Ok(())
        });
        self.engine.update(&ctx, &target.with_subresource("status"), &change).await.map(drop)
    }

    /// Creates the default ServiceCIDR again once a deleted one is gone.
    pub(super) async fn restore_service_cidr(&self) -> Result<()> {
        let target = self.target("networking.k8s.io", "servicecidrs", "", "kubernetes")?;
        match self.engine.caches.of(&target.resource)?.get(&target.key()).await? {
            Some(_) => Ok(()),
            None => self.ensure_service_cidr().await,
        }
    }

    /// Creates the `kubernetes` Service. As upstream's, it has only the primary family.
    pub(super) async fn ensure_kubernetes_service(&self) -> Result<()> {
        let (Some(primary), Some(server)) = (self.service_cidrs.first(), self.reached) else { return Ok(()) };
        let address = primary.first();
        let labels = json!({ "component": "apiserver", "provider": "kubernetes" });
        let object = json!({
            "metadata": { "name": "kubernetes", "labels": labels },
            "spec": {
                "clusterIP": address.to_string(),
                "clusterIPs": [address.to_string()],
                "ipFamilies": [IpFamily::of(address).name()],
                "ipFamilyPolicy": "SingleStack",
                "type": "ClusterIP",
                "ports": [{ "name": "https", "port": 443, "protocol": "TCP", "targetPort": server.port() }],
            },
        });
        self.ensure("", "services", "default", object).await.map(drop)
    }
}
