//! The controllers that run inside every API server, and the post-start hook that bootstraps a cluster.
//!
//! * `apiservice`: APIService registration and availability.
//! * `crd`: serves, establishes and finalizes CustomResourceDefinitions.
//! * `flowcontrol`: the configuration of API Priority and Fairness.
//! * `namespace`: the namespace controller, default ServiceAccounts and `kube-root-ca.crt`.
//! * `serviceaccount_token`: the tokens controller.
//!
//! They need no leader election: every step is idempotent. The other controllers are in `skiff-controllers`.

mod apiservice;
mod crd;
mod flowcontrol;
mod namespace;
mod serviceaccount_token;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use skiff_kube::recovery::{recover, supervise};

use crate::server::ApiServer;

/// Pause between two attempts to make what a cluster has from its beginning.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl ApiServer {
    /// Makes what a cluster has from its beginning. Ends when it is there.
    pub fn prepare(&self) -> BoxFuture<'_, ()> {
        async {
            while let Err(error) = recover(self.bootstrap()).await {
                tracing::warn!(%error, "cannot make yet what a cluster has from its beginning; it is tried again");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            self.prepared.store(true, Ordering::Release);
            tracing::info!("the Kubernetes API is ready");
        }
        .boxed()
    }

    /// Does what a server does by itself, for as long as it is polled: looks after namespaces,
    /// custom resources, the APIs of others and priority levels, and forgets old history.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        async {
            futures::join!(
                supervise("serviceaccount-token", || self.run_tokens_controller()),
                supervise("namespaces", || self.run_namespace_controller()),
                supervise("customresourcedefinitions", || self.run_crd_controller()),
                supervise("apiservices", || self.run_apiservice_controller()),
                supervise("flowcontrol", || self.run_flowcontrol_controller()),
                supervise("authentication", || self.authenticator.run()),
                supervise("compaction", || self.engine.storage.compact())
            );
        }
        .boxed()
    }
}
