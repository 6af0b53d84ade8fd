//! The controllers that run inside every API server, and the post-start hook that bootstraps a cluster.
//!
//! * `apiservice`: APIService registration and availability.
//! * `crd`: serves, establishes and finalizes CustomResourceDefinitions.
//! * `flowcontrol`: the configuration of API Priority and Fairness.
//! * `namespace`: the namespace controller, default ServiceAccounts and `kube-root-ca.crt`.
//! * `service_cidr`: the status and the finalizer of ServiceCIDRs.
//! * `serviceaccount_token`: the tokens controller.
//!
//! They need no leader election: every step is idempotent. The other controllers are in `skiff-controllers`.

mod apiservice;
mod content;
mod crd;
mod flowcontrol;
mod namespace;
mod service_cidr;
mod serviceaccount_token;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use skiff_kube::recovery::{recover, supervise};

use crate::server::ApiServer;

/// Delay between bootstrap attempts.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl ApiServer {
    /// Creates the cluster's bootstrap objects, retrying until it succeeds, and then marks the server ready.
    /// If CRDs or APIServices are stored, `/readyz` also waits until [`ApiServer::run`] has read them.
    pub fn prepare(&self) -> BoxFuture<'_, ()> {
        async {
            while let Err(error) = recover(self.bootstrap()).await {
                tracing::warn!(%error, "failed to create the cluster's bootstrap objects; retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            if self.has_none("apiextensions.k8s.io", "customresourcedefinitions").await {
                self.crds_loaded.send_replace(true);
            }
            if self.has_none("apiregistration.k8s.io", "apiservices").await {
                self.api_services_loaded.store(true, Ordering::Release);
                self.api_services_registered.send_replace(true);
            }
            self.prepared.store(true, Ordering::Release);
            tracing::info!("the Kubernetes API is ready");
        }
        .boxed()
    }

    /// Whether a resource is known to have no objects, so that nothing needs to wait for its controller.
    async fn has_none(&self, group: &str, plural: &str) -> bool {
        let Ok(target) = self.target(group, plural, "", "") else { return false };
        let Ok(cache) = self.engine.caches.of(&target.resource) else { return false };
        cache.objects("").await.is_ok_and(|(all, _)| all.is_empty())
    }

    /// Runs the built-in controllers, the endpoint reconciler, the reloading of authentication and the compactor
    /// until dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        async {
            futures::join!(
                supervise("serviceaccount-token", || self.run_tokens_controller()),
                supervise("namespaces", || self.run_namespace_controller()),
                supervise("customresourcedefinitions", || self.run_crd_controller()),
                supervise("apiservices", || self.run_apiservice_controller()),
                supervise("flowcontrol", || self.run_flowcontrol_controller()),
                supervise("kubernetes-service", || self.run_endpoint_reconciler()),
                supervise("service-ip-repair", || self.engine.run_address_repair()),
                supervise("authentication", || self.authenticator.run()),
                supervise("authorization", || self.authorizer.config.run()),
                supervise("token-keys", || self.tokens.run()),
                supervise("compaction", || self.engine.storage.compact())
            );
        }
        .boxed()
    }

    /// Runs the ServiceCIDR controller until dropped. Upstream's is part of kube-controller-manager, so it is not part
    /// of [`ApiServer::run`].
    pub fn run_service_cidr_controller(&self) -> BoxFuture<'_, ()> {
        supervise("servicecidrs", || self.reconcile_service_cidrs()).boxed()
    }
}
