//! The ServiceCIDR controller: marks a ServiceCIDR Ready, and keeps a deleted one until no ClusterIP needs it.
//!
//! Upstream: `pkg/controller/servicecidrs`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde_json::{Value, json};
use skiff_kube::api::networking::v1::ServiceCIDR;
use skiff_kube::conditions;
use skiff_kube::controller::names::ControllerName;

use super::RETRY_PAUSE;
use crate::engine::{Change, ListQuery, Network};
use crate::error::{Error, Result};
use crate::request::Target;
use crate::selector::Selector;
use crate::server::ApiServer;
use crate::storage::Stored;

const GROUP: &str = "networking.k8s.io";
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// The time after a deletion in which an allocation that began before it may still finish.
const GRACE_SECONDS: i64 = 10;
/// The interval at which a terminating ServiceCIDR is checked.
const RESYNC: Duration = Duration::from_secs(5);

fn decode(stored: &Stored) -> Result<ServiceCIDR> {
    serde_json::from_value(stored.value()?).map_err(Error::internal)
}

fn cidrs(object: &ServiceCIDR) -> impl Iterator<Item = &String> {
    object.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten())
}

impl ApiServer {
    /// Reconciles ServiceCIDRs until dropped.
    pub(super) async fn reconcile_service_cidrs(&self) {
        if !self.controllers.contains(ControllerName::ServiceCidr) {
            return std::future::pending().await;
        }
        while let Err(error) = self.watch_service_cidrs().await {
            tracing::warn!(%error, "failed to watch ServiceCIDRs; retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch_service_cidrs(&self) -> Result<()> {
        let resource = self.target(GROUP, "servicecidrs", "", "")?.resource;
        let cache = self.engine.caches.of(&resource)?;
        let mut changes = cache.watch(cache.objects("").await?.1);
        loop {
            let (all, mut requeues) = (cache.all(), false);
            for stored in &all {
                let target = Target::new(&resource, "", stored.name());
                requeues |= stored.is_deleting();
                match self.reconcile_service_cidr(target, stored, &all).await {
                    // The newer revision is reconciled when its event arrives.
                    Err(error) if !matches!(error.code(), 404 | 409) => {
                        tracing::warn!(%error, name = stored.name(), "failed to reconcile a ServiceCIDR; requeued");
                        requeues = true;
                    }
                    _ => {}
                }
            }
            tokio::select! {
                batch = changes.next() => drop(batch?),
                () = tokio::time::sleep(RESYNC), if requeues => {}
            }
        }
    }

    /// Makes at most one write, whose event leads to the next.
    async fn reconcile_service_cidr(
        &self,
        target: Target,
        stored: &Stored,
        all: &[Arc<Stored>],
    ) -> Result<()> {
        let object = decode(stored)?;
        let mut finalizers = object.metadata.finalizers.clone().unwrap_or_default();
        let has_finalizer = finalizers.iter().any(|finalizer| finalizer == FINALIZER);
        let (status, reason, message) = match &object.metadata.deletion_timestamp {
            None if !has_finalizer => {
                finalizers.push(FINALIZER.to_owned());
                return self
                    .patch_service_cidr(&target, stored, json!({ "metadata": { "finalizers": finalizers } }))
                    .await;
            }
            None => match cidrs(&object).find_map(|cidr| cidr.parse::<Network>().err()) {
                Some(why) => ("False", "UnsupportedSize", why),
                None => ("True", "", "Kubernetes Service CIDR is ready".to_owned()),
            },
            Some(_) if self.is_service_cidr_needed(&object, all).await? => {
                // Word for word, or this and an external kube-controller-manager would overwrite each other forever.
                let why = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
                ("False", "Terminating", why.to_owned())
            }
            Some(deleted)
                if has_finalizer && skiff_kube::now_seconds() - deleted.0.as_second() >= GRACE_SECONDS =>
            {
                finalizers.retain(|finalizer| finalizer != FINALIZER);
                return self
                    .patch_service_cidr(&target, stored, json!({ "metadata": { "finalizers": finalizers } }))
                    .await;
            }
            Some(_) => return Ok(()),
        };
        let mut desired = object.status.clone().unwrap_or_default();
        conditions::set(&mut desired.conditions, "Ready", status, reason, &message);
        if object.status.as_ref() == Some(&desired) {
            return Ok(());
        }
        self.patch_service_cidr(&target.with_subresource("status"), stored, json!({ "status": desired }))
            .await
    }

    async fn patch_service_cidr(&self, target: &Target, stored: &Stored, mut patch: Value) -> Result<()> {
        patch["metadata"]["resourceVersion"] = stored.revision.to_string().into();
        self.update_as(&self.context_of(ControllerName::ServiceCidr), target, &Change::Merge(patch)).await
    }

    /// Whether a ClusterIP is in this ServiceCIDR, and in none that stays.
    async fn is_service_cidr_needed(&self, object: &ServiceCIDR, all: &[Arc<Stored>]) -> Result<bool> {
        let own: Vec<IpNet> = cidrs(object).filter_map(|cidr| cidr.parse().ok()).collect();
        let mut others: Vec<IpNet> = Vec::new();
        for other in all.iter().filter(|other| !other.is_deleting()) {
            others.extend(cidrs(&decode(other)?).filter_map(|cidr| cidr.parse::<IpNet>().ok()));
        }
        let addresses = self.target(GROUP, "ipaddresses", "", "")?.resource;
        let selector =
            Selector::new(&addresses, "", "ipaddress.kubernetes.io/managed-by=ipallocator.k8s.io", "")?;
        let allocated = self.engine.list(&addresses, &ListQuery::newest(selector)).await?.objects;
        let contains = |cidrs: &[IpNet], address: &IpAddr| cidrs.iter().any(|cidr| cidr.contains(address));
        let mut allocated = allocated.iter().filter_map(|address| address.name().parse().ok());
        Ok(allocated.any(|address| contains(&own, &address) && !contains(&others, &address)))
    }
}
