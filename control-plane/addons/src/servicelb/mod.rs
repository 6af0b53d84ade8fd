//! The server's part of the service load balancer: writes `status.loadBalancer` from what the nodes say they serve.
//!
//! Upstream: `pkg/cloudprovider/servicelb.go` of K3s.

mod controller;
mod finalizer;
mod ingress;
mod ownership;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::Service;
use skiff_kube::events::Recorder;
use skiff_kube::leaderelection::LeaderElector;
use skiff_kube::{Backoff, Error, Lister, Loopback, LoopbackServer};
use tokio::sync::watch;

use self::controller::{StatusController, is_concerned, set_ingress};
use self::ownership::Owner;

/// As in K3s. Its role is `system:skiff-servicelb`.
const USER: &str = "k3s-cloud-controller-manager";
/// Also the source of events. It must never change, or a status of its own would count as another controller's.
const FIELD_MANAGER: &str = "servicelb";
const LEASE: &str = "skiff-servicelb";
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(300));

/// Writes the status of LoadBalancer Services.
pub struct ServiceLb {
    client: Arc<dyn Loopback>,
    controller: Arc<StatusController>,
    services: Lister<Service>,
    elector: LeaderElector,
}

impl ServiceLb {
    /// For a server; `identity` differs on each.
    ///
    /// # Errors
    /// The server does not serve one of the kinds.
    pub fn new(server: Arc<impl LoopbackServer>, identity: &str) -> Result<ServiceLb, Error> {
        let client = server.unprivileged_loopback(USER, FIELD_MANAGER);
        Ok(ServiceLb {
            controller: Arc::new(StatusController::new(&client)?),
            services: Lister::new(&client)?,
            elector: LeaderElector::new(&client, LEASE, identity)?,
            client,
        })
    }

    /// Takes part in the leader election until `stop`. It begins with the first LoadBalancer Service, since
    /// renewing a Lease costs a write every two seconds.
    pub fn run(self, mut stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        async move {
            if retry(&mut stop, || self.first_load_balancer()).await {
                let lead = || {
                    let recorder = Recorder::start(self.client.clone(), FIELD_MANAGER, "");
                    skiff_kube::controller::run(self.controller.clone(), self.client.clone(), recorder)
                };
                crate::leader::run(&self.elector, stop, lead).await;
            }
        }
        .boxed()
    }

    /// For `--disable servicelb`: clears every status and finalizer that an earlier run wrote, and ends.
    pub fn run_disabled(self, mut stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        async move { _ = retry(&mut stop, || self.clear()).await }.boxed()
    }

    async fn first_load_balancer(&self) -> Result<(), Error> {
        let (mut services, revision) = self.services.snapshot().await?;
        let mut events = self.services.events_after(revision);
        while !services.iter().any(is_concerned) {
            let batch = events.next().await.ok_or(Error::NotSynced)??;
            services = batch.into_iter().filter_map(|event| event.new).collect();
        }
        Ok(())
    }

    async fn clear(&self) -> Result<(), Error> {
        let recorder = Recorder::start(self.client.clone(), FIELD_MANAGER, "");
        let (context, mut result) = (ReconcileContext::new(self.client.clone(), recorder), Ok(()));
        for cached in self.services.snapshot().await?.0.into_iter().filter(is_concerned) {
            let (service, has_own_status) = (cached.decode()?, Owner::of(&cached)? == Owner::ServiceLb);
            if has_own_status {
                result = result.and(set_ingress(&context, &self.services, &service, Vec::new()).await);
            }
            if has_own_status || Owner::of_finalizer(&cached)? == Owner::ServiceLb {
                result = result.and(finalizer::remove(&context, &self.services, &service).await);
            }
        }
        result
    }
}

/// Tries until it succeeds; false at `stop`.
async fn retry<F>(stop: &mut watch::Receiver<bool>, attempt: impl Fn() -> F) -> bool
where
    F: Future<Output = Result<(), Error>>,
{
    let attempts = async {
        let mut backoff = RETRY;
        while let Err(error) = attempt().await {
            tracing::warn!(controller = FIELD_MANAGER, %error, "failed to sync Services; retrying");
            tokio::time::sleep(backoff.jittered()).await;
        }
    };
    tokio::select! {
        () = attempts => true,
        _ = stop.wait_for(|stop| *stop) => false,
    }
}
